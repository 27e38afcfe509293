"""Measures the PostgreSQL client under steady loads, through the Python package.

Exits with 1 if a job gets no lock, or the application beside it no connection, under any load but
a documented overload. Run it with `crates/python/dev loads`.
"""

import argparse
import contextlib
import queue
import sys
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor, as_completed

from load_list import LOADS, Load
from load_run import Result, Server

import servers

# One result for each repetition of a load.
Results = dict[Load, list[Result]]


def measure(loads: list[Load], repeat: int, parallel: int) -> Results:
    runs = queue.SimpleQueue[Load]()
    for load in loads * repeat:
        runs.put(load)

    results: Results = defaultdict(list)

    def serve() -> None:
        with servers.postgres() as url, contextlib.suppress(queue.Empty):
            server = Server(url)
            while True:
                load = runs.get_nowait()
                result = server.run(load)
                results[load].append(result)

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


def print_table(loads: list[Load], results: Results) -> None:
    """Counts are sums over the repetitions, and the other figures are maxima."""
    row = "{:<52} {:>6} {:>6} {:>12} {:>11} {:>6} {:>19}".format
    jobs = ("served", "failed", "longest wait")
    print(row("load", *jobs, "connections", "logins", "application refused"))
    for load in loads:
        runs = results[load]
        line = row(
            load.name,
            sum(run.served for run in runs),
            sum(len(run.failures) for run in runs),
            f"{max(run.longest_wait for run in runs):.1f} s",
            max(run.peak_connections for run in runs),
            sum(run.logins for run in runs),
            f"{sum(run.refusals for run in runs)} of {sum(run.connects for run in runs)}",
        )
        print(line)


def faults(load: Load, runs: list[Result]) -> list[str]:
    found = []
    errors = [error for run in runs for error in run.failures]
    if errors and not load.is_overload:
        found.append(f"{load.name}: jobs fail, for example: {errors[0]}")
    if any(run.refusals for run in runs) and not load.is_overload:
        found.append(f"{load.name}: the application is refused")

    # Even an overload must not stop the client.
    if not all(run.served for run in runs):
        found.append(f"{load.name}: no job was served")
    return found


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", help="run the loads whose name contains this text")
    parser.add_argument("--repeat", type=int, default=2, help="runs of each load (default: 2)")
    parser.add_argument("--parallel", type=int, default=12, help="servers at once (default: 12)")
    arguments = parser.parse_args()

    loads = [load for load in LOADS if arguments.only in load.name]
    if not loads:
        parser.error(f"no load's name contains {arguments.only!r}")
    if min(arguments.repeat, arguments.parallel) < 1:
        parser.error("--repeat and --parallel must be at least 1")

    results = measure(loads, arguments.repeat, arguments.parallel)
    print_table(loads, results)

    found = [line for load in loads for line in faults(load, results[load])]
    for line in found:
        print(line, file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
