"""Threads and tasks on one server, against redis-py with hiredis; run it with `dev bench`."""

import argparse
import asyncio
import contextlib
import functools
import os
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

import redis
import redis.asyncio
import uvloop
from bench_builds import compare, import_other
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader

import quorumlock
import servers

ROUNDS = 11
SECONDS = 0.4
TTL = 10
OURS, REDIS_PY = "quorumlock", "redis-py"
PROMETHEUS, OPENTELEMETRY = "prometheus_client", "OpenTelemetry"

# Makes the lock for a name.
Locks = Callable[[str], Any]


class Rival(NamedTuple):
    name: str
    locks: Locks
    # Finishes the work in the background, which would otherwise count against the next rival.
    flush: Callable[[], None] = lambda: None


class Row(NamedTuple):
    title: str
    callers: int
    # Without an event loop, the callers are threads.
    new_loop: Callable[[], asyncio.AbstractEventLoop] | None
    # A lower rate, relative to redis-py's, is a regression.
    limit: float


ROWS = [
    Row("1 thread", 1, None, 0.45),
    Row("16 threads", 16, None, 1.4),
    Row("1 task", 1, asyncio.new_event_loop, 0.45),
    Row("1 task on uvloop", 1, uvloop.new_event_loop, 0.45),
    Row("64 tasks", 64, asyncio.new_event_loop, 1.6),
    Row("64 tasks on uvloop", 64, uvloop.new_event_loop, 1.6),
]


def count_on_threads(locks: Locks, names: list[str], end: float) -> int:
    def count(name: str) -> int:
        cycles = 0
        while time.perf_counter() < end:
            with locks(name):
                cycles += 1
        return cycles

    with ThreadPoolExecutor(len(names)) as pool:
        return sum(pool.map(count, names))


async def count_in_tasks(locks: Locks, names: list[str], end: float) -> int:
    async def count(name: str) -> int:
        cycles = 0
        while time.perf_counter() < end:
            async with locks(name):
                cycles += 1
        return cycles

    return sum(await asyncio.gather(*map(count, names)))


def rate(rival: Rival, callers: int, runner: asyncio.Runner | None) -> float:
    """Cycles per second, with a name for each caller."""
    names = [f"name:{number}" for number in range(callers)]
    start = time.perf_counter()
    if runner:
        cycles = runner.run(count_in_tasks(rival.locks, names, start + SECONDS))
    else:
        cycles = count_on_threads(rival.locks, names, start + SECONDS)
    rival.flush()
    return cycles / (time.perf_counter() - start)


def measure(row: Row, url: str, packages: dict[str, ModuleType]) -> list[dict[str, float]]:
    with contextlib.ExitStack() as stack:
        if row.new_loop:
            runner = stack.enter_context(asyncio.Runner(loop_factory=row.new_loop))
            client = redis.asyncio.Redis.from_url(url)
            stack.callback(lambda: runner.run(client.aclose()))
        else:
            runner, client = None, stack.enter_context(redis.Redis.from_url(url))

        rivals = [Rival(REDIS_PY, functools.partial(client.lock, timeout=TTL))]
        for name, package in packages.items():
            redlock = stack.enter_context(package.Redlock(url))
            rival = Rival(name, functools.partial(redlock.lock, ttl=TTL))
            if name in (PROMETHEUS, OPENTELEMETRY):
                rival = rival._replace(flush=package._diagnostics._reporter.flush)
            rivals.append(rival)

        rounds = []
        for _ in range(ROUNDS + 1):
            rounds.append({rival.name: rate(rival, row.callers, runner) for rival in rivals})
            rivals.reverse()
    return rounds[1:]  # The first one connects.


def with_metrics(folder: Path) -> dict[str, ModuleType]:
    """Imports a copy of this build for each library, since metrics cannot be turned off again."""
    packages = {}
    for name in (PROMETHEUS, OPENTELEMETRY):
        shutil.copytree(Path(quorumlock.__file__).parent, folder / name / "quorumlock")
        packages[name] = import_other(folder / name)

    # The slower mode, which services with several workers need.
    os.environ["PROMETHEUS_MULTIPROC_DIR"] = str(folder)
    packages[PROMETHEUS].metrics.use_prometheus()
    meter = MeterProvider([InMemoryMetricReader()]).get_meter("bench")
    packages[OPENTELEMETRY].metrics.use_opentelemetry(meter)
    return packages


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="fail if a limit is missed")
    parser.add_argument("others", nargs="*", type=Path, help="folders with other optimized builds")
    arguments = parser.parse_args()
    if not redis.utils.HIREDIS_AVAILABLE:
        sys.exit("redis-py does not use hiredis")

    packages = {OURS: quorumlock} | {str(it): import_other(it) for it in arguments.others}
    missed = False
    with servers.master() as server, tempfile.TemporaryDirectory() as folder:
        packages |= with_metrics(Path(folder))
        for row in ROWS:
            rounds = measure(row, server.url, packages)
            print(f"{row.title}: {statistics.median(each[OURS] for each in rounds):.0f} cycles/s")

            median, text = compare(rounds, OURS, REDIS_PY)
            missed |= median < row.limit
            print(f"  relative to {REDIS_PY}: {text}; the limit is {row.limit}")
            for other in map(str, arguments.others):
                print(f"  relative to {other}: {compare(rounds, OURS, other)[1]}")
            for name in (PROMETHEUS, OPENTELEMETRY):
                print(f"  with {name}, relative to without: {compare(rounds, name, OURS)[1]}")

    if missed and arguments.check:
        sys.exit("a limit was missed")


if __name__ == "__main__":
    main()
