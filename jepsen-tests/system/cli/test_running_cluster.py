"""`jepsen-tests run --endpoints`, against a cluster that has other users."""

import signal

import pytest
from rig import Cluster, Rig, eventually

FAULTS = {"enable-faults": "true"}


def command(rig: Rig, endpoints: str, *options: object) -> list[object]:
    program = rig.jepsen_tests()
    return [program, "run", "--endpoints", endpoints, f"--seed={rig.seed}", "--out", rig.folder / "run", *options]


def assert_untouched(cluster: Cluster) -> None:
    assert len(cluster.kv("export", "--timeout=60s").stdout.splitlines()) == 1
    cluster.kv("get", "own", says="value")
    cluster.kv("fault", "show", says="no faults")


@pytest.mark.gate
def test_a_run_with_a_key_and_one_endpoint_leaves_nothing_behind(rig: Rig) -> None:
    key = rig.folder / "key"
    rig.run(rig.kv_server, "keygen", "--out", key)
    cluster = Cluster(rig, options=FAULTS, key_file=key).up()
    cluster.kv("put", "own", "value")
    cluster.kv("put", "jepsen-tests/run-1000000000-0badc0de/of-a-killed-run", "x")

    options = ["--key-file", key, "--time=6s", "--faults=partition,loss"]
    rig.run(*command(rig, cluster.addresses[2], *options), says="PASSED", seconds=300)

    assert (rig.folder / "run/report.html").is_file()
    assert_untouched(cluster)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP])
def test_an_interrupted_run_removes_its_keys_and_faults(rig: Rig, number: int) -> None:
    cluster = Cluster(rig, options=FAULTS).up()
    cluster.kv("put", "own", "value")
    run = rig.start("run", *command(rig, cluster.endpoints, "--time=10m"))
    eventually("a fault", lambda: cluster.kv("fault", "show", says="cut"))

    run.signal(number)
    # Docker and `timeout` pass one signal on in several ways.
    run.signal(signal.SIGTERM)
    run.wait(128 + number)
    assert_untouched(cluster)


def test_the_faults_of_a_killed_run_end_by_themselves(rig: Rig) -> None:
    cluster = Cluster(rig, options=FAULTS).up()
    run = rig.start("run", *command(rig, cluster.endpoints, "--time=10m"))
    eventually("a fault", lambda: cluster.kv("fault", "show", says="cut"))
    run.kill()
    eventually("its end", lambda: cluster.kv("fault", "show", says="no faults"))


@pytest.mark.gate
def test_refusals_say_what_to_do(rig: Rig) -> None:
    cluster = Cluster(rig).up()
    rig.run(*command(rig, cluster.endpoints), code=10, says="--env-file faults.env")
    rig.run(*command(rig, cluster.endpoints, "--faults=kill"), code=2, says="only partition, isolate")
    rig.run(*command(rig, cluster.endpoints, "--workload=users"), code=2, says="needs --cluster processes")
    assert not (rig.folder / "run").exists()


def test_the_faults_of_somebody_else_are_left_alone(rig: Rig) -> None:
    cluster = Cluster(rig, options=FAULTS).up()
    cluster.kv("fault", "delay", "1ms")
    rig.run(*command(rig, cluster.endpoints), code=10, says="has faults already")
    cluster.kv("fault", "show", says="1 ms delay")
