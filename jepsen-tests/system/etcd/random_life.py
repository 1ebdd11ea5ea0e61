"""A real etcd to which random things happen. Each act leaves all members running."""

from __future__ import annotations

import base64
import json
import random
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from rig import Ended, Rig, eventually, flags, tools

from .installation import Installation
from .programs import request

MACHINES = 12
MEMBERS_MAX = 4
ROOT = "--user=root:secret"
# Requests of 1 MB that fill one file of the write-ahead log.
REQUESTS_PER_FILE = 66


class RandomLife(Installation):
    """Members keep the flags of their first start, as they do under kubeadm."""

    def __init__(self, rig: Rig, seed: int) -> None:
        self.random = random.Random(seed)
        options = {
            "snapshot-count": self.random.choice([5, 100_000]),
            "backend-batch-interval": self.random.choice(["100ms", "1h"]),
            "max-wals": 1,
            # These two only save time.
            "strict-reconfig-check": "false",
            "bcrypt-cost": 4,
        }
        super().__init__(rig, MACHINES, options)
        self.use_etcd()
        self.unused = list(self.ids)
        self.voters: list[int] = []
        self.learners: list[int] = []
        self.leases: list[str] = []
        self.has_auth = False

        self._found(self._take(self.random.choice([1, 1, 3])))
        self.resume()

    def live(self, act_count: int) -> None:
        acts = [
            *[self.grow] * 3,
            self.shrink,
            self.move,
            self.change_members_at_once,
            self.restore_snapshot,
            self.write_during_alarm,
            self.compact,
            *[self.purge_log] * 2,
            self.add_user,
            self.crash,
        ]
        for act in self.random.choices(acts, k=act_count):
            self.write()
            self.rig.say(f"{act.__name__}, with voters {self.voters} and learners {self.learners}")
            act()

    def end(self) -> None:
        """Ends all members. If the quorum allows, one of them misses the last writes."""
        self.wait_until_ready()
        if len(self.voters) > 2:
            self.kill(self.random.choice(self.voters))
            self.wait_until_ready()
        self.write()
        if self.random.random() < 0.3:
            self.write_during_alarm()
        self.random.choice([self.kill, self.kill, self._stop_one_by_one])()

    def resume(self) -> None:
        self.start(*(node for node in self.voters + self.learners if node not in self.processes))
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        def reads(node: int) -> bool:
            self.check()
            return self.attempt("get", "key", *self.login(), node=node).code == 0

        for node, process in self.processes.items():
            if node in self.voters:
                eventually(f"member {node} reads", partial(reads, node))
            elif self.program == tools.etcd():
                process.wait_for_output("ready to serve client requests")

    def login(self) -> list[str]:
        return [ROOT] if self.has_auth else []

    def admin(self, *arguments: object) -> Ended:
        return self.ctl(*arguments, *self.login(), node=self._contact())

    def ask(self, *arguments: object) -> Any:
        return self.admin(*arguments, "--write-out=json").json()

    def write(self) -> None:
        for _ in range(self.random.randint(2, 6)):
            key = f"key{self.random.randrange(12)}"
            kind = self.random.choice(["put", "put", "lease", "delete", "revoke", "refused"])
            if kind == "lease":
                self.leases.append(self.admin("lease", "grant", self.random.randint(3000, 4000)).stdout.split()[1])
                self.admin("put", key, "leased", f"--lease={self.random.choice(self.leases)}")
            elif kind == "revoke" and self.leases:
                self.admin("lease", "revoke", self.leases.pop(0))
            elif kind == "delete":
                self.admin("del", key, "--prefix")
            elif kind == "refused":
                self._try("put", key, "refused", "--lease=1").expect(1, "lease not found")
            else:
                self.admin("put", key, self.random.random())

    def grow(self) -> None:
        if not self.learners and self.unused and len(self.voters) < MEMBERS_MAX:
            [node] = self._take(1)
            # A second voter takes the quorum away until it runs, and etcdctl may need that to finish.
            is_learner = len(self.voters) == 1 or self.random.random() < 0.7
            self.admin(*self._adding(node), f"--learner={is_learner}")
            (self.learners if is_learner else self.voters).append(node)
            self.own[node] = {"initial-cluster": self._list(), "initial-cluster-state": "existing"}
            # The new member compares its list with that of any other one.
            self.wait_until_ready()
            if self.has_auth:
                # After it has received a snapshot, etcd 3.5.1 refuses all tokens until it restarts.
                self.start(node)
                self.processes[node].wait_for_output("ready to serve client requests")
                self.stop(node)
            self.resume()

        if self.learners and self.random.random() < 0.8:
            member = self._id_at(self.learners[0])
            # A follower forwards this request without the login.
            command = ["member", "promote", member, *self.login()]
            eventually("the promotion", lambda: self.ctl(*command, node=max(self.voters, key=self._leads)))
            self.voters.append(self.learners.pop())
            self.wait_until_ready()

    def shrink(self) -> None:
        if len(self.voters) < 3:
            return
        node = self.random.choice(self.voters)
        self.voters.remove(node)
        self.wipe(node)
        self.wait_until_ready()
        self.admin("member", "remove", self._id_at(node))

    def move(self) -> None:
        """Gives a member another peer URL."""
        node = self.random.choice(self.voters)
        member = self._id_at(node)
        self.addresses[node] = self.rig.address()
        self.admin("member", "update", member, f"--peer-urls={self.peer_url(node)}")
        self.wait_until_ready()
        self.stop(node)
        self.resume()

    def change_members_at_once(self) -> None:
        """Asks for several changes, of which etcd can accept only one learner. That one is removed again."""
        spare = self.unused[:2]
        commands = [[*self._adding(node), "--learner"] for node in spare]
        commands.append(self._adding(self.voters[0]))
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda command: self._try(*command), commands))
        # Raft drops a change while another one is pending. These reach the log, and are refused when they are applied.
        for command in commands:
            self._try(*command)
        for member in self.ask("member", "list")["members"]:
            if member["peerURLs"][0] in map(self.peer_url, spare):
                self.admin("member", "remove", f"{member['ID']:x}")

    def restore_snapshot(self) -> None:
        tool = tools.etcdctl() if self.version().startswith("3.4.") else tools.etcdutl()
        known = self.rig.run(tool, "snapshot", "restore", "--help").output
        options = ["--skip-hash-check"] if self.random.random() < 0.3 else []
        if self.random.random() < 0.6 and "--bump-revision" in known:
            options += ["--bump-revision=1000000", "--mark-compacted"]
        self.admin("snapshot", "save", "backup")
        self.wipe(*self.processes)

        # Another token gives the same machines other ids.
        self.token = self.random.choice([self.token, f"{self.token}+"])
        is_moved = self.random.random() < 0.4 and len(self.unused) >= 3
        self._found(self._take(3) if is_moved else self.voters + self.learners)
        self.rig.say(f"restores on {self.voters} with the token {self.token} and {options}")
        for node in self.voters:
            self.rig.run(tool, "snapshot", "restore", "backup", *flags(self._identity(node) | self.own[node]), *options)
        self.resume()

    def write_during_alarm(self) -> None:
        member = str(int(self._id_at(self._contact()), 16))
        self._post("maintenance/alarm", {"action": "ACTIVATE", "memberID": member, "alarm": "NOSPACE"})
        self._try("put", "refused", "yes").expect(1, "space exceeded")
        self._try("lease", "grant", 3000).expect(1, "space exceeded")
        self.admin("del", f"key{self.random.randrange(12)}")
        self.admin("alarm", "disarm")

    def compact(self) -> None:
        self.admin("put", "compacted", "yes")
        self.admin("compact", self.ask("del", "compacted")["header"]["revision"], "--physical")
        if self.random.random() < 0.5:
            self.admin("defrag")

    def purge_log(self) -> None:
        """Fills a file of the log. At its start, etcd removes the files before its last snapshot."""
        self.options["snapshot-count"] = 5
        self._restart()
        # The comparison is logged, and stores nothing.
        large = {"key": "a2V5", "target": "VALUE", "value": base64.b64encode(bytes(1_000_000)).decode()}
        self._post("kv/txn", {"compare": [large], "success": [{"request_put": {"key": "a2V5"}}]}, REQUESTS_PER_FILE)
        self._post("kv/put", {"key": "cHVyZ2Vk"}, 12)
        self._restart()
        logs = [self.data(node) / "member/wal" for node in self.voters]
        eventually("the first file is purged", lambda: not any(any(log.glob(f"{0:016x}-*.wal")) for log in logs))

    def add_user(self) -> None:
        name = f"user{self.random.getrandbits(32)}"
        self.admin("user", "add", f"{name}:secret")
        self.admin("role", "add", name)
        self.admin("role", "grant-permission", name, self.random.choice(["read", "readwrite"]), "key1", "--prefix")
        self.admin("user", "grant-role", name, name)
        if not self.has_auth and self.random.random() < 0.5:
            self.admin("user", "add", "root:secret")
            self.admin("auth", "enable")
            self.has_auth = True
        # A swap is refused while only the log has such a change. These are the steps that the refusal asks for.
        self.admin("put", "user", name)
        self._restart()

    def crash(self) -> None:
        self.kill(*self.random.sample(self.voters, self.random.randint(1, len(self.voters))))
        self.resume()

    def _restart(self) -> None:
        self.wait_until_ready()
        self._stop_one_by_one()
        self.resume()

    def _stop_one_by_one(self) -> None:
        # A leader would wait in vain for a successor that stops at the same time.
        for node in sorted(self.processes, key=self._leads):
            self.stop(node)

    def _leads(self, node: int) -> bool:
        return "etcd_server_is_leader 1" in request(self.rig, f"{self.url(node)}/metrics").stdout.splitlines()

    def _found(self, nodes: list[int]) -> None:
        self.voters = nodes
        self.learners = []
        for node in nodes:
            self.own[node] = {"initial-cluster": self._list()}

    def _take(self, count: int) -> list[int]:
        return [self.unused.pop(0) for _ in range(count)]

    def _list(self) -> str:
        return ",".join(f"etcd{node}={self.peer_url(node)}" for node in self.voters + self.learners)

    def _adding(self, node: int) -> list[str]:
        return ["member", "add", f"etcd{node}", f"--peer-urls={self.peer_url(node)}"]

    def _id_at(self, node: int) -> str:
        [member] = (it for it in self.ask("member", "list")["members"] if it["peerURLs"] == [self.peer_url(node)])
        return f"{member['ID']:x}"

    def _contact(self) -> int:
        return next(node for node in self.voters if node in self.processes)

    def _try(self, *arguments: object) -> Ended:
        return self.attempt(*arguments, *self.login(), "--command-timeout=10s", node=self._contact())

    def _post(self, path: str, body: object, count: int = 1) -> None:
        api = f"{self.url(self._contact())}/v3"
        headers = []
        if self.has_auth:
            login = request(self.rig, f"{api}/auth/authenticate", "--data", '{"name":"root","password":"secret"}')
            headers = ["--header", f"Authorization: {login.json()['token']}"]
        (self.rig.folder / "body").write_text(json.dumps(body))
        request(self.rig, *headers, "--fail-early", "--data-binary", "@body", *[f"{api}/{path}"] * count)
