"""Patroni's own acceptance scenarios, with a node where they start etcd.

They need a checkout of github.com/patroni/patroni, so pytest runs this file only if it is named:

    run etcd/patroni_features.py --patroni CHECKOUT [-k FEATURE]
"""

from __future__ import annotations

import shutil

import pytest
from rig import Rig, tools

from .postgres import python_as_postgres


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    checkout = metafunc.config.option.patroni
    assert checkout, "pass --patroni with a checkout of Patroni"
    features = {file.stem for file in checkout.glob("features/*.feature")}
    metafunc.parametrize("feature", sorted(features - {"citus", "watchdog"}))


@pytest.mark.timeout(1800)
@pytest.mark.namespaces(tools=[tools.postgres])
def test_feature(rig: Rig, feature: str, pytestconfig: pytest.Config) -> None:
    home = rig.folder / "patroni"
    shutil.copytree(pytestconfig.option.patroni, home, ignore=shutil.ignore_patterns(".git"))
    (home / "bin").mkdir(exist_ok=True)
    shutil.copy(rig.kv_server, home / "bin/etcd")

    behave = [*python_as_postgres(rig, home), "-m", "behave", "--no-capture", f"features/{feature}.feature"]
    # GITHUB_ACTIONS makes the time limits of the scenarios five times as long.
    variables = {"DCS": "etcd3", "GITHUB_ACTIONS": "true"}
    try:
        rig.start("behave", *behave, env=variables, cwd=home).wait(seconds=1800)
    finally:
        for log in home.glob("features/output/**/*.log"):
            shutil.copy(log, rig.folder)
