"""The rig's options, fixtures and markers for pytest."""

from __future__ import annotations

import os
import random
import re
import shutil
import signal
import sys
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from . import environment, namespaces, tools
from .cluster import Cluster
from .errors import Missing, NotInRepository
from .process import flags
from .scenario import Rig, Settings
from .wait import scaled

# Time limit of a scenario in seconds, unless it has the marker `timeout`.
TIMEOUT = 600
# Exit code of the pytest in namespaces if its scenario was skipped.
SKIPPED = 77
FOLDERS = {
    "programs": "folder of kv-server and kv-client (default: target/debug)",
    "released": "folder with a folder of programs that is named after the latest release's commit (default: build them from git)",
    "judges": "folder of the judges of the gRPC API",
    "patroni": "checkout of Patroni, for etcd/patroni_features.py",
    "logs": "folder that gets the whole logs and the pictures of each scenario",
}

_RIG = pytest.StashKey[Rig]()
_HAS_SKIPPED = pytest.StashKey[bool]()

pytest.register_assert_rewrite("backups", "chart", "moves")


def pytest_addoption(parser: pytest.Parser) -> None:
    def path(text: str) -> Path:
        return Path(os.environ.get("RIG_CALLER", "."), text).resolve()

    group = parser.getgroup("rig")
    for name, text in FOLDERS.items():
        group.addoption(f"--{name}", type=path, metavar="DIR", help=text)
    group.addoption("--jepsen-tests", type=path, metavar="PROGRAM", help="default: the one in --programs")
    group.addoption("--seed", type=int, default=1, metavar="N", help="seed of all random choices (default: 1)")
    group.addoption("--rounds", type=int, default=6, metavar="N", help="length of comparisons with etcd (default: 6)")


def pytest_configure(config: pytest.Config) -> None:
    server = _settings(config).programs / "kv-server"
    if not (server.exists() or config.option.collectonly or config.option.help):
        raise pytest.UsageError(f"{server} is missing: run `cargo build`, or pass --programs")

    # SIGTERM cleans up as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


def pytest_report_header(config: pytest.Config) -> str:
    return f"programs: {_settings(config).programs}, seed: {config.option.seed}"


@pytest.fixture(autouse=True)
def rig(request: pytest.FixtureRequest) -> Iterator[Rig]:
    """The folder, ports and processes of this scenario."""
    with Rig(_settings(request.config), environment.memory_folder()) as made:
        request.node.stash[_RIG] = made
        random.seed(made.seed)
        yield made

        if logs := request.config.option.logs:
            kept = logs / re.sub(r"\W+", "-", request.node.nodeid)
            kept.mkdir(parents=True, exist_ok=True)
            for file in [*made.logs(), *made.folder.glob("*.png")]:
                shutil.copy(file, kept)


@pytest.fixture
def cluster(rig: Rig) -> Cluster:
    """Three nodes that are ready."""
    return Cluster(rig).up()


@pytest.fixture
def released(request: pytest.FixtureRequest) -> Path:
    """The folder with the programs of the latest release. The scenario needs the marker `release`."""
    return _released(request.config)


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    for item in items:
        marker = item.get_closest_marker("timeout")
        seconds = marker.args[0] if marker else TIMEOUT
        if item.get_closest_marker("release") and not item.config.option.released:
            seconds += tools.RELEASE_BUILD_SECONDS
        if _needs_namespaces(item):
            # The pytest inside sets up the fixtures. It must time out first, because it has the logs.
            item.fixturenames = ["rig"]
            seconds += TIMEOUT
        item.add_marker(pytest.mark.timeout(scaled(seconds)), append=False)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    if not _needs_namespaces(pyfuncitem):
        return None

    # Nothing can be downloaded inside.
    for marker in pyfuncitem.iter_markers("namespaces"):
        for install in marker.kwargs.get("tools", []):
            install()
    if pyfuncitem.get_closest_marker("release"):
        _released(pyfuncitem.config)

    config = pyfuncitem.config
    options = flags({name: config.getoption(f"--{name}") for name in [*FOLDERS, "jepsen-tests", "seed"]})
    command = [sys.executable, "-m", "pytest", "-qs", "-p", "no:cacheprovider", *options, pyfuncitem.nodeid]
    code = namespaces.run_inside(pyfuncitem.stash[_RIG], command, config.rootpath)
    if code == SKIPPED:
        # The pytest inside has already applied the rule for CI=true.
        raise NotInRepository("skipped in its namespaces; -s shows why")
    if code != 0:
        pytest.fail(f"failed in its namespaces with exit code {code}; see its output", pytrace=False)
    return True


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    error = call.excinfo.value if call.excinfo else None
    if isinstance(error, Missing):
        report.outcome = "skipped"
        report.longrepr = (str(item.path), (item.location[1] or 0) + 1, f"{item.name}: {error}")
    if not isinstance(error, NotInRepository):
        _refuse_skip_in_ci(report)

    if report.skipped:
        item.config.stash[_HAS_SKIPPED] = True
    if report.failed and _RIG in item.stash:
        report.sections.extend(item.stash[_RIG].log_tails())
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    _refuse_skip_in_ci(report)
    return report


def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    if namespaces.is_inside() and exitstatus == 0 and _HAS_SKIPPED in session.config.stash:
        session.exitstatus = SKIPPED


def _refuse_skip_in_ci(report: pytest.TestReport | pytest.CollectReport) -> None:
    if report.skipped and os.environ.get("CI") == "true":
        report.outcome = "failed"
        report.longrepr = f"CI=true does not allow this skip: {report.longrepr}"


def _needs_namespaces(item: pytest.Item) -> bool:
    return item.get_closest_marker("namespaces") is not None and not namespaces.is_inside()


def _released(config: pytest.Config) -> Path:
    folder: Path | None = config.option.released
    return folder / tools.RELEASE if folder else tools.release()


def _settings(config: pytest.Config) -> Settings:
    given = config.option
    programs = given.programs or environment.TOP / "target/debug"
    return Settings(programs, given.seed, given.jepsen_tests, given.judges)
