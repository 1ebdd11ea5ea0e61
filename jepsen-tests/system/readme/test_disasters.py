"""docs/guides/disaster-recovery.md, typed at three machines of `init`, for which loopback addresses stand."""

import os
import re

import pytest
from rig import TOP, Rig

pytestmark = [pytest.mark.gate, pytest.mark.namespaces]

# `at N` changes to machine N. The other functions stand for what the package has there.
CLUSTER = r"""
at() { machine=$PWD/kv-cluster/127.0.0.$1; }
chown() { :; }
systemctl() {
  if [ "$1" = start ]; then
    kv-server run --config "$machine/kv-server.toml" >> "$machine/log" 2>&1 &
    echo $! > "$machine/pid"
  elif [ -e "$machine/pid" ]; then
    kill "$(cat "$machine/pid")"
    wait "$(cat "$machine/pid")"
    rm "$machine/pid"
  fi
}
lose() { for number; do at "$number"; systemctl stop; rm -r "$machine/data"; done; }
healthy() { until kv-client status --check; do sleep 0.2; done; }

kv-server init 127.0.0.1 127.0.0.2 127.0.0.3 --backup-to "$PWD/backups"
export KV_CLIENT_CONFIG=$PWD/kv-cluster/admin/client.toml
for number in 1 2 3; do at $number; systemctl start; done
healthy
revision=$(kv-client put greeting hello | grep -o '[0-9][0-9]*')
"""

FIRST_HAS_KEY = "until kv-client --endpoints 127.0.0.1:7301 get greeting --consistency stale; do sleep 0.2; done"

# All members are back under their names, and have the key.
RESULT = """
healthy
[ "$(kv-client get greeting)" = hello ]
[ "$(kv-client leader move 127.0.0.3)" = 'member 127.0.0.3 leads' ]
for number in 1 2 3; do at $number; systemctl stop; done
echo the end
"""


def blocks(heading: str) -> list[str]:
    """Returns the blocks of commands in a section, with the paths and hosts of this cluster."""
    page = (TOP / "docs/guides/disaster-recovery.md").read_text()
    section = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    section = section.replace("/etc/kv", "$machine").replace("/var/lib/kv-server", "$machine/data")
    section = re.sub(r"\bkv(\d)\b", r"127.0.0.\1", section)
    return re.findall(r"^```sh\n(.*?)^```", section, re.MULTILINE | re.DOTALL)


def everywhere(block: str) -> str:
    return f"for number in 1 2 3; do at $number\n{block}done"


def type_in(rig: Rig, *steps: str) -> None:
    env = {"PATH": f"{rig.programs}:{os.environ['PATH']}"}
    rig.run("bash", "-exc", "\n".join([CLUSTER, *steps, RESULT]), env=env, says="the end", seconds=300)


def test_a_node_with_lost_or_corrupt_data_is_rebuilt(rig: Rig) -> None:
    lost, corrupt = blocks("Rebuild a node")
    type_in(rig, "lose 3", lost, "healthy", 'systemctl stop; echo junk > "$machine/data/files/identity"', corrupt)


def test_one_survivor_becomes_a_new_cluster(rig: Rig) -> None:
    look, recover, add = blocks("After the loss of a quorum")
    start_others = "at 2; systemctl start; at 3; systemctl start"
    type_in(rig, FIRST_HAS_KEY, "lose 2 3; at 1", look, recover, start_others, add)


def test_a_recovery_notices_outdated_settings(rig: Rig) -> None:
    recover = """
at 1; systemctl stop
kv-server recover "$machine/data" --id 1 --members 1=127.0.0.1:7301,4=127.0.0.4:7301 --data new > said
grep 'had the members 127.0.0.1:7301, 127.0.0.2:7301, 127.0.0.3:7301, but' said
systemctl start
"""
    type_in(rig, FIRST_HAS_KEY, recover)


def test_the_backups_are_restored(rig: Rig) -> None:
    restore, start = blocks("Restore from the backups")
    is_verified = 'until kv-client status | grep "verified revision $revision,"; do sleep 0.2; done'
    type_in(rig, is_verified, "lose 1 2 3", everywhere(restore), everywhere(start))


def test_a_snapshot_file_is_restored(rig: Rig) -> None:
    [restore] = blocks("Restore a snapshot file")
    set_aside = 'systemctl stop; kv-server set-aside "$machine/data"\n'
    type_in(rig, "kv-client snapshot save backup", everywhere(set_aside), everywhere(restore))
