"""The guides to disaster recovery and upgrades, typed at three machines of `init` on loopback addresses."""

import os
import re
import shlex
from pathlib import Path
from textwrap import dedent

import pytest
from rig import TOP, Rig

from .commands import must_succeed

pytestmark = pytest.mark.namespaces

# `at N` changes to machine N. The other functions stand for what the package has there.
# If `previous` names a program, the machines begin with that one.
CLUSTER = r"""
at() { machine=$PWD/kv-cluster/127.0.0.$1; }
chown() { :; }
installed() { cat "$machine/installed" 2> /dev/null || echo "${previous:-$(type -P kv-server)}"; }
kv-server() { "$(installed)" "$@"; }
dpkg() {
  if [[ $3 = old/* ]]; then echo "$previous"; else type -P kv-server; fi > "$machine/installed"
  if [ -e "$machine/pid" ]; then systemctl stop && systemctl start; fi
}
systemctl() {
  if [ "$1" = start ]; then
    "$(installed)" run --config "$machine/kv-server.toml" >> "$machine/log" 2>&1 &
    echo $! > "$machine/pid"
  elif [ -e "$machine/pid" ]; then
    kill "$(cat "$machine/pid")" && wait "$(cat "$machine/pid")" && rm "$machine/pid"
  fi
}
lose() { for number; do at "$number"; systemctl stop; rm -r "$machine/data"; done; }
healthy() { until kv-client status --check; do sleep 0.2; done; }

at 1
kv-server init 127.0.0.1 127.0.0.2 127.0.0.3 --backup-to "$PWD/backups"
export KV_CLIENT_CONFIG=$PWD/kv-cluster/admin/client.toml
for number in 1 2 3; do at $number; systemctl start; done
healthy
revision=$(kv-client put greeting hello | grep -o '[0-9][0-9]*')
"""

FIRST_HAS_KEY = "until kv-client --endpoints 127.0.0.1:7301 get greeting --consistency stale; do sleep 0.2; done"

BY_HAND = 'sed -i /^replace_lost/d "$machine/kv-server.toml"'
CORRUPT = 'systemctl stop; echo junk > "$machine/data/files/identity"'

# All members are back under their names, and have the key.
RESULT = """
healthy
[ "$(kv-client get greeting)" = hello ]
[ "$(kv-client leader move 127.0.0.3)" = 'member 127.0.0.3 leads' ]
for number in 1 2 3; do at $number; systemctl stop; done
echo the end
"""


def blocks(heading: str, guide: str = "disaster-recovery") -> list[str]:
    """Returns the blocks of commands in a section, with the paths and hosts of this cluster."""
    page = (TOP / f"docs/guides/{guide}.md").read_text()
    section = page.split(f"# {heading}\n")[1].split("\n## ")[0]
    section = section.replace("/etc/kv", "$machine").replace("/var/lib/kv-server", "$machine/data")
    section = re.sub(r"\bkv(\d)\b", r"127.0.0.\1", section)
    found = re.findall(r"^ *```sh\n(.*?)^ *```", section, re.MULTILINE | re.DOTALL)
    return [must_succeed(dedent(block)) for block in found]


def everywhere(block: str) -> str:
    return f"for number in 1 2 3; do at $number\n{block}done"


def type_in(rig: Rig, *steps: str, setup: str = "") -> None:
    env = {"PATH": f"{rig.programs}:{os.environ['PATH']}"}
    rig.run("bash", "-exc", "\n".join([setup, CLUSTER, *steps, RESULT]), env=env, says="the end", seconds=300)


@pytest.mark.gate
def test_a_node_with_lost_or_corrupt_data_is_rebuilt(rig: Rig) -> None:
    lost, corrupt = blocks("Rebuild a node")
    type_in(rig, "lose 3", BY_HAND, lost, "healthy", CORRUPT, corrupt)


@pytest.mark.gate
def test_the_settings_of_init_do_that_without_a_command(rig: Rig) -> None:
    type_in(rig, "lose 3", "systemctl start", "healthy", CORRUPT, "systemctl start")


@pytest.mark.gate
def test_one_survivor_becomes_a_new_cluster(rig: Rig) -> None:
    look, recover, add = blocks("After the loss of a quorum")
    start_others = "at 2; systemctl start; at 3; systemctl start"
    type_in(rig, FIRST_HAS_KEY, "lose 2 3; at 1", look, recover, start_others, add)


