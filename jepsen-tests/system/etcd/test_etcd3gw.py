"""etcd3gw, a client for etcd's JSON API, against three nodes."""

import json
import threading
import time

import etcd3gw
import pytest
import requests
from etcd3gw.exceptions import ConnectionFailedError, ConnectionTimeoutError
from rig import PATIENCE, eventually

NO_NODE = (ConnectionFailedError,)


def client(cluster, id, timeout=PATIENCE):
    return etcd3gw.client(host="127.0.0.1", port=cluster.http_port(id), timeout=timeout)


class TestRequests:
    @pytest.fixture(autouse=True)
    def connect(self, cluster):
        self.one, self.two, self.three = (client(cluster, id) for id in cluster.ids)

    @pytest.mark.gate
    def test_keys(self):
        assert self.one.put("keys/a", "1")
        assert self.two.get("keys/a") == [b"1"]
        assert self.three.replace("keys/a", "1", "2")
        assert not self.one.replace("keys/a", "1", "3")
        assert not self.two.create("keys/a", "3")
        assert self.two.create("keys/b", b"\x00\xff")
        found = [(value, item["key"]) for value, item in self.three.get_prefix("keys/")]
        assert found == [(b"2", b"keys/a"), (b"\x00\xff", b"keys/b")]
        (_, item), = self.one.get("keys/a", metadata=True)
        assert item["version"] == "2"
        earlier = self.two.get("keys/a", revision=int(item["create_revision"]))
        assert earlier == [b"1"]
        assert self.one.delete("keys/a")
        assert not self.one.delete("keys/a")
        assert self.one.delete_prefix("keys/")
        assert self.two.get_prefix("keys/") == []

    def test_transactions(self):
        key = "dHhu"  # `txn`
        absent = {"key": key, "target": "CREATE", "create_revision": 0}
        put = {"request_put": {"key": key, "value": "MQ==", "prev_kv": True}}
        read = {"request_range": {"key": key}}
        transaction = {"compare": [absent], "success": [put], "failure": [read]}
        first = self.one.transaction(transaction)
        assert first["succeeded"]
        second = self.two.transaction(transaction)
        assert "succeeded" not in second
        (item,) = second["responses"][0]["response_range"]["kvs"]
        assert (item["value"], item["mod_revision"]) == ("MQ==", first["header"]["revision"])

    def test_leases(self):
        lease = self.one.lease(ttl=60)
        assert self.two.put("leased", "1", lease)
        assert lease.keys() == [b"leased"]
        assert lease.ttl() <= 60
        assert lease.refresh() == 60
        assert lease.revoke()
        assert (self.three.get("leased"), lease.ttl(), lease.refresh()) == ([], -1, -1)
        self.one.put("short", "1", self.one.lease(ttl=5))
        eventually("the end of a lease", lambda: not self.two.get("short"), ignore=NO_NODE)

    def test_locks(self):
        mine, other = self.one.lock("door", ttl=60), self.two.lock("door", ttl=60)
        assert mine.acquire()
        assert not other.acquire()
        assert mine.is_acquired()
        assert not other.release()
        assert mine.release()
        assert other.acquire()

    def test_watches(self):
        self.one.put("watched/old", "0")
        (_, old), = self.one.get("watched/old", metadata=True)
        # From the revision of a read on, as Patroni does.
        events, cancel = self.two.watch_prefix("watched/", start_revision=int(old["mod_revision"]))
        self.three.put("watched/a", "1")
        self.three.delete("watched/a")
        seen = [next(events) for _ in range(3)]
        cancel()
        found = [(event.get("type", "PUT"), event["kv"]["key"], event["kv"].get("value")) for event in seen]
        changes = [("PUT", b"watched/a", b"1"), ("DELETE", b"watched/a", None)]
        assert found == [("PUT", b"watched/old", b"0"), *changes]

    def test_a_large_event_is_one_chunk(self):
        events, cancel = self.two.watch("large")
        self.one.put("large", "x" * 500_000)
        assert len(next(events)["kv"]["value"]) == 500_000
        cancel()


