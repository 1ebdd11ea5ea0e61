"""Three machines with networks of their own, for members that all listen on the same ports."""

from __future__ import annotations

from rig import Ended, Process, Rig, namespaces
from rig.process import Variables

from .programs import as_etcd

NUMBERS = (1, 2, 3)


class Network:
    """Machine N has the name `mN`, the address 198.18.0.N, and the folder `mN`. Needs the marker `namespaces`."""

    def __init__(self, rig: Rig) -> None:
        assert namespaces.is_inside()
        self.rig = rig
        hosts = rig.folder / "hosts"
        hosts.write_text("127.0.0.1 localhost\n" + "".join(f"198.18.0.{it} m{it} m{it}.etcd.svc\n" for it in NUMBERS))
        rig.run("mount", "--bind", hosts, "/etc/hosts")
        self._ip("link add lan up type bridge")
        for number in NUMBERS:
            (rig.folder / f"m{number}").mkdir()
            self._ip(f"netns add m{number}")
            self._ip(f"link add wire{number} master lan up type veth peer name eth0 netns m{number}")
            self._ip(f"-n m{number} address add 198.18.0.{number}/24 dev eth0")
            self._ip(f"-n m{number} link set eth0 up")
            self._ip(f"-n m{number} link set lo up")

    def start(self, number: int, *flags: str, env: Variables | None = None) -> Process:
        """Starts `etcd FLAGS` on a machine."""
        name = f"m{number}"
        variables = {**as_etcd(self.rig), **(env or {})}
        return self.rig.start(name, *self._enter(number), "etcd", *flags, env=variables, cwd=self.rig.folder / name)

    def run(self, number: int, *command: object, code: int | None = 0) -> Ended:
        return self.rig.run(*self._enter(number), *command, code=code, env=as_etcd(self.rig))

    def _enter(self, number: int) -> list[str]:
        return ["nsenter", f"--net=/run/netns/m{number}"]

    def _ip(self, words: str) -> None:
        self.rig.run("ip", *words.split())