@pytest.mark.gate
def test_a_recovery_notices_outdated_settings(rig: Rig) -> None:
    recover = """
at 1; systemctl stop
kv-server recover "$machine/data" --id 1 --members 1=127.0.0.1:7301,4=127.0.0.4:7301 --data new > said
grep 'had the members 127.0.0.1:7301, 127.0.0.2:7301, 127.0.0.3:7301, but' said
systemctl start
"""
    type_in(rig, FIRST_HAS_KEY, recover)


@pytest.mark.gate
def test_the_backups_are_restored(rig: Rig) -> None:
    restore, start = blocks("Restore from the backups")
    is_verified = 'until kv-client status | grep "verified revision $revision,"; do sleep 0.2; done'
    warns_of_hold = """
KV_FORMAT_LEVEL_MAX=10 kv-server restore --config "$machine/kv-server.toml" --data trial --until latest > said
grep 'warning: format_level_max = 10 does not apply' said
"""
    type_in(rig, is_verified, "lose 1 2 3", warns_of_hold, everywhere(restore), everywhere(start))


@pytest.mark.gate
def test_a_snapshot_file_is_restored(rig: Rig) -> None:
    [restore] = blocks("Restore a snapshot file")
    set_aside = 'systemctl stop; kv-server set-aside "$machine/data"\n'
    type_in(rig, "kv-client snapshot save backup", everywhere(set_aside), everywhere(restore))


@pytest.mark.gate
def test_a_failed_restore_starts_no_node(rig: Rig) -> None:
    [restore] = blocks("Restore a snapshot file")
    lost, _ = blocks("Rebuild a node")
    type_in(rig, "lose 3", BY_HAND, f"if {restore}then exit 1; fi", '[ ! -e "$machine/pid" ]', lost)


# Without a target, only the files beside the settings show the earlier cluster.
WITHOUT_BACKUPS = 'sed -i /^backup_to/d "$machine/kv-server.toml"\n'
UNMOUNT = 'systemctl stop; mv "$machine/data" "$machine/volume"; : > "$machine/log"\n'
MOUNT = 'systemctl stop; rm -r "$machine/data"; mv "$machine/volume" "$machine/data"\n'
START = "systemctl start\n"
WAITS = """
until grep 'was a member of cluster' "$machine/log"; do sleep 0.2; done
if kv-client put accident yes --timeout 1s; then exit 1; fi
"""


@pytest.mark.gate
def test_nodes_without_volumes_wait_for_them_or_for_one_order(rig: Rig) -> None:
    [start_over] = blocks("Start over")
    accident = [everywhere(UNMOUNT), everywhere(START), WAITS]
    is_new = "kv-client cas greeting --absent hello"
    again = [*accident, everywhere(MOUNT), everywhere(START)]
    type_in(rig, everywhere(WITHOUT_BACKUPS), *accident, start_over, is_new, "rm -r kv-cluster/*/volume", *again)


def upgrade_then(rig: Rig, released: Path, *steps: str) -> None:
    """Upgrades a cluster of the previous release with its level held. The steps must lead back to that release."""
    [upgrade] = blocks("Upgrade", "upgrade")
    trial = ["kv-client snapshot save backup", everywhere(upgrade), "kv-client put trial yes"]
    is_back = everywhere('[ "/proc/$(cat "$machine/pid")/exe" -ef "$previous" ]\n')
    type_in(rig, *trial, *steps, "healthy", is_back, setup=f"previous={shlex.quote(str(released / 'kv-server'))}")


@pytest.mark.release
def test_a_rollback_before_the_switch_keeps_all_writes(rig: Rig, released: Path) -> None:
    downgrade, _, _ = blocks("Roll back", "upgrade")
    upgrade_then(rig, released, everywhere(downgrade), '[ "$(kv-client get trial)" = yes ]')


@pytest.mark.release
def test_a_rollback_after_the_switch_serves_the_snapshot(rig: Rig, released: Path) -> None:
    _, set_aside, restore = blocks("Roll back", "upgrade")
    switch = 'sed -i /^format_level_max/d "$machine/kv-server.toml"; systemctl stop; systemctl start; healthy\n'
    is_announced = 'until grep "switched from format level 10 to 11" "$machine/log"; do sleep 0.2; done\n'
    steps = map(everywhere, [switch, is_announced, set_aside, restore])
    upgrade_then(rig, released, *steps, "healthy", "kv-client cas trial --absent again")
