#!/usr/bin/env python3
"""Compares versions of the PostgreSQL client under steady loads, through their Python packages.

Exits with 1 if a load that never failed on some release fails on the working tree. A load can fail
in two ways, which are judged separately: a job gets no lock, or the application no connection.

Run it with target/python/venv/bin/python, which `crates/python/dev setup` creates.
"""

import argparse
import contextlib
import queue
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from comparison.versions import ROOT, WORKING_TREE, build, releases
from load_list import LOADS, Load
from load_run import Result, Server

sys.path.append(str(ROOT / "examples/celery"))

import servers

FAILURES: dict[str, Callable[[Result], object]] = {
    "jobs fail": lambda result: result.failures,
    "the application is refused": lambda result: result.refusals,
}

# By load and version, one result for each repetition; none if the version cannot run the load.
Results = dict[tuple[Load, str], list[Result]]


def measure(loads: list[Load], packages: dict[str, Path], repeat: int, parallel: int) -> Results:
    """Runs the versions of a load side by side, so that they meet the same noise."""
    runs = queue.SimpleQueue[tuple[Load, str]]()
    for load in loads * repeat:
        for version in packages:
            runs.put((load, version))

    results: Results = defaultdict(list)

    def serve() -> None:
        with servers.postgres() as url, contextlib.suppress(queue.Empty):
            server = Server(url)
            while True:
                load, version = runs.get_nowait()
                if result := server.run(load, packages[version]):
                    results[load, version].append(result)

    with ThreadPoolExecutor(parallel) as pool:
        lanes = [pool.submit(serve) for _ in range(min(parallel, runs.qsize()))]
        try:
            for lane in as_completed(lanes):
                lane.result()
        finally:
            # After an error or an interrupt, the other servers start no further run.
            with contextlib.suppress(queue.Empty):
                while True:
                    runs.get_nowait()
    return results


def runs_of(load: Load, labels: dict[str, str], results: Results) -> list[tuple[str, list[Result]]]:
    """The label and results of each version that can run the load."""
    every = ((label, results[load, version]) for version, label in labels.items())
    return [(label, runs) for label, runs in every if runs]


def print_table(loads: list[Load], labels: dict[str, str], results: Results) -> None:
    """Counts are sums over the repetitions, and the other figures are maxima."""
    row = "{:<52} {:<8} {:>6} {:>6} {:>12} {:>11} {:>6} {:>19}".format
    jobs = ("served", "failed", "longest wait")
    print(row("load", "version", *jobs, "connections", "logins", "application refused"))
    for load in loads:
        for position, (label, runs) in enumerate(runs_of(load, labels, results)):
            line = row(
                "" if position else load.name,
                label,
                sum(run.served for run in runs),
                sum(len(run.failures) for run in runs),
                f"{max(run.longest_wait for run in runs):.1f} s",
                max(run.peak_connections for run in runs),
                sum(run.logins for run in runs),
                f"{sum(run.refusals for run in runs)} of {sum(run.connects for run in runs)}",
            )
            print(line)


def regressions(load: Load, labels: dict[str, str], results: Results) -> list[str]:
    found = []
    for failure, occurred in FAILURES.items():
        versions = runs_of(load, labels, results)
        passing = [
            label
            for label, runs in versions
            if label != load.loses_to and not any(map(occurred, runs))
        ]
        if passing and any(map(occurred, results[load, WORKING_TREE])):
            found.append(f"{load.name}: {failure}, unlike on {' and '.join(passing)}")

    if found:
        errors = [error for run in results[load, WORKING_TREE] for error in run.failures]
        found += [f"  for example: {error}" for error in errors[:1]]
    return found


def main() -> int:
    released = releases()
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "versions",
        nargs="*",
        default=[*list(released)[-2:], WORKING_TREE],
        help="commits of releases.txt, or . for the working tree (default: the last two, and .)",
    )
    parser.add_argument("--only", default="", help="run the loads whose name contains this text")
    parser.add_argument("--repeat", type=int, default=2, help="runs of each load (default: 2)")
    parser.add_argument("--parallel", type=int, default=12, help="servers at once (default: 12)")
    arguments = parser.parse_args()

    known = released | {WORKING_TREE: "tree"}
    for version in arguments.versions:
        if version not in known:
            parser.error(f"{version!r} is neither . nor a commit of releases.txt")
    labels = {version: known[version] for version in arguments.versions}
    loads = [load for load in LOADS if arguments.only in load.name]
    if not loads:
        parser.error(f"no load's name contains {arguments.only!r}")
    if min(arguments.repeat, arguments.parallel) < 1:
        parser.error("--repeat and --parallel must be at least 1")

    with tempfile.TemporaryDirectory() as scratch:
        packages = {version: build(version, Path(scratch)).package for version in labels}
        results = measure(loads, packages, arguments.repeat, arguments.parallel)

    print_table(loads, labels, results)
    found = [line for load in loads for line in regressions(load, labels, results)]
    for line in found:
        print(line, file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
