"""Patroni with two PostgreSQL servers, whose leader lock is in the store."""

import contextlib
import json
import os
import signal
import time
import urllib.request

import psycopg2
import pytest
from rig import eventually, tools

from .postgres import python_as_postgres

HOSTS = ["local all all", "host all all 127.0.0.1/32", "host replication all 127.0.0.1/32"]


class Server:
    """Patroni with its PostgreSQL server. Both end with the namespaces of the scenario."""

    def __init__(self, cluster, name):
        rig = cluster.rig
        self.name, self.folder = name, f"{rig.folder}/{name}"
        self.port, self.api = rig.port(), rig.port()
        os.mkdir(self.folder)
        user = {"username": "tester", "password": "secret"}
        settings = {
            "scope": "test",
            "name": name,
            "restapi": {"listen": f"127.0.0.1:{self.api}", "connect_address": f"127.0.0.1:{self.api}"},
            "etcd3": {"hosts": list(cluster.http.values())},
            "bootstrap": {
                "dcs": {
                    "ttl": 20,
                    "loop_wait": 1,
                    "retry_timeout": 9,
                    "synchronous_mode": True,
                    "postgresql": {"parameters": {"shared_buffers": "16MB", "max_connections": 20}},
                },
                "initdb": [{"encoding": "UTF8"}, {"locale": "C"}, "no-sync"],
            },
            "postgresql": {
                "listen": f"127.0.0.1:{self.port}",
                "connect_address": f"127.0.0.1:{self.port}",
                "bin_dir": str(tools.postgres().parent),
                "data_dir": f"{self.folder}/data",
                "pgpass": f"{self.folder}/pgpass",
                "basebackup": [{"checkpoint": "fast"}],
                "authentication": {"superuser": user, "replication": user},
                "parameters": {"unix_socket_directories": self.folder},
                "pg_hba": [f"{kind} trust" for kind in HOSTS],
            },
        }
        with open(f"{self.folder}/patroni.yml", "w") as file:
            json.dump(settings, file)  # JSON is YAML.
        python = python_as_postgres(rig, rig.folder / name)
        self.process = rig.start(name, *python, "-m", "patroni", "patroni.yml", cwd=rig.folder / name)
        rig.cleanup.callback(self.kill)

    def is_primary(self):
        with contextlib.suppress(OSError):
            return urllib.request.urlopen(f"http://127.0.0.1:{self.api}/primary", timeout=5).status == 200

    def is_synchronous(self):
        with contextlib.suppress(OSError):
            return urllib.request.urlopen(f"http://127.0.0.1:{self.api}/synchronous", timeout=5).status == 200

    def run(self, statement, *values):
        """Runs a statement, and returns its rows."""
        url = f"host=127.0.0.1 port={self.port} user=tester dbname=postgres connect_timeout=5"
        with contextlib.closing(psycopg2.connect(url)) as connection:
            with connection, connection.cursor() as cursor:
                cursor.execute(statement, values)
                return cursor.fetchall() if cursor.description else []

    def kill(self):
        """Ends Patroni and PostgreSQL as `kill -9` does."""
        with contextlib.suppress(OSError, ValueError):
            # PostgreSQL has a session of its own.
            with open(f"{self.folder}/data/postmaster.pid") as file:
                os.kill(int(file.readline()), signal.SIGKILL)
        self.process.kill()


@pytest.mark.namespaces(tools=[tools.postgres])
def test_no_row_is_lost_when_the_primary_and_then_the_leader_of_the_store_die(cluster):
    one = Server(cluster, "one")
    eventually("a primary", one.is_primary)
    one.run("CREATE TABLE rows (number int PRIMARY KEY)")
    two = Server(cluster, "two")
    eventually("a synchronous replica", two.is_synchronous)
    for number in range(50):
        one.run("INSERT INTO rows VALUES (%s)", number)

    began = time.monotonic()
    one.kill()
    eventually("the replica is promoted", lambda: two.run("SELECT pg_is_in_recovery()") == [(False,)])
    print(f"  promoted {time.monotonic() - began:.1f} s after the end of the primary")
    assert two.run("SELECT count(*) FROM rows") == [(50,)]

    cluster.kill(cluster.leader())
    cluster.leader()
    end = time.monotonic() + 22
    number = 50
    while time.monotonic() < end:  # The lock lives for 20 s without its renewal.
        two.run("INSERT INTO rows VALUES (%s)", number)
        number += 1
        assert two.is_primary()
        time.sleep(0.1)
    assert two.run("SELECT count(*) FROM rows") == [(number,)]
