#!/usr/bin/env python3
"""Measures the HTTP port (docs/reference/http.md), with the gateway of etcd beside it. Takes two minutes.

usage: http_port.py KV-SERVER [ETCD]

Each store has three nodes on this machine. The clients are one process with a socket for each connection, which asks
again when it has its answer. It is on the same processors as the nodes.
"""

import base64
import contextlib
import itertools
import json
import os
import pathlib
import random
import select
import selectors
import shutil
import socket
import statistics
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3] / "jepsen-tests/system"))
import rig

CONNECTIONS = 64
KEYS = 1_000
VALUE = base64.b64encode(b"v" * 128).decode()
LOAD_SECONDS = 4
ROUNDS = 3
WATCHERS = 1_000
CHANGES = 40
BACKGROUND_PER_SECOND = 100
IDLE_SECONDS = 10


class Cluster:
    """Three nodes, which end with the `with` block."""

    def __init__(self, program, is_etcd=False, has_http=True):
        program = pathlib.Path(shutil.which(program) or program).absolute()
        self.rig = rig.Rig(rig.Settings(program.parent))
        if is_etcd:
            nodes = rig.Etcd(self.rig, 3)
            nodes.program = program
        else:
            # The program may have any name.
            (self.rig.folder / "kv-server").symlink_to(program)
            nodes = rig.Cluster(self.rig, programs=self.rig.folder, options={} if has_http else {"http": None})
        nodes.start()
        self.http = [nodes.http_port(node) for node in nodes.ids]
        self.nodes = list(nodes.processes.values())

    def __enter__(self):
        return self

    def __exit__(self, *failure):
        self.rig.__exit__(*failure)

    def leader(self):
        """Returns the port of the leader, as soon as there is one."""

        def find():
            for port in self.http:
                with contextlib.suppress(OSError, ValueError):
                    status = ask(port, "/v3/maintenance/status", {})
                    if status.get("leader", "0") == status.get("header", {}).get("member_id"):
                        return port

        return rig.eventually("a leader", find)

    def usage(self):
        """Returns the memory in MB and the processor time in seconds of each node."""
        memory, processor = [], []
        for node in self.nodes:
            status = pathlib.Path(f"/proc/{node.pid}/smaps_rollup").read_text().splitlines()
            private = sum(int(line.split()[1]) for line in status if line.startswith("Private_"))
            memory.append(private / 1024)
            fields = pathlib.Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()
            processor.append((int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"))
        return memory, processor


def request(path, body):
    text = json.dumps(body)
    return f"POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode()


def connect(port):
    connection = socket.create_connection(("127.0.0.1", port), 10)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def is_whole(answer):
    """Returns whether an answer to a short request is complete."""
    head, end, body = answer.partition(b"\r\n\r\n")
    length = head.lower().find(b"content-length: ")
    if length < 0:
        return answer.endswith(b"\r\n0\r\n\r\n")
    return bool(end) and len(body) >= int(head[length + 16 :].partition(b"\r")[0])


def ask(port, path, body):
    with connect(port) as connection:
        connection.sendall(request(path, body))
        answer = b""
        while not is_whole(answer):
            part = connection.recv(65_536)
            if not part:
                raise OSError("the connection has ended")
            answer += part
        return json.loads(answer.partition(b"\r\n\r\n")[2])


def load(port, requests, expected):
    """Returns the answers per second, and the time in milliseconds that 99 % of them did not exceed.

    The client takes processor time from the nodes, so it does no more than it must for each answer.
    """
    requests = itertools.cycle(random.sample(requests, len(requests)))
    connections = {it.fileno(): it for it in (connect(port) for _ in range(CONNECTIONS))}
    poll = select.epoll()
    sent, parts, times = {}, {}, []
    begun = time.perf_counter()
    for number, connection in connections.items():
        poll.register(number, select.EPOLLIN)
        sent[number] = time.perf_counter()
        connection.sendall(next(requests))
    while (now := time.perf_counter()) - begun < LOAD_SECONDS:
        for number, _ in poll.poll():
            connection = connections[number]
            part = connection.recv(4_096)
            assert part, "the connection has ended"
            answer = parts.pop(number, b"") + part
            # The end of the JSON object, or that of a body in chunks.
            if not answer.endswith((b"}", b"\r\n0\r\n\r\n")):
                parts[number] = answer
                continue
            assert answer.startswith(b"HTTP/1.1 200") and expected in answer, answer
            now = time.perf_counter()
            times.append(now - sent[number])
            sent[number] = now
            connection.sendall(next(requests))
    poll.close()
    for connection in connections.values():
        connection.close()
    times.sort()
    return len(times) / (now - begun), times[len(times) * 99 // 100] * 1_000


def loads(cluster):
    port = cluster.leader()
    names = [base64.b64encode(b"key/%06d" % number).decode() for number in range(KEYS)]
    puts = [request("/v3/kv/put", {"key": name, "value": VALUE}) for name in names]
    for name in names:
        ask(port, "/v3/kv/put", {"key": name, "value": VALUE})
    gets = [request("/v3/kv/range", {"key": name}) for name in names]
    return {"puts": load(port, puts, b"revision"), "gets": load(port, gets, VALUE.encode())}


def events(cluster):
    """Returns the times in milliseconds from the start of a put until each watcher has its event."""
    port = cluster.leader()
    selector = selectors.DefaultSelector()
    for number in range(WATCHERS):
        connection = connect(cluster.http[number % 3])
        connection.sendall(b"GET /watch/watched HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        assert connection.recv(65_536).startswith(b"HTTP/1.1 200")
        selector.register(connection, selectors.EVENT_READ)
    writer = connect(port)
    selector.register(writer, selectors.EVENT_READ)
    times, begun, sent, changed, missing = [], time.perf_counter(), 0, 0.0, 0
    changes = 0
    while changes < CHANGES or missing:
        now = time.perf_counter()
        assert now - begun < 60, f"{missing} events are missing"
        if now - begun > sent / BACKGROUND_PER_SECOND:
            sent += 1
            is_change = not missing and changes < CHANGES and sent % 20 == 0
            if is_change:
                changes, changed, missing = changes + 1, now, WATCHERS
            name = b"watched" if is_change else b"other/%d" % (sent % KEYS)
            body = {"key": base64.b64encode(name).decode(), "value": VALUE}
            writer.sendall(request("/v3/kv/put", body))
        for key, _ in selector.select(0.002):
            answer = key.fileobj.recv(65_536)
            if key.fileobj is not writer and b"data:" in answer:
                times.append((time.perf_counter() - changed) * 1_000)
                missing -= 1
    return sorted(times)


def idle(program):
    """Returns what the port adds to a node that has nothing to do: memory in MB, and processor time in percent."""
    found = {}
    for has_http in (False, True, False, True):
        with Cluster(program, has_http=has_http) as cluster:
            time.sleep(3)
            _, before = cluster.usage()
            time.sleep(IDLE_SECONDS)
            memory, after = cluster.usage()
        processor = [(end - begin) / IDLE_SECONDS * 100 for begin, end in zip(before, after)]
        found.setdefault(has_http, []).extend(zip(memory, processor))
    middle = {has_http: [statistics.median(it) for it in zip(*rows)] for has_http, rows in found.items()}
    return [with_port - without for with_port, without in zip(middle[True], middle[False])]


def main():
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    programs = dict(zip(("ours", "etcd"), sys.argv[1:]))
    found = {}
    for _ in range(ROUNDS):
        for name, program in programs.items():
            with Cluster(program, is_etcd=name == "etcd") as cluster:
                for operation, (rate, slow) in loads(cluster).items():
                    found.setdefault((operation, name), []).append(rate)
                    print(f"{name}: {operation} {rate:,.0f}/s, 99 % within {slow:.1f} ms", flush=True)
    if "etcd" in programs:
        for operation in ("puts", "gets"):
            ratios = [ours / etcd for ours, etcd in zip(found[operation, "ours"], found[operation, "etcd"])]
            print(f"{operation}: {statistics.median(ratios):.1f} times as many as etcd (goal: 2)")
    with Cluster(programs["ours"]) as cluster:
        times = events(cluster)
        print(f"events of {WATCHERS} watchers: 99 % within {times[len(times) * 99 // 100]:.0f} ms (goal: 50)")
    memory, processor = idle(programs["ours"])
    print(f"an idle port adds {memory:.1f} MB (goal: 2) and {processor:.2f} % of a processor")


if __name__ == "__main__":
    main()
