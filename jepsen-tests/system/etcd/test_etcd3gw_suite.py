"""The test suite that etcd3gw, a client of etcd, brings along, against three nodes."""

import os
import subprocess
import sys
import unittest

from cluster import Cluster, main


class Suite(unittest.TestCase):
    def test_etcd3gw(self):
        cluster = Cluster()
        self.addCleanup(cluster.close)
        port = str(cluster.http[1])
        server = {"TOOZ_TEST_ETCD_PORT": port, "TOOZ_TEST_HTTP_URL": f"http://127.0.0.1:{port}"}
        command = [sys.executable, "-m", "unittest", "etcd3gw.tests.test_etcd3gw"]
        run = subprocess.run(command, env={**os.environ, **server}, capture_output=True, text=True)
        output = run.stdout + run.stderr
        self.assertEqual(run.returncode, 0, output)
        # The suite skips its tests if it finds no server.
        self.assertNotIn("skipped=", output)


if __name__ == "__main__":
    main()
