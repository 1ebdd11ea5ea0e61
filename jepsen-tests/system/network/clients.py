"""Clients that keep running while the network changes."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

from rig import TOP, Rig, eventually
from rig.process import Variables

_APPLICATION = Path(__file__).with_name("application.py")


def application(rounds: int) -> list[object]:
    """Returns the command of application.py, with the client of this checkout."""
    return ["env", f"PYTHONPATH={TOP / 'kv-client/python'}", sys.executable, _APPLICATION, rounds]


class RunningClients:
    """`kv-client watch` and a Python client, which both follow the key `greeting`. `enter` precedes their commands."""

    def __init__(self, rig: Rig, variables: Variables, enter: Sequence[object] = ()) -> None:
        # Without a revision, the watch could miss a write while it starts. A new cluster may have writes from before its
        # history begins, but no lease.
        mark = [rig.kv_client, "put", "mark", "", "--ttl=1h", "--output=json"]
        revision = eventually("a history", lambda: rig.run(*enter, *mark, env=variables)).json()["rev"]
        watch = [rig.kv_client, "watch", "greeting", f"--after={revision}"]
        self.watch = rig.start("watch", *enter, *watch, env=variables)
        self.python = rig.start("python", *enter, *application(100_000), env=variables)

    def wait_for(self, greeting: str, seconds: float = 90) -> None:
        """Waits until both have printed a value."""

        def have_printed() -> bool:
            clients = (self.watch, self.python)
            for client in clients:
                client.check()
            if waiting := [client.name for client in clients if greeting not in client.output()]:
                raise LookupError(f"missing in the output of {' and '.join(waiting)}")
            return True

        eventually(f"both clients print {greeting!r}", have_printed, seconds, ignore=(LookupError,))
