"""One thread and each kind of lock, against redis-py, psycopg and pottery."""

import contextlib
import functools
import importlib
import itertools
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from types import ModuleType
from typing import Any, NamedTuple

import pottery
import psycopg
import redis
from harness import OURS, TTL, Builds, Locks, Report, Rounds

import quorumlock
import servers

ROUNDS = 21
SECONDS = 0.05
NAMES = {"short": "payment:4821", "long": "tenant/eu-west/invoices/" * 20}

_numbers = itertools.count()


class Clients(NamedTuple):
    """One build's clients. Its Redis servers are new, and have the default settings."""

    redlock: Any
    # On a server that is declared new, since any other doubts its jobs' records at first.
    periodic: Any
    postgres: Any
    compat: Callable[..., Any]
    # On a server that is declared new, and can evict.
    listed_compat: Callable[..., Any]
    payment: Locks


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
        "redis-py with GET and SET",
        0.3,
    ),
    Row("compat", lambda c, name: c.compat(name, timeout=TTL), "redis-py", 0.5),
    Row("compat, no timeout", lambda c, name: c.compat(name), "redis-py, no timeout", 0.25),
    Row("compat, listed", lambda c, name: c.listed_compat(name, timeout=TTL), "redis-py", 0.25),
    Row("PostgreSQL", lambda c, name: c.postgres.lock(name), "psycopg", 0.3),
    Row("payment", lambda c, name: c.payment(name), "redis-py with an INSERT", 0.3),
]


def payments(package: ModuleType, redlock: Any, db: psycopg.Connection) -> Locks:
    """Each build has its own server, so its fencing tokens need their own namespace."""
    barriers = importlib.import_module(f"{package.__name__}.barriers")
    barriers.install(db)
    namespace = package.__name__

    @contextlib.contextmanager
    def step_by_step(name: str) -> Iterator[None]:
        with redlock.lock(name, ttl=TTL, fenced=True) as held, db.transaction():
            barriers.fence(db, held, namespace=namespace)
            barriers.once(db, one_off("key"), "body")
            yield

    def in_one_call(name: str) -> Any:
        key = one_off("key")
        return redlock.transaction(db, name, once=key, payload="body", ttl=TTL, namespace=namespace)

    return in_one_call if hasattr(redlock, "transaction") else step_by_step


def clients_of(package: ModuleType, postgres: str, stack: ExitStack) -> Clients:
    url = stack.enter_context(servers.redis()).url
    client = stack.enter_context(redis.Redis.from_url(url))
    cache = servers.master("--maxmemory", "64mb", "--maxmemory-policy", "volatile-lru")
    cache_client = stack.enter_context(redis.Redis.from_url(stack.enter_context(cache).url))
    compat = importlib.import_module(f"{package.__name__}.compat")
    redlock = stack.enter_context(package.Redlock(url))
    db = stack.enter_context(psycopg.connect(postgres, autocommit=True))
    return Clients(
        redlock,
        stack.enter_context(package.Redlock(stack.enter_context(servers.master()).url)),
        stack.enter_context(package.Redlock(postgres)),
        functools.partial(client.lock, lock_class=compat.Lock),
        functools.partial(cache_client.lock, lock_class=compat.Lock),
        payments(package, redlock, db),
    )


def peers(postgres: str, stack: ExitStack) -> dict[str, Locks]:
    client = stack.enter_context(redis.Redis.from_url(stack.enter_context(servers.redis()).url))
    connection = stack.enter_context(psycopg.connect(postgres, autocommit=True))

    @contextlib.contextmanager
    def two_statements(_: str) -> Iterator[None]:
        connection.execute("SELECT pg_advisory_lock(%s)", [7])
        yield
        connection.execute("SELECT pg_advisory_unlock(%s)", [7])

    @contextlib.contextmanager
    def job(name: str) -> Iterator[None]:
        name = one_off(name)
        with client.lock(name, timeout=TTL):
            client.get(f"done:{name}")
            yield
            client.set(f"done:{name}", 1)

    # It claims an idempotency key, but has no fencing token to check.
    @contextlib.contextmanager
    def payment(name: str) -> Iterator[None]:
        with client.lock(name, timeout=TTL), connection.transaction():
            claim = "INSERT INTO payments VALUES (%s) ON CONFLICT DO NOTHING RETURNING key"
            connection.execute(claim, [one_off("key")]).fetchone()
            yield

    connection.execute("CREATE TABLE payments (key text PRIMARY KEY)")
    return {
        "redis-py with GET and SET": job,
        "redis-py with an INSERT": payment,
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


def measure(title: str, rivals: dict[str, Locks], name: str) -> Rounds:
    rates = {rival: functools.partial(rate, locks, name) for rival, locks in rivals.items()}
    return Rounds(title, ROUNDS, rates)


def against_pottery(report: Report) -> None:
    with servers.masters(5) as masters, quorumlock.Redlock(m.url for m in masters) as redlock:
        clients = [redis.Redis.from_url(master.url) for master in masters]

        # pottery's late requests can collide with its next attempt, so no name is used twice.
        rivals: dict[str, Locks] = {
            OURS: lambda name: redlock.lock(one_off(name), ttl=TTL),
            "pottery": lambda name: pottery.Redlock(key=one_off(name), masters=clients),
        }
        rounds = measure("five masters", rivals, NAMES["short"])
        report.at_least("five masters, to pottery", rounds.compare(OURS, "pottery"), 4.5)


def run(builds: Builds, report: Report) -> None:
    with ExitStack() as stack:
        postgres = stack.enter_context(servers.postgres())
        clients = {build: clients_of(package, postgres, stack) for build, package in builds.items()}
        baselines = peers(postgres, stack)

        for row, (length, name) in itertools.product(ROWS, NAMES.items()):
            title = f"{row.title}, {length} name"
            ours = {build: functools.partial(row.ours, each) for build, each in clients.items()}
            rounds = measure(title, {**ours, row.peer: baselines[row.peer]}, name)

            ratios = {build: rounds.compare(build, row.peer) for build in builds}
            report.at_least(f"{title}, to {row.peer}", ratios[OURS], row.limit)

    against_pottery(report)
