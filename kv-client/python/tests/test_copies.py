"""Copies of one process, as serverless platforms make them, and tokens that are used twice."""

import subprocess
import sys
import unittest

from kv_client import NotCommitted

from .cluster import Cluster

# Each copy is a fork that keeps its process id, its event loop and its socket.
FUNCTION = """
import asyncio, os, selectors, sys, time
from kv_client import AsyncClient, ConditionFailed

endpoints, prefix, count, start = sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4]
os.getpid = lambda: 1

def delay_until_probes_are_sent(peer):
    held = []
    def hold(*datagram):
        held.append(datagram)
        if len(held) == 3:
            del peer.transmit
            for datagram in held:
                peer.transmit(*datagram)
    peer.transmit = hold

async def work(copy):
    try:
        await kv.cas(prefix + "lock", None, "taken")
        print(copy, flush=True)
    except ConditionFailed:
        pass
    for number in range(count):
        await kv.put(f"{prefix}{copy}{number}", "paid")
    if start == "restored":
        await kv.close()
    elif start == "delayed" and not connection.ended:
        connection.send_packet([], b"")  # Once the answer is acknowledged, the node does not repeat it.

loop = asyncio.SelectorEventLoop(selectors.SelectSelector())
kv = AsyncClient(endpoints, timeout=20)
loop.run_until_complete(kv.put("started", ""))
connection = kv._nodes.connection(next(iter(kv._nodes.connections)))
for copy in "abc":
    if not os.fork():
        if start == "restored":
            time.time = lambda now=time.time: now() + 600
        elif start == "delayed" and copy != "a":
            delay_until_probes_are_sent(connection.peer)
        loop.run_until_complete(work(copy))
        os._exit(0)
    assert os.wait()[1] == 0
os._exit(0)
"""


def setUpModule():
    global cluster
    cluster = Cluster(1)
    unittest.addModuleCleanup(cluster.close)
    cluster.command("wait", "--ready")


class Copies(unittest.TestCase):
    def run_copies(self, count, start):
        prefix = f"{count}{start}/"
        with self.subTest(prefix), cluster.client() as kv:
            command = [sys.executable, "-c", FUNCTION, cluster.endpoints, prefix, str(count), start]
            self.assertEqual(subprocess.check_output(command, timeout=120), b"a\n")
            self.assertEqual(len(list(kv.list(prefix))), 1 + 3 * count)

    def test_each_copy_gets_its_own_outcomes_and_goes_on(self):
        for count in 0, 1, 30:
            self.run_copies(count, "forked")
        self.run_copies(1, "restored")

    def test_a_copy_goes_on_although_it_has_sent_as_many_packets_as_the_other_one(self):
        for count in 0, 1:
            self.run_copies(count, "delayed")

    def test_a_token_serves_one_write(self):
        with cluster.client() as kv, cluster.client() as other:
            token = kv.new_token()
            first = kv.put("once", "a", ttl=600, token=token)
            for client in kv, other:
                for ttl in None, 600:
                    with self.assertRaisesRegex(NotCommitted, "belongs to a different write"):
                        client.put("once", "b", ttl=ttl, token=token)
                self.assertEqual(client.put("once", "a", ttl=600, token=token), first)
            with cluster.standing_still(), self.assertRaises(NotCommitted):
                kv.delete("once", token=token, timeout=1)
            self.assertEqual((kv.resolve(token), kv.get("once").value), (first, b"a"))
