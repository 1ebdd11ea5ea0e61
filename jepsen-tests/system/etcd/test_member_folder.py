"""Scripts for etcd delete or replace `member/`. A node never ignores that, and never deletes its data."""

import os
import re
import shutil

import pytest
from rig import Etcd, Rig, tools


@pytest.fixture
def node(rig: Rig) -> Etcd:
    """Our server with the flags of etcd, and one key."""
    node = Etcd(rig)
    node.program = rig.folder / "etcd"
    node.program.symlink_to(rig.kv_server)
    node.program.with_name("etcdctl").symlink_to(tools.etcdctl())
    node.up().ctl("put", "key", "saved")
    return node


def printed_commands(node: Etcd, cause: str) -> list[str]:
    return re.findall(r"^  (.*)$", node.rig.run(*node.command(1), code=1, says=cause).output, re.MULTILINE)


def type_in_shell(rig: Rig, command: str) -> None:
    rig.run("sh", "-c", command, env={"PATH": f"{rig.programs}:{os.environ['PATH']}"})


@pytest.mark.gate
def test_a_deleted_member_folder_sets_the_data_aside(rig: Rig, node: Etcd) -> None:
    # Scripts do not always stop the node first.
    shutil.rmtree(node.data(1) / "member")
    node.stop()
    assert node.up().ctl("get", "key").stdout == ""
    rig.run(rig.kv_server, "inspect", node.data(1) / "set-aside-1", says="revision 2")


def test_a_restored_member_folder_is_taken_over_and_the_former_data_kept(rig: Rig, node: Etcd) -> None:
    node.ctl("snapshot", "save", "backup")
    node.ctl("put", "key", "mistake")
    node.stop()
    rig.run(tools.etcdutl(), "snapshot", "restore", "backup", "--data-dir=restored")
    shutil.rmtree(node.data(1) / "member")
    (rig.folder / "restored/member").rename(node.data(1) / "member")

    node.up().ctl("get", "key").expect(says="saved")
    rig.run(rig.kv_server, "inspect", node.data(1) / "set-aside-1", says="revision 3")


def test_an_earlier_copy_of_the_member_folder_is_no_backup(rig: Rig, node: Etcd) -> None:
    shutil.copytree(node.data(1) / "member", rig.folder / "copy")
    node.ctl("put", "key", "later")
    node.stop()
    shutil.rmtree(node.data(1) / "member")
    (rig.folder / "copy").rename(node.data(1) / "member")

    (keeping,) = printed_commands(node, "another data folder or an earlier time")
    type_in_shell(rig, keeping)
    node.up().ctl("get", "key").expect(says="later")
