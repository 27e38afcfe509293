"""Threads and tasks on one server, against redis-py with hiredis, and with metrics."""

import asyncio
import contextlib
import functools
import os
import shutil
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import redis
import redis.asyncio
import uvloop
from harness import OURS, TTL, Builds, Locks, Report, Rounds, import_other
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader

import quorumlock
import servers

ROUNDS = 11
SECONDS = 0.4
REDIS_PY = "redis-py"
PROMETHEUS, OPENTELEMETRY = "prometheus_client", "OpenTelemetry"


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
EVICTING_ROWS = [
    Row("1 thread, volatile-lru", 1, None, 0.4),
    Row("16 threads, volatile-lru", 16, None, 1.1),
    Row("64 tasks, volatile-lru", 64, asyncio.new_event_loop, 1.4),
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


def measure(row: Row, url: str, packages: Builds) -> Rounds:
    with contextlib.ExitStack() as stack:
        client: Any
        runner: Any = None
        if row.new_loop:
            runner = stack.enter_context(asyncio.Runner(loop_factory=row.new_loop))
            client = redis.asyncio.Redis.from_url(url)
            stack.callback(lambda: runner.run(client.aclose()))
        else:
            client = stack.enter_context(redis.Redis.from_url(url))

        rivals = [Rival(REDIS_PY, functools.partial(client.lock, timeout=TTL))]
        for name, package in packages.items():
            redlock = stack.enter_context(package.Redlock(url))
            rival = Rival(name, functools.partial(redlock.lock, ttl=TTL))
            if name in (PROMETHEUS, OPENTELEMETRY):
                rival = rival._replace(flush=package._diagnostics._reporter.flush)
            rivals.append(rival)

        rates = {it.name: functools.partial(rate, it, row.callers, runner) for it in rivals}
        return Rounds(row.title, ROUNDS, rates)


def with_metrics(folder: Path) -> Builds:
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


def compare(rows: list[Row], url: str, builds: Builds, metered: Builds, report: Report) -> None:
    for row in rows:
        rounds = measure(row, url, builds | metered)
        ratios = {build: rounds.compare(build, REDIS_PY) for build in builds}
        for library in metered:
            rounds.compare(library, OURS)
        report.at_least(f"{row.title}, to {REDIS_PY}", ratios[OURS], row.limit)


def run(builds: Builds, report: Report) -> None:
    with servers.master() as server, tempfile.TemporaryDirectory() as folder:
        compare(ROWS, server.url, builds, with_metrics(Path(folder)), report)

    with servers.master("--maxmemory", "256mb", "--maxmemory-policy", "volatile-lru") as server:
        compare(EVICTING_ROWS, server.url, builds, {}, report)
