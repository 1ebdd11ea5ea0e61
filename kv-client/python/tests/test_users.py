"""Clients with the key of a user, and settings from the environment."""

import asyncio
import json
import os
import subprocess
import tempfile
import unittest
from unittest import mock

from kv_client import AsyncClient, AsyncLease, Client, NotCommitted, Unavailable
from kv_client.flows import Done, FlowError, Flows, cover
from kv_client.rpc.peer import Peer
from kv_client.rpc.wire import SETUP_SIZE
from kv_client.session import boot_ms

from .cluster import PROGRAMS, Cluster, until

PATIENCE = 120  # seconds for what takes a few


def setUpModule():
    global cluster, folder
    scratch = tempfile.TemporaryDirectory()
    unittest.addModuleCleanup(scratch.cleanup)
    folder = scratch.name
    subprocess.run([f"{PROGRAMS}/kv-server", "keygen", "--out", key("cluster")], check=True, capture_output=True)
    cluster = Cluster(1, "--key-file", key("cluster"), "--audit-file", f"{folder}/audit")
    unittest.addModuleCleanup(cluster.close)
    as_root("wait")
    as_root("role", "add", "app")
    as_root("role", "grant-permission", "app", "readwrite", "app/", "--prefix")
    add_user("root", "root")
    add_user("alice", "app")
    as_root("auth", "enable")


def key(name):
    return f"{folder}/{name}.key"


def as_root(*arguments):
    command = [f"{PROGRAMS}/kv-client", "--endpoints", cluster.endpoints, "--key-file", key("cluster"), *arguments]
    subprocess.run(command, check=True, capture_output=True, stdin=subprocess.DEVNULL)


def add_user(name, role):
    as_root("user", "add", name, "--new-key", key(name))
    as_root("user", "grant-role", name, role)


