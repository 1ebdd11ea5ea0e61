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
def test_after_a_deleted_member_folder_the_operator_chooses(rig: Rig, node: Etcd) -> None:
    # Scripts do not always stop the node first.
    shutil.rmtree(node.data(1) / "member")
    node.stop()
    emptying, keeping = printed_commands(node, "member/ was deleted")
    type_in_shell(rig, keeping)
    node.up().ctl("get", "key").expect(says="saved")

    node.stop()
    shutil.rmtree(node.data(1) / "member")
    type_in_shell(rig, emptying)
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


def test_a_restore_that_an_earlier_version_has_ignored_is_not_served(rig: Rig, node: Etcd) -> None:
    node.ctl("snapshot", "save", "backup")
    node.ctl("put", "key", "later")
    node.stop()
    rig.run(tools.etcdutl(), "snapshot", "restore", "backup", "--data-dir=restored")
    shutil.rmtree(node.data(1) / "member")
    (rig.folder / "restored/member").rename(node.data(1) / "member")
    # Those versions kept no such record.
    (node.data(1) / "MEMBER-MARK").unlink()

    keeping, _ = printed_commands(node, "the node's own data has the newest writes")
    type_in_shell(rig, keeping)
    node.up().ctl("get", "key").expect(says="later")


def test_etcd_refuses_a_folder_that_began_here(rig: Rig, node: Etcd) -> None:
    node.stop()
    rig.run(rig.kv_server, "hand-back", node.data(1), code=1, says="etcd would start empty")
    shutil.rmtree(node.data(1) / "member")
    assert rig.run(tools.etcd(), *node.command(1)[1:], code=None, says="proxy").code != 0


@pytest.mark.parametrize("record", ["due", "recovered"])
def test_a_failed_forced_start_of_level_8_is_undone(rig: Rig, node: Etcd, record: str) -> None:
    before = node.ctl("get", "key", "--write-out=json").json()["header"]
    node.stop()
    data = node.data(1)
    rig.run(rig.kv_server, "set-aside", data)
    if record == "recovered":
        rig.run(rig.kv_server, "recover", data / "set-aside-1", "--id=1", f"--members=1={node.addresses[1]}", "--data", data)
    (data / "FORCE-NEW-CLUSTER").write_text(f"{record}\n")

    after = node.up().ctl("get", "key", "--write-out=json").json()["header"]
    assert (after["cluster_id"], after["revision"]) == (before["cluster_id"], before["revision"])


def test_an_earlier_copy_of_the_member_folder_is_no_backup(rig: Rig, node: Etcd) -> None:
    shutil.copytree(node.data(1) / "member", rig.folder / "copy")
    node.ctl("put", "key", "later")
    node.stop()
    shutil.rmtree(node.data(1) / "member")
    (rig.folder / "copy").rename(node.data(1) / "member")

    (keeping,) = printed_commands(node, "another data directory or an earlier time")
    type_in_shell(rig, keeping)
    node.up().ctl("get", "key").expect(says="later")


def restore_beside_a_saved_member(rig: Rig, node: Etcd, saved: str) -> None:
    node.stop()
    rig.run(tools.etcdutl(), "snapshot", "restore", "backup", "--data-dir=restored")
    (node.data(1) / "member").rename(rig.folder / saved)
    (rig.folder / "restored/member").rename(node.data(1) / "member")
    node.up().ctl("get", "key").expect(says="saved")


def test_a_defragmented_restore_is_not_imported_again(rig: Rig, node: Etcd) -> None:
    node.ctl("snapshot", "save", "backup")
    restore_beside_a_saved_member(rig, node, "member.bak")
    node.ctl("put", "key", "later")
    node.stop()
    rig.run(tools.etcdutl(), "defrag", "--data-dir", node.data(1))
    node.up().ctl("get", "key").expect(says="later")


@pytest.mark.parametrize("restores", [1, 2])
def test_a_member_folder_that_is_put_back_leads_to_its_data(rig: Rig, node: Etcd, restores: int) -> None:
    node.ctl("snapshot", "save", "backup")
    for number in range(1, restores + 1):
        node.ctl("put", "key", f"before restore {number}")
        restore_beside_a_saved_member(rig, node, f"member.{number}")
    node.stop()
    shutil.rmtree(node.data(1) / "member")
    (rig.folder / f"member.{restores}").rename(node.data(1) / "member")

    _, going_back = printed_commands(node, f"stands for the data that is now in set-aside-{restores}")
    type_in_shell(rig, going_back.replace("--id N --members LIST", f"--id 1 --members 1={node.addresses[1]}"))
    node.up().ctl("get", "key").expect(says=f"before restore {restores}")


def test_a_failed_restore_starts_no_empty_cluster_and_an_empty_one_is_not_newer(rig: Rig, node: Etcd) -> None:
    node.stop()
    data = node.data(1)
    place = ["--id=1", f"--members=1={node.addresses[1]}", "--data", data]
    rig.run(rig.kv_server, "set-aside", data)
    assert rig.run(rig.kv_server, "restore", "no-such-file", *place, code=None).code != 0
    node.start(1)
    node.processes[1].wait_for_output("expects the data of a restore")
    node.stop()

    rig.run(rig.kv_server, "set-aside", data)
    assert node.up().ctl("get", "key").stdout == ""
    node.stop()
    rig.run(rig.kv_server, "set-aside", data)
    rig.run(rig.kv_server, "recover", data / "set-aside-1", *place)
    node.up().ctl("get", "key").expect(says="saved")