class Writer(threading.Thread):
    """Counts in a key through one node, and remembers what was answered."""

    def __init__(self, cluster, id):
        super().__init__(daemon=True)
        self.key, self.client = f"count/{id}", client(cluster, id)
        self.committed, self.unknown, self.stop = 0, 0, False
        self.problem = None

    def run(self):
        try:
            while not self.stop:
                self.write()
        except Exception as problem:
            self.problem = problem

    def finish(self):
        self.stop = True
        self.join()

    def write(self):
        try:
            self.client.put(self.key, str(self.committed + 1))
        except ConnectionFailedError as error:  # 503: it has no effect.
            assert json.loads(error.detail_text)["code"] == 14, error.detail_text
        except ConnectionTimeoutError as error:  # 504: the token settles it.
            self.unknown += 1
            (detail,) = json.loads(error.detail_text)["details"]
            resolve = f"{self.client.base_url}/resolve/{detail['metadata']['token']}"
            answer = eventually("a settled write", lambda: settled(resolve), ignore=())
            self.committed += answer["outcome"] == "committed"
        else:
            self.committed += 1


def settled(resolve):
    answer = requests.post(resolve, timeout=30)
    assert answer.status_code in (200, 409, 504), answer.text
    return answer.status_code != 504 and answer.json()


class TestFailover:
    def test_no_write_is_lost_or_doubled_when_leaders_die(self, cluster):
        first = cluster.leader()
        others = [id for id in (1, 2, 3) if id != first]
        events, cancel = client(cluster, others[0], timeout=None).watch_prefix("count/")
        writers = [Writer(cluster, id) for id in others]
        for writer in writers:
            writer.start()
            cluster.rig.cleanup.callback(writer.finish)
        self.progress(writers)
        began = time.monotonic()
        cluster.kill(first)
        self.progress(writers)
        print(f"  20 writes of each client {time.monotonic() - began:.2f} s after the end of the leader")
        cluster.start(first)
        eventually("the node is back", lambda: client(cluster, first).get(writers[0].key), ignore=NO_NODE)
        self.progress(writers)
        for writer in writers:
            writer.finish()
            assert writer.problem is None
        for id in (1, 2, 3):
            for writer in writers:
                (value, item), = client(cluster, id).get(writer.key, metadata=True)
                # Each write has made one version.
                assert int(item["version"]) == writer.committed, f"{writer.unknown} were unknown"
        versions = {writer.key: 0 for writer in writers}
        for _ in range(sum(writer.committed for writer in writers)):
            item = next(events)["kv"]
            key = item["key"].decode()
            versions[key] += 1
            assert int(item["version"]) == versions[key], "each change once, in order"
        cancel()

    def progress(self, writers):
        """Waits for 20 more writes of each."""
        goals = [writer.committed + 20 for writer in writers]

        def reached():
            for writer in writers:
                assert writer.problem is None
            return all(writer.committed >= goal for writer, goal in zip(writers, goals))

        eventually("writes", reached)

    def test_a_client_whose_node_dies_continues_at_another_one(self, cluster):
        first = cluster.leader()
        clients = [client(cluster, id) for id in (first, *({1, 2, 3} - {first}))]
        clients[0].put("count", "0")
        lost = 0
        for number in range(60):
            if number == 30:
                cluster.kill(first)
            while True:
                try:
                    # The condition protects from a second effect: a lost answer may have been `true`.
                    is_counted = clients[0].replace("count", str(number), str(number + 1))
                    break
                except (ConnectionFailedError, ConnectionTimeoutError):
                    lost += 1
                    clients.append(clients.pop(0))
            assert is_counted or clients[0].get("count") == [str(number + 1).encode()]
        (value, item), = clients[0].get("count", metadata=True)
        assert (value, item["version"]) == (b"60", "61")
        assert lost >= 1, "the node died in time"
