"""Ordinary mistakes in scripts. Each command fails, and the store is unchanged."""

import json
import shlex

import pytest
from rig import Cluster, Rig

pytestmark = pytest.mark.gate

UNSET_VARIABLES = [
    'put "$unset" v',
    'cas "$unset" --absent v',
    'incr "$unset"',
    'expire "$unset" 1s',
    'persist "$unset"',
    'persist --prefix "$unset"',
    'delete "$unset"',
    'delete --prefix "$unset"',
    "delete --prefix $unset --quiet",
    'delete --from "$unset"',
    'delete --from app/ --to "$unset"',
    r'''txn <<<"{\"then\":[{\"delete\":\"app/a\"},{\"delete_prefix\":\"$unset\"}]}"''',
    r'''txn <<<"{\"delete\":[\"app/a\",\"$unset\"]}"''',
    r'''batch <<<"{\"op\":\"delete\",\"key\":\"$unset\"}"''',
    'cp --prefix "$unset" new/',
    'cp --prefix app/ "$unset"',
    'mv --prefix "$unset" new/',
    'mv --prefix app/ "$unset"',
    'mv app/a "$unset"',
    'import earlier.jsonl --delete --prefix "$unset"',
    'revert "$unset" --to "$before" --yes',
    'put app/a - <<<"$unset"',
    "lock job -- $unset",
    "watch app/ -- $unset",
    'lease revoke "$unset"',
    'flow cancel "$unset"',
    'flow cancel --text "$unset"',
    'flow cancel --kind "$unset"',
    'flow abandon "$unset"',
    'role grant-permission app readwrite "$unset" --prefix',
    'role grant-permission app readwrite "$unset" --from-key',
    'role grant-permission app readwrite app/ "$unset"',
    'user add-app shop --prefix "$unset"',
]

UNKNOWN_OPTIONS = [
    "put app/a --file=new.json",
    "put app/a -host",
    "cas app/a 1 --stdin",
    "incr --by=2",
    "expire app/a 1s --now",
    "persist --recursive",
    "delete --recursive",
    "delete --prefix app/ --dry-run",
    """txn --dry-run <<<'{"delete":["app/a"]}'""",
    """batch --dry-run <<<'{"op":"delete","key":"app/a"}'""",
    "cp app/a --force",
    "mv app/a --force",
    "import earlier.jsonl --prefix --simulate",
    'revert --everything --to "$before" --yes',
    "elect leader --listen",
    "lock --try -- true",
    "flow start order/1 order-2 --file=order.json",
    "role grant-permission app readwrite --everything",
    "user add-app shop --prefix --readonly",
]

READERS_OF_STDIN = [
    "put app/a -",
    "put app/a @/dev/stdin",
    "cas app/a 1 -",
    "txn",
    "batch",
    "import",
    "import --delete --prefix app/ --format env",
    "elect leader -",
    "flow start order/1 order-2 -",
    "user add bob --password-file -",
    "user passwd alice",
]


class Store:
    """A node with keys, a flow and a user, and an export of earlier values in `earlier.jsonl`."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.cluster = Cluster(rig, 1, key_file=rig.keygen()).up()
        kv = self.cluster.kv
        kv("txn", stdin='{"put":{"app/a":"old","app/b":"old"}}')
        kv("export", "--file=earlier.jsonl")
        self.before = self.revision()
        kv("txn", stdin='{"put":{"app/a":"1","app/b":"2"}}')
        for line in "put session 1 --ttl=1h", "flow start order/1 order-1", "role add app", "user add alice":
            kv(*line.split())

    def revision(self) -> int:
        return int(self.cluster.kv("get", "app/a", "--output=json").json()["rev"])

    def state(self) -> object:
        """Every change of a key raises the revision, and every change of a user or role raises `auth_rev`."""
        return self.revision(), self.cluster.kv("auth", "status", "--output=json").json()["auth_rev"]

    def refuses(self, lines: list[str]) -> None:
        """Runs each line in bash, where `kv` is the client."""
        start = f'kv() {{ {shlex.quote(str(self.rig.kv_client))} "$@"; }}; before={self.before}; unset unset'
        state = self.state()
        accepted = []
        for line in lines:
            ended = self.rig.run("bash", "-c", f"{start}; {line}", code=None, env=self.cluster.variables())
            # Other codes would mean that the line was not judged, for example because no node answered.
            if ended.code not in (2, 3, 8):
                accepted.append((line, ended.code))
        assert accepted == []
        assert self.state() == state


@pytest.fixture
def store(rig: Rig) -> Store:
    return Store(rig)


def test_an_unset_variable_or_an_unknown_option_changes_nothing(store: Store) -> None:
    store.refuses([f"kv {line}" for line in UNSET_VARIABLES + UNKNOWN_OPTIONS])


def test_a_failed_pipe_or_cut_off_input_changes_nothing(rig: Rig, store: Store) -> None:
    lines = [f"cat missing | kv {line}" for line in READERS_OF_STDIN]
    lines.append("kv export --rev 999999 | kv import --delete --whole-store")

    export = (rig.folder / "earlier.jsonl").read_text()
    sizes = [offset + 1 for offset, character in enumerate(export[:-1]) if character == "\n"] + [len(export) // 2]
    for size in sizes:
        lines += [f"head -c {size} earlier.jsonl | kv import {options}" for options in ("", "--delete --whole-store")]

    batch = "".join(json.dumps({"op": "delete", "key": key}) + "\n" for key in ("app/a", "app/b"))
    for command, text in ("batch", batch), ("txn", json.dumps({"delete": ["app/a", "app/b"]})):
        lines.append(f"printf %s {shlex.quote(text[:-4])} | kv {command}")
    store.refuses(lines)


def test_an_incomplete_export_replaces_no_value(store: Store) -> None:
    exports = ["--fromat env", "--format env", "| head -n 1", "--strip-prefix --format env | head -n 2"]
    store.refuses([f"kv export app/ {export} | kv put app/a -" for export in exports])
