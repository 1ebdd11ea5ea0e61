"""The settings file, and the order of argument, environment and file."""

from __future__ import annotations

import os
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from kv_client import Client, Unavailable, settings, settings_file
from kv_client.timeouts import parse_timeout

from .cluster import PROGRAMS, Cluster, free_ports


class Files(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        home = {"HOME": str(self.folder / "home"), "XDG_CONFIG_HOME": "", "KV_CLIENT_CONFIG": ""}
        for patch in (
            mock.patch.dict(os.environ, home),
            mock.patch.object(settings_file, "SYSTEM_FILE", self.folder / "etc/client.toml"),
        ):
            patch.start()
            self.addCleanup(patch.stop)

    def write(self, name: str, text: str) -> Path:
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(text.encode())
        path.chmod(0o600)
        return path

    def key(self, name: str, digit: str) -> Path:
        return self.write(name, f"rpc-core shared key 1\n{digit * 64}\n")

    def chosen(
        self,
        endpoints: str | None = None,
        key_file: Path | None = None,
        timeout: float | None = None,
        config: Path | None = None,
    ) -> tuple[str, str | None, float]:
        """Returns the first endpoint, the first digit of the key, and the timeout."""
        found = settings.choose(endpoints, key_file, timeout, config)
        return found.endpoints[0].text, found.key and found.key.keys.newest.hex()[0], found.timeout

    def test_a_client_needs_no_arguments(self) -> None:
        key = self.folder / "home/.config/kv/cluster.key"
        key.parent.mkdir(parents=True)
        subprocess.run([f"{PROGRAMS}/kv-server", "keygen", "--out", key], check=True, capture_output=True)
        cluster = Cluster(1, "--key-file", str(key))
        self.addCleanup(cluster.close)
        text = f'endpoints = ["{cluster.endpoints}"]\nkey_file = "cluster.key"\ntimeout = "20s"\noutput = "json"\n'
        self.write("home/.config/kv/client.toml", text)
        with Client() as kv:
            kv.put("greeting", "hello")
            self.assertEqual(kv.get("greeting").value, b"hello")

    def test_only_the_first_file_counts(self) -> None:
        self.assertEqual(self.chosen(), ("127.0.0.1:7301", None, 5))
        self.write("etc/client.toml", 'endpoints = "127.0.0.1:1"\ntimeout = "1m"')
        self.assertEqual(self.chosen(), ("127.0.0.1:1", None, 60))
        self.write("home/.config/kv/client.toml", 'endpoints = "127.0.0.1:2"')
        self.assertEqual(self.chosen(), ("127.0.0.1:2", None, 5))
        self.write("xdg/kv/client.toml", 'endpoints = "127.0.0.1:3"')
        os.environ["XDG_CONFIG_HOME"] = str(self.folder / "xdg")
        self.assertEqual(self.chosen()[0], "127.0.0.1:3")
        os.environ["KV_CLIENT_CONFIG"] = str(self.write("variable.toml", 'endpoints = "127.0.0.1:4"'))
        self.assertEqual(self.chosen()[0], "127.0.0.1:4")
        self.assertEqual(self.chosen(config=self.write("named.toml", 'endpoints = "127.0.0.1:5"'))[0], "127.0.0.1:5")
        os.environ["KV_CLIENT_CONFIG"] = "/dev/null"
        self.assertEqual(self.chosen()[0], "127.0.0.1:7301")

    def test_an_argument_wins_over_the_environment_and_that_over_the_file(self) -> None:
        self.key("home/file.key", "1")
        text = 'endpoints = "127.0.0.1:1"\nkey_file = "~/file.key"\ntimeout = "1s"'
        os.environ["KV_CLIENT_CONFIG"] = str(self.write("named.toml", text))
        self.assertEqual(self.chosen(), ("127.0.0.1:1", "1", 1))
        os.environ.update(KV_ENDPOINTS="127.0.0.1:2", KV_TIMEOUT="2")
        self.assertEqual(self.chosen(), ("127.0.0.1:2", "1", 2))
        os.environ["KV_KEY_FILE"] = str(self.key("variable.key", "2"))
        self.assertEqual(self.chosen(), ("127.0.0.1:2", "2", 2))
        self.assertEqual(self.chosen("127.0.0.1:3", self.key("named.key", "3"), 3), ("127.0.0.1:3", "3", 3))

    def test_the_key_of_a_file_that_was_found_is_only_for_its_nodes(self) -> None:
        self.key("etc/cluster.key", "1")
        self.write("etc/client.toml", 'endpoints = ["127.0.0.1:1", "LocalHost:2"]\nkey_file = "cluster.key"')
        self.assertEqual(self.chosen("localhost:2")[1], "1")
        self.assertIsNone(self.chosen("localhost:2,127.0.0.1:3")[1])

    def test_silent_nodes_are_reported_with_the_file(self) -> None:
        listed, other = (f"127.0.0.1:{port}" for port in free_ports(2))
        self.write("etc/client.toml", f'endpoints = "{listed}"')
        for endpoints, said in (None, "settings from .*client.toml"), (other, "client.toml is not used"):
            with Client(endpoints, timeout=0.1) as kv:
                self.assertRaisesRegex(Unavailable, said, kv.get, "key")

    def test_a_mistake_names_the_file_and_the_setting(self) -> None:
        table = [
            ('endpoint = "127.0.0.1:1"', "`endpoint` is not a setting, which are endpoints, key_file"),
            ("\ntimeout = 5", "`timeout`: it must be a string in quotes"),
            ('timeout = "5 minutes"', "`timeout`: timeout must be a number and ms"),
            ('timeout = "0s"', "`timeout`: timeout must be more than 0"),
            ("endpoints = []", "`endpoints`: endpoints is empty"),
            ('endpoints = ["a:1" "b:1"]', "line 1 is not valid TOML"),
            ("endpoints = [7301]", "`endpoints`: it must be a string in quotes"),
            ("endpoints = " + "[" * 100_000, "its lists or tables are nested too deep"),
            ('key_file = ["a"]', "`key_file`: it must be a string"),
            (r'key_file = "C:\keys"', "line 1 is not valid TOML"),
            ('output = "xml"', '`output`: it must be "simple" or "json"'),
            ("[client]", "`client` is not a setting"),
            ('timeout = "1s"\ntimeout = "2s"', "line 2 is not valid TOML"),
        ]
        for text, said in table:
            path = self.write("etc/client.toml", text)
            with self.subTest(text), self.assertRaises(ValueError) as raised:
                Client()
            self.assertIn(f"settings file {path}: {said}", str(raised.exception))
        self.write("etc/client.toml", 'key_file = "missing.key"')
        self.assertRaisesRegex(FileNotFoundError, "`key_file` in .*client.toml.*missing.key", Client)
        os.environ["KV_CLIENT_CONFIG"] = str(self.folder / "missing.toml")
        self.assertRaisesRegex(FileNotFoundError, "KV_CLIENT_CONFIG.*missing.toml", Client)

    def test_a_file_may_come_from_an_editor_on_windows(self) -> None:
        for codec in "utf-8", "utf-16-le", "utf-16-be":
            text = '\ufeff# nodes\r\nendpoints = [\r\n  "127.0.0.1:1",\r\n]\r\nkey_file = "key"\r\n'
            self.write("etc/client.toml", "").write_bytes(text.encode(codec))
            self.write("etc/key", "").write_bytes(f"\ufeffrpc-core shared key 1\r\n{'7' * 64}\r\n".encode(codec))
            self.assertEqual(self.chosen()[:2], ("127.0.0.1:1", "7"), codec)

    def test_no_error_repeats_a_secret(self) -> None:
        secret = "7a" * 32
        files = [f"{secret}==", f"password = {secret}", f'timeout = "{secret}"', f'endpoints = "me:{secret}@a:1"']
        variables = [
            {"KV_ENDPOINTS": f"https://me:{secret}@a:1"},
            {"KV_ENDPOINTS": f"{secret}@a:1"},
            {"KV_TIMEOUT": secret},
            {"KV_KEY_FILE": f"rpc-core shared key 1\n{secret}"},
        ]
        for text, environment in [(text, {}) for text in files] + [("", it) for it in variables]:
            self.write("etc/client.toml", text)
            with self.subTest(text or environment), mock.patch.dict(os.environ, environment):
                with self.assertRaises(ValueError) as raised:
                    Client()
                self.assertNotIn(secret, repr(raised.exception))


class Texts(unittest.TestCase):
    def test_durations_are_those_of_the_command(self) -> None:
        table = {"500ms": 0.5, "1.5s": 1.5, "30": 30, "1m 5ms": 60.005, "1h30m": 5400, "1d": 86_400}
        for text, seconds in table.items():
            self.assertEqual(parse_timeout(text), seconds)
        for text in ("", "s", "-1s", "1m30", "1s1m", "inf", "2d"):
            with self.subTest(text):
                self.assertRaises(ValueError, parse_timeout, text)
