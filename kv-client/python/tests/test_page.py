"""kv-client/PROTOCOL.md says what nodes and the client do."""

import asyncio
import os
import re
import unittest

from kv_client import Revision, contract
from kv_client.rpc import cbor, wire
from kv_client.rpc.connection import method_id
from kv_client.rpc.packets import Checked
from kv_client.rpc.peer import Peer
from kv_client.token import Token

from .cluster import Cluster

with open(os.environ["PAGE"]) as file:
    PAGE = file.read()


def setUpModule():
    global descriptions, cddl
    cluster = Cluster(1)
    unittest.addModuleCleanup(cluster.close)
    cluster.command("wait", "--ready")

    async def ask():
        peer = await Peer().bind()
        host, port = cluster.endpoints.split(":")
        node = await peer.connect((host, int(port)))
        answers = await node.call("rpc.describe"), await node.call("rpc.cddl")
        peer.close()
        return answers

    descriptions, cddl = asyncio.run(ask())


def rules(text):
    """The rules of CDDL by name, without comments and space."""
    text = re.sub(r";.*", "", text)
    found = re.findall(r"^([a-z][\w.-]*) = (.*?)(?=^[a-z][\w.-]* = |\Z)", text, re.M | re.S)
    return {name: re.sub(r",(?=[}\]])", "", re.sub(r"\s", "", body)) for name, body in found}


def reachable(known, names):
    """The rules that these need."""
    found, left = {}, list(names)
    while left:
        name = left.pop()
        if name in known and name not in found:
            found[name] = known[name]
            left += re.findall(r"[a-z][\w-]*", re.sub(r'"\w*"', "", known[name]))
    return found


class Page(unittest.TestCase):
    def test_the_methods_are_those_of_a_node(self):
        page = re.findall(r"^\| `(kv\.\w+)` \| (0x\w{8}) \|", PAGE, re.M)
        node = {method["name"]: method["id"] for method in descriptions["methods"] if method["name"][:3] == "kv."}
        self.assertEqual({name: int(number, 16) for name, number in page}, node)

    def test_the_types_are_those_of_a_node(self):
        page = rules("".join(re.findall(r"```cddl\n(.*?)```", PAGE, re.S)))
        node = rules(cddl)
        takes = {name: node[f"{name}.request"] for name in re.findall(r"^\| `(kv\.\w+)`", PAGE, re.M)}
        gives = {name: node[f"{name}.result"] for name in takes}
        table = re.findall(r"^\| `(kv\.\w+)` \| \w+ \| `?([\w-]+)`? \| `?([\w-]+)`?( or null)? \|", PAGE, re.M)
        table = [(name, taken, given + ("/null" if or_null else "")) for name, taken, given, or_null in table]
        self.assertEqual(
            {name: (taken, given) for name, taken, given in table}, {n: (takes[n], gives[n]) for n in takes}
        )
        needed = reachable(node, [name for name in node if name.startswith("kv.")])
        for name in sorted(page.keys() | needed.keys()):
            # The table of errors has its own test; numbers are described in words.
            if not re.match(r"kv\.|kv-error|limited|[iu]\d+", name):
                with self.subTest(name):
                    self.assertEqual(page.get(name), needed.get(name))

    def test_the_errors_are_those_of_a_node_and_of_the_client(self):
        section = PAGE.partition("\n## 3.")[2].partition("\n## 4.")[0]
        table = re.findall(r"^\| `(.*?)` \| ?(?:`(\w+)`)? ?\| (\w+) \|", section, re.M)
        page = [re.findall(r'"(\w+)"', error) for error, _, _ in table]
        node = re.split(r'(?<=["}])/(?=["{])', rules(cddl)["kv-error"])
        self.assertEqual(page, [re.findall(r'"(\w+)"', error) for error in node])
        client = {kind: (reason, then.value) for kind, (reason, then, _) in contract.REFUSALS.items()}
        self.assertEqual({words[0]: row[1:] for words, row in zip(page, table) if row[1]}, client)

    def test_the_examples_are_what_travels(self):
        page = {name: "".join(text.split()) for name, text in re.findall(r"```vector (\S+)\n(.*?)```", PAGE, re.S)}
        self.assertEqual(page, {name: data.hex() for name, data in examples()})
        token = Token(0x123456789ABCDEF0, 812, 3, 1_795_000_000_000)
        self.assertIn(f"`{token}`", PAGE)
        self.assertEqual(Token.parse(str(token)), token)


def examples():
    cluster, leader = 0x0123456789ABCDEFFEDCBA9876543210, {"i": 2, "a": "10.0.0.2:7301"}
    keys = contract.key_range("a/", None, None)
    get = cbor.write({"k": b"k", "c": "l"})

    def write(number, floor, operation):
        return {"c": cluster, "s": 812, "q": number, "f": floor, "o": operation}

    bodies = {
        "open-request": {"n": 0x1112131415161718191A1B1C1D1E1F20},
        "opened": {"s": 812, "c": cluster, "x": 86_400_000, "l": leader},
        "put-request": write(3, 2, contract.put("k", "v")),
        "committed": {"r": {"c": {"r": 9, "x": True}}, "l": None},
        "cas-request": write(4, 4, contract.cas("k", Revision(9), "w")),
        "condition-failed": {"r": {"f": {"r": 11, "m": 10}}, "l": None},
        "txn-request": write(5, 5, contract.txn({"k": "w", "lock": None}, {"lock": "me"}, ["k"])),
        "resolve-request": {"c": cluster, "s": 812, "q": 3, "f": 0},
        "rolled-back": {"s": {"b": {"r": 12}}},
        "found": {"v": {"v": b"v", "m": 9}, "r": 12, "a": "l", "l": None},
        "range-request": {"k": keys, "n": 1000, "v": True, "c": "l"},
        "page": {"k": [{"k": b"a/1", "v": b"v", "m": 7}], "n": None, "r": 12, "a": "l", "l": None},
        "watch-request": {"k": keys, "r": 12, "w": 750},
        "changes": {"c": [{"k": b"a/1", "v": None, "r": 13}], "r": 13},
        "not-leader": {"l": {"l": leader}},
        "unknown": "u",
    }
    for name, body in bodies.items():
        yield name, cbor.write(body)
    yield "get-request", get
    request = wire.Req(2, method_id("kv.get"), wire.NORMAL_LANE | wire.IDEMPOTENT, 5_000_000, 2_345, get)
    yield "get-packet", Checked().seal(0xB1B2B3B4B5B6B7B8, 1, wire.write_frame(request))
