"""One thread and each kind of lock, against redis-py and psycopg; run it with `dev bench`."""

import argparse
import contextlib
import functools
import importlib
import itertools
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

import psycopg
import redis
from bench_builds import compare, import_other

import quorumlock
import servers

ROUNDS = 21
SECONDS = 0.05
TTL = 10
OURS, PEER = "quorumlock", "the peer"
NAMES = {"short": "payment:4821", "long": "tenant/eu-west/invoices/" * 20}

# Makes the lock for a name.
Locks = Callable[[str], AbstractContextManager[object]]
_numbers = itertools.count()


class Clients(NamedTuple):
    """One build's clients. Its Redis servers are new, and have the default settings."""

    redlock: Any
    # On a server that is declared new, since any other doubts its jobs' records at first.
    periodic: Any
    postgres: Any
    compat: Callable[..., Any]


class Row(NamedTuple):
    title: str
    ours: Callable[[Clients, str], Any]
    # A key of `peers`.
    peer: str
    # A lower rate, relative to the peer's, is a regression.
    limit: float


def one_off(name: str) -> str:
    return f"{name}:{next(_numbers)}"


ROWS = [
    Row("plain", lambda c, name: c.redlock.lock(name, ttl=TTL), "redis-py", 0.45),
    Row("fenced", lambda c, name: c.redlock.lock(name, ttl=TTL, fenced=True), "redis-py", 0.4),
    Row(
        "fenced, one-off",
        lambda c, name: c.redlock.lock(one_off(name), ttl=TTL, fenced=True),
        "redis-py",
        0.4,
    ),
    Row(
        "set of three",
        lambda c, name: c.redlock.lock([name + "a", name + "b", name + "c"], ttl=TTL),
        "redis-py",
        0.35,
    ),
    Row("permit", lambda c, name: c.redlock.lock(name, ttl=TTL, permits=8), "redis-py", 0.4),
    Row(
        "periodic job",
        lambda c, name: c.periodic.lock(one_off(name), ttl=TTL, once_per=1),
        "redis-py",
        0.15,
    ),
    Row("compat", lambda c, name: c.compat(name, timeout=TTL), "redis-py", 0.5),
    Row("compat, no timeout", lambda c, name: c.compat(name), "redis-py, no timeout", 0.25),
    Row("PostgreSQL", lambda c, name: c.postgres.lock(name), "psycopg", 0.3),
]


def clients_of(package: ModuleType, postgres: str, stack: ExitStack) -> Clients:
    url = stack.enter_context(servers.redis()).url
    client = stack.enter_context(redis.Redis.from_url(url))
    compat = importlib.import_module(f"{package.__name__}.compat")
    return Clients(
        stack.enter_context(package.Redlock(url)),
        stack.enter_context(package.Redlock(stack.enter_context(servers.master()).url)),
        stack.enter_context(package.Redlock(postgres)),
        functools.partial(client.lock, lock_class=compat.Lock),
    )


def peers(postgres: str, stack: ExitStack) -> dict[str, Locks]:
    client = stack.enter_context(redis.Redis.from_url(stack.enter_context(servers.redis()).url))
    connection = stack.enter_context(psycopg.connect(postgres, autocommit=True))

    @contextlib.contextmanager
    def two_statements(_: str) -> Iterator[None]:
        connection.execute("SELECT pg_advisory_lock(%s)", [7])
        yield
        connection.execute("SELECT pg_advisory_unlock(%s)", [7])

    return {
        "redis-py": functools.partial(client.lock, timeout=TTL),
        "redis-py, no timeout": client.lock,
        "psycopg": two_statements,
    }


def rate(locks: Locks, name: str) -> float:
    cycles, start = 0, time.perf_counter()
    while (elapsed := time.perf_counter() - start) < SECONDS:
        with locks(name):
            cycles += 1
    return cycles / elapsed


def measure(rivals: dict[str, Locks], name: str) -> list[dict[str, float]]:
    order, rounds = list(rivals), []
    for _ in range(ROUNDS + 1):
        rounds.append({rival: rate(rivals[rival], name) for rival in order})
        order.reverse()
    return rounds[1:]  # The first one connects.


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="fail if a limit is missed")
    parser.add_argument("others", nargs="*", type=Path, help="folders with other optimized builds")
    arguments = parser.parse_args()

    packages = {OURS: quorumlock} | {str(it): import_other(it) for it in arguments.others}
    missed = False
    with ExitStack() as stack:
        postgres = stack.enter_context(servers.postgres())
        builds = {key: clients_of(package, postgres, stack) for key, package in packages.items()}
        baselines = peers(postgres, stack)

        for row, (length, name) in itertools.product(ROWS, NAMES.items()):
            rivals = {key: functools.partial(row.ours, each) for key, each in builds.items()}
            rounds = measure(rivals | {PEER: baselines[row.peer]}, name)
            missed |= compare(rounds, OURS, PEER)[0] < row.limit

            micros = 1e6 / statistics.median(each[OURS] for each in rounds)
            print(f"{row.title}, {length} name: {micros:.0f} µs; the limit is {row.limit}")
            for build in builds:
                print(f"  {build} relative to {row.peer}: {compare(rounds, build, PEER)[1]}")

    if missed and arguments.check:
        sys.exit("a limit was missed")


if __name__ == "__main__":
    main()
