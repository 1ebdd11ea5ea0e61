"""Runs Python as the user of PostgreSQL, which refuses to run as root."""

from __future__ import annotations

import os
from pathlib import Path

from rig import Rig, namespaces, tools


def python_as_postgres(rig: Rig, home: Path) -> list[object]:
    """Gives `home` to that user, and returns the command line of its Python. `home/bin` comes first in PATH."""
    assert namespaces.is_inside()
    rig.folder.chmod(0o711)
    rig.run("chown", "-R", "postgres", home)

    # The user may lack the right to enter the repository.
    venv = Path("/run/venv")
    if not venv.exists():
        venv.mkdir()
        rig.run("mount", "--bind", tools.python().parents[1], venv)

    path = f"{home}/bin:{venv}/bin:{tools.postgres().parent}:{os.environ['PATH']}"
    variables = [f"PATH={path}", f"HOME={home}", f"TMPDIR={home}", f"PYTHONPYCACHEPREFIX={home}/pycache"]
    return ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "env", *variables, venv / "bin/python"]
