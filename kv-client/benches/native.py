#!/usr/bin/env python3
"""Measures puts and gets of `kv-client bench` on three nodes, with more and more callers that share one connection.

Prints the medians of several rounds in Markdown. With `--baseline`, the two versions take turns, each with its own
client, and the exit code is 1 if a rate is more than 5 % below the baseline's.
"""

from __future__ import annotations

import argparse
import sys
from dataclasses import dataclass
from pathlib import Path
from statistics import median

TOP = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(TOP / "jepsen-tests/system"))
from rig import Cluster, Failure, Rig, Settings

REQUESTS = ("put", "get")
RATIO_MIN = 0.95


@dataclass(frozen=True)
class Load:
    request: str
    callers: int


@dataclass(frozen=True)
class Result:
    rate: float
    p50_ms: float
    p99_ms: float


Round = dict[Load, Result]


def measure(programs: Path, loads: list[Load], value_size: str) -> Round:
    results = {}
    with Rig(Settings(programs.resolve())) as rig:
        cluster = Cluster(rig, options={"http": None}).up()
        for load in loads:
            options = [f"--{load.request}s", f"--clients={load.callers}", f"--value-size={value_size}"]
            report = cluster.kv("bench", "--seconds=2", "--output=json", *options).json()
            latency = report[f"{load.request}_latency_us"]
            results[load] = Result(report["ops_per_s"], latency["p50"] / 1000, latency["p99"] / 1000)
    return results


def median_of(results: list[Result]) -> Result:
    return Result(
        median(it.rate for it in results), median(it.p50_ms for it in results), median(it.p99_ms for it in results)
    )


def plot(results: Round, file: Path) -> None:
    # Only this option needs the package.
    from matplotlib import pyplot  # type: ignore[import-not-found]

    figure, panels = pyplot.subplots(1, len(REQUESTS), figsize=(9, 3.5), layout="constrained")
    for request, panel in zip(REQUESTS, panels):
        points = {load.callers: result for load, result in results.items() if load.request == request}
        rates = [it.rate / 1000 for it in points.values()]
        panel.plot(rates, [it.p99_ms for it in points.values()], "o--", label="p99")
        panel.plot(rates, [it.p50_ms for it in points.values()], "o-", label="p50, with the number of callers")
        for rate, (callers, result) in zip(rates, points.items()):
            panel.annotate(str(callers), (rate, result.p50_ms), xytext=(2, -12), textcoords="offset points", size=8)
        panel.margins(0.1)
        panel.set(xlabel=f"thousand {request}s per second", ylabel="latency, ms", yscale="log")
        panel.set_xlim(left=0)
        panel.yaxis.set_major_locator(pyplot.LogLocator(subs=(1, 2, 5)))
        panel.yaxis.set_major_formatter("{x:g}")
        panel.grid(alpha=0.3)
    panels[0].legend()
    figure.savefig(file)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, default=TOP / "target/release", metavar="DIR")
    parser.add_argument("--baseline", type=Path, metavar="DIR", help="the programs of an earlier version")
    parser.add_argument("--callers", type=int, nargs="+", default=[1, 4, 16, 64, 256, 1024], metavar="N")
    parser.add_argument("--value-size", default="100", metavar="SIZE")
    parser.add_argument("--rounds", type=int, default=3, metavar="N")
    parser.add_argument("--plot", type=Path, metavar="FILE", help="draw latency against load; needs matplotlib")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    return options


def main() -> int:
    options = parse_arguments()
    loads = [Load(request, callers) for request in REQUESTS for callers in options.callers]
    ours: list[Round] = []
    baseline: list[Round] = []
    turns = [(options.programs, ours)] + ([(options.baseline, baseline)] if options.baseline else [])
    for _ in range(options.rounds):
        for programs, rounds in turns:
            rounds.append(measure(programs, loads, options.value_size))
        # A machine that gets faster or slower must favour neither.
        turns.reverse()

    medians = {load: median_of([it[load] for it in ours]) for load in loads}
    print("| request | callers | per second | p50, ms | p99, ms | multiple of the baseline |")
    print("| --- | ---: | ---: | ---: | ---: | ---: |")
    is_slower = False
    for load, result in medians.items():
        multiple = "-"
        if ratios := [new[load].rate / old[load].rate for new, old in zip(ours, baseline)]:
            multiple = f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
            is_slower |= median(ratios) < RATIO_MIN
        figures = f"{result.rate:,.0f} | {result.p50_ms:.2f} | {result.p99_ms:.2f}"
        print(f"| {load.request} | {load.callers:,} | {figures} | {multiple} |")
    if options.plot:
        plot(medians, options.plot)
    return int(is_slower)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failure as failure:
        print(f"native.py: {failure}", file=sys.stderr)
        sys.exit(3)
    except KeyboardInterrupt:
        sys.exit(130)
