"""Nodes of one's own on free ports of 127.0.0.1."""

import contextlib
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import time

import kv_client

PROGRAMS = os.environ["PROGRAMS"]
UNUSED_PORTS = random.sample(range(20_000, 32_768), 1_000)


def until(ask, wanted=True, seconds=60):
    """Asks until the answer is `wanted`."""
    end = time.monotonic() + seconds
    while (got := ask()) != wanted:
        assert time.monotonic() < end, f"{got!r} instead of {wanted!r} after {seconds} s"
        time.sleep(0.02)


def free_ports(count):
    """They lie below the ports that the kernel gives to clients, and none is handed out twice."""
    ports = []
    while len(ports) < count:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as it, contextlib.suppress(OSError):
            it.bind(("127.0.0.1", UNUSED_PORTS.pop()))
            ports.append(it.getsockname()[1])
    return ports


class Cluster:
    """Node processes, by id from 1, which end with this one. `options` are those of `kv-server run`."""

    def __init__(self, count, *options, host="127.0.0.1"):
        self.folder, self.options = tempfile.mkdtemp(prefix="kv-client-python-"), options
        self.addresses = {id: f"{host}:{port}" for id, port in enumerate(free_ports(count), 1)}
        self.endpoints = ",".join(self.addresses.values())
        self.nodes = {}
        for id in self.addresses:
            self.start(id)

    def start(self, id):
        members = ",".join(f"{member}={address}" for member, address in self.addresses.items())
        command = [f"{PROGRAMS}/kv-server", "run", "--id", str(id), "--members", members]
        with open(f"{self.folder}/{id}.log", "a") as log:
            command += ["--data", f"{self.folder}/{id}", "--supervised", *self.options]
            self.nodes[id] = subprocess.Popen(command, stdin=subprocess.PIPE, stderr=log)

    def signal(self, id, number):
        self.nodes[id].send_signal(number)
        if number == signal.SIGKILL:
            self.nodes[id].communicate()

    def command(self, *arguments):
        """What `kv-client` prints as JSON."""
        command = [f"{PROGRAMS}/kv-client", "--endpoints", self.endpoints, "--output", "json", *arguments]
        return json.loads(subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL).stdout)

    def leader(self):
        """Waits until there is one."""
        answers = []

        def is_led():
            answers.append(self.command("status").get("leader"))
            return answers[-1] is not None

        until(is_led)
        return answers[-1]

    def counters(self, name):
        """The value of a counter on each node; 0 for a node that does not answer."""
        nodes = self.command("status", "--timeout", "20s")["nodes"]
        return [node.get("counters", {}).get(name, 0) for node in nodes]

    @contextlib.contextmanager
    def standing_still(self):
        """No node answers, and none notices."""
        for id in self.nodes:
            self.signal(id, signal.SIGSTOP)
        # On a busy machine, a node may answer for a while after the signal was sent.
        for node in self.nodes.values():
            os.waitid(os.P_PID, node.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        try:
            yield
        finally:
            for id in self.nodes:
                self.signal(id, signal.SIGCONT)

    def client(self, timeout=20, **settings):
        """Has time for machines that are busy with other work."""
        return kv_client.Client(self.endpoints, timeout=timeout, **settings)

    def close(self):
        for node in self.nodes.values():
            node.kill()
            node.communicate()
        shutil.rmtree(self.folder)
