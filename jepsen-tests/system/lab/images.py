"""Images for Kubernetes, as archives in the lab's shared folder. All are FROM scratch."""

from __future__ import annotations

import re
import shutil
import tempfile
from pathlib import Path

from rig import TOP

from .machines import Lab

# Never resolves.
REGISTRY = "lab.invalid"
# conda-forge's Go programs need it, although ldd calls them static.
LOADER = Path("/lib64/ld-linux-x86-64.so.2")


def of_programs(lab: Lab, name: str, *programs: Path) -> None:
    """Makes an image with these programs in its PATH. The first one is its entry point."""
    with tempfile.TemporaryDirectory(dir=lab.rig.folder) as folder:
        context = Path(folder)
        for program in programs:
            _copy(program, context / "root/usr/local/bin")
            _copy_libraries(lab, program, context / "root")
        (context / "Dockerfile").write_text(f'FROM scratch\nCOPY root /\nENTRYPOINT ["{programs[0].name}"]\n')
        _build(lab, name, context)


def of_project(lab: Lab, name: str, target: str) -> None:
    """Builds a target of the project's Dockerfile, from the rig's programs in the folders that .ci/static makes."""
    with tempfile.TemporaryDirectory(dir=lab.rig.folder) as folder:
        context = Path(folder)
        for file in ("Dockerfile", ".dockerignore", "LICENSE-MIT"):
            _copy(TOP / file, context)

        built = context / "target/docker"
        for program in (lab.rig.kv_server, lab.rig.kv_client):
            _copy(program, built / "bin")
            _copy_libraries(lab, program, built / "bin")
        for path in ("volumes/data", "volumes/keys", "etcd/usr/local/bin"):
            (built / path).mkdir(parents=True)
        (built / "etcd/usr/local/bin/etcd").symlink_to("/kv-server")
        _build(lab, name, context, f"--target={target}")


def _build(lab: Lab, name: str, context: Path, *options: str) -> None:
    tag = f"{REGISTRY}/{name}"
    lab.rig.run("docker", "build", "--network=none", f"--tag={tag}", *options, context, env={"DOCKER_BUILDKIT": 0})
    lab.rig.cleanup.callback(lab.rig.run, "docker", "image", "rm", tag)
    lab.rig.run("docker", "save", f"--output={lab.share / name}.tar", tag)


def _copy_libraries(lab: Lab, program: Path, root: Path) -> None:
    _copy(LOADER, root / "lib64")
    for library in re.findall(r"=> (/\S+)", lab.rig.run("ldd", program, code=None).stdout):
        _copy(Path(library), root / "lib/x86_64-linux-gnu")


def _copy(file: Path, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    shutil.copy(file, folder)