def changed_key(change):
    """Returns a file with other lines than that of alice."""
    with open(key("alice")) as file:
        lines = change(file.read().splitlines())
    with open(key("changed"), "w", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
        file.write("\n".join(lines))
    return key("changed")


def as_alice(test):
    """Gives a coroutine a client, and a limited time."""

    def run(self):
        async def with_client():
            async with AsyncClient(cluster.endpoints, key_file=key("alice"), timeout=20) as kv:
                await asyncio.wait_for(test(self, kv), PATIENCE)

        asyncio.run(with_client())

    return run


class Keys(unittest.TestCase):
    def test_a_user_has_her_own_keys_and_no_others(self):
        with cluster.client(key_file=key("alice")) as kv:
            changes = kv.watch("app/own/")
            with kv.grant(PATIENCE) as lease:
                kv.put("app/own/a", "1", lease=lease)
                self.assertEqual(kv.keep(lease.id).id, lease.id)
                self.assertEqual([entry.value for entry in kv.list("app/own/")], [b"1"])
            self.assertEqual(next(changes).value, b"1")
            for request, kind in ((lambda: kv.get("other"), Unavailable), (lambda: kv.put("other", ""), NotCommitted)):
                with self.assertRaises(kind) as refused:
                    request()
                self.assertEqual(refused.exception.reason, "denied")

        def first_writer():
            with open(f"{folder}/audit") as file:
                return next((json.loads(line)["by"] for line in file if "app/own/a" in line), None)

        until(first_writer, "alice")

    @as_alice
    async def test_a_user_runs_flows(self, kv):
        async def trip(flow, to):
            return await flow.value("to", lambda: to)

        flows = Flows(kv, prefix="app/flows")
        async with flows.serve({"trip/1": trip}):
            self.assertEqual(await flows.run("trip/1", "near", "sea"), Done("sea"))

    def test_a_user_holds_locks_and_is_named_in_the_history(self) -> None:
        with cluster.client(key_file=key("alice")) as kv:
            with kv.lock("app/lock") as lock:
                kv.txn(when=lock.guard, put={"app/signed": "1"})
            self.assertEqual([version.user for version in kv.history("app/signed")], ["alice"])
            for request in (kv.lock, kv.history, lambda name: next(kv.observe(name))):
                self.assertRaisesRegex(Unavailable, "permission denied", request, "other")

    @as_alice
    async def test_flows_wait_for_keys_whose_common_prefix_is_denied(self, kv: AsyncClient) -> None:
        as_root("role", "grant-permission", "app", "readwrite", "apt")
        flows = Flows(kv, prefix="app/waits")
        with mock.patch.object(cover, "SPANS_MAX", 1):
            async with flows.serve({"wait/1": lambda flow, name: flow.wait_for("key", name)}):
                for id, name in ("one", "app/awaited"), ("two", "apt"):
                    await flows.start("wait/1", id, name)
                    while not (await flows.status(id)).sleeps_in:
                        await asyncio.sleep(0.02)
                with self.assertLogs("kv_client"):
                    self.assertIn("permission denied", (await flows.run("wait/1", "three", "other")).reason)
                await kv.txn(put={"app/awaited": "1", "apt": "2"})
                self.assertEqual([await flows.outcome(id) for id in ("one", "two")], [Done(b"1"), Done(b"2")])

    def test_the_key_of_a_deleted_user_is_denied(self):
        add_user("bob", "app")
        as_root("user", "delete", "bob")
        kv = cluster.client(key_file=key("bob"))
        with kv, self.assertRaisesRegex(NotCommitted, "the key belongs to no user") as refused:
            kv.put("app/bob", "")
        self.assertEqual(refused.exception.reason, "denied")

    def test_a_node_with_another_public_key_is_refused(self):
        kv = cluster.client(key_file=changed_key(lambda lines: [*lines[:5], "09" * 32]), timeout=0.5)
        with kv, self.assertRaisesRegex(Unavailable, "no node answered"):
            kv.get("app/a")

    def test_the_third_message_of_the_handshake_is_repeated(self):
        transmit, lost = Peer.transmit, []

        def lose_twice(peer, datagram, address):
            is_third = datagram[0] & 0xC0 == 0xC0 and len(datagram) < SETUP_SIZE
            if is_third and len(lost) < 2:
                return lost.append(datagram)
            transmit(peer, datagram, address)

        with mock.patch.object(Peer, "transmit", lose_twice), cluster.client(key_file=key("alice")) as kv:
            kv.put("app/third", "")
        self.assertEqual(lost, [lost[0]] * 2)

    def test_a_damaged_file_is_one_sentence(self):
        for count, said in ((1, "node key 1. is missing"), (3, "shared key 1. is missing"), (5, "not 64 hex digits")):
            with self.subTest(count), self.assertRaisesRegex(ValueError, f"holds no key: .*{said}"):
                cluster.client(key_file=changed_key(lambda lines, count=count: lines[:count]))


class Denials(unittest.TestCase):
    """No request is repeated that the user may not make."""

    @as_alice
    async def test_waiting_for_an_outcome_ends(self, kv):
        with self.assertRaisesRegex(FlowError, "permission denied"):
            await Flows(kv).outcome("near")

    @as_alice
    async def test_a_denied_step_is_stuck(self, kv):
        calls = []

        async def call(once):
            calls.append(once)
            await kv.put("other", "")

        flows = Flows(kv, prefix="app/denied")
        async with flows.serve({"trip/1": lambda flow, _: flow.step("put", call)}):
            with self.assertLogs("kv_client"):
                stuck = await flows.run("trip/1", "trip")
        self.assertEqual((stuck.step, len(calls)), ("put", 1))
        self.assertIn("permission denied", stuck.reason)

    @as_alice
    async def test_a_worker_without_rights_rests(self, kv):
        # With the second, it can register and search, but not claim.
        as_root("role", "grant-permission", "app", "read", "part/", "--prefix")
        as_root("role", "grant-permission", "app", "readwrite", "part/workers/", "--prefix")
        async with AsyncClient(cluster.endpoints, key_file=key("cluster"), timeout=20) as root:
            await Flows(root, prefix="part").start("trip/1", "trip")
        for prefix in ("none", "part"):
            with self.assertLogs("kv_client") as logs:
                async with Flows(kv, prefix=prefix).serve({"trip/1": None}):
                    while not logs.output:
                        await asyncio.sleep(0.02)
            self.assertRegex(logs.output[0], "this worker runs no flows for 60 s: .*permission denied")

    @as_alice
    async def test_a_denied_renewal_is_the_last(self, kv):
        denied = Unavailable("denied", "denied: permission denied: `alice` may not write `other`")
        with mock.patch.object(kv, "_renew", side_effect=denied) as renew, self.assertLogs("kv_client"):
            lease = AsyncLease(kv, 1, 1, ttl_ms=600_000, begun_ms=boot_ms() - 200_000)
            await lease._renewals
        renew.assert_awaited_once()


class Environment(unittest.TestCase):
    def test_variables_replace_missing_arguments(self):
        with mock.patch.dict(os.environ, KV_ENDPOINTS=f" {cluster.endpoints}\r", KV_KEY_FILE=key("alice")):
            kv = Client(timeout=20)
        with kv:
            kv.put("app/environment", "1")
            self.assertRaises(Unavailable, kv.get, "other")
        with mock.patch.dict(os.environ, KV_ENDPOINTS="wrong", KV_KEY_FILE="missing"):
            kv = cluster.client(key_file=key("alice"))
        with kv:
            self.assertEqual(kv.get("app/environment").value, b"1")

    def test_an_empty_variable_is_not_set(self):
        with mock.patch.dict(os.environ, KV_ENDPOINTS=" ", KV_KEY_FILE=""):
            Client().close()

    def test_an_error_names_its_variable(self):
        for name, value, kind in (
            ("KV_ENDPOINTS", "wrong", ValueError),
            ("KV_ENDPOINTS", '"127.0.0.1:1"', ValueError),
            ("KV_KEY_FILE", key("missing"), FileNotFoundError),
        ):
            with self.subTest(value), mock.patch.dict(os.environ, {name: value}), self.assertRaisesRegex(kind, name):
                Client()
