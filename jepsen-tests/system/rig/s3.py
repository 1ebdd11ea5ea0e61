"""An S3 server on 127.0.0.1."""

from __future__ import annotations

from pathlib import Path

from . import ports, tools
from .process import flags
from .relay import Relay
from .scenario import Rig
from .wait import eventually


class S3:
    """A running `rclone serve s3` behind a `Relay`. It keeps each object as a file below `prefix`."""

    KEY_ID = "test-key-id"
    SECRET_KEY = "test-secret-key"

    def __init__(self, rig: Rig) -> None:
        self._rig = rig
        self._port = rig.port()
        (rig.folder / "s3/bucket").mkdir(parents=True)
        self.prefix = rig.folder / "s3/bucket/some/prefix"

        self.credentials = rig.folder / "credentials"
        self.credentials.touch(0o600)
        self.credentials.write_text(
            f"[default]\naws_access_key_id = {self.KEY_ID}\naws_secret_access_key = {self.SECRET_KEY}\n"
        )

        relay_port = rig.port()
        relay = rig.cleanup.enter_context(Relay(("127.0.0.1", relay_port), ("127.0.0.1", self._port)))
        rig.cleanup.callback(relay.shutdown)
        self.url = f"s3://bucket/some/prefix?endpoint=http://127.0.0.1:{relay_port}"
        self.start()

    def start(self) -> None:
        options = {
            "config": "/dev/null",
            "addr": f"127.0.0.1:{self._port}",
            "auth-key": f"{self.KEY_ID},{self.SECRET_KEY}",
            # rclone 1.73 can deadlock if its cache of folders expires during a request.
            "dir-cache-time": "1h",
        }
        self.process = self._rig.start("s3", tools.rclone(), "serve", "s3", *flags(options), self._rig.folder / "s3")
        eventually("the S3 server accepts connections", lambda: ports.accepts(self._port))

    def stop(self) -> None:
        self.process.stop(code=None)

    def replace(self, file: Path, content: bytes | None) -> None:
        """Changes or removes an object, and restarts the server so that it sees the change."""
        self.stop()
        if content is None:
            file.unlink()
        else:
            file.write_bytes(content)
        self.start()
