"""Across a network: one thread against redis-py and psycopg, and `compat`'s first lock."""

import statistics
import time
from collections.abc import Callable

import psycopg
import redis
from delay import at_distance
from harness import OURS, TTL, Builds, Report, Rounds

import quorumlock
import servers
from quorumlock import compat

NEAR = 0.001
# Far above the cost of processing, so that a duration tells the number of round trips.
FAR = 0.1
PAIRS = 11
SECONDS = 0.4
# A lower rate, relative to the other library's, is a regression.
LOWEST_RATIO = 0.8
# The most round trips to `compat`'s first lock on a server in use, for each `timeout`.
MOST_ROUND_TRIPS = {TTL: 9, None: 9}

Cycle = Callable[[], None]


def rate(cycle: Cycle) -> float:
    """The rate of a round's median cycle, since the proxy's sleeps can overshoot."""
    samples, end = [], time.perf_counter() + SECONDS
    while (start := time.perf_counter()) < end:
        cycle()
        samples.append(time.perf_counter() - start)
    return 1 / statistics.median(samples)


def compare(url: str, name: str, theirs: Cycle) -> float:
    """Our rate, relative to theirs."""
    with quorumlock.Redlock(url) as redlock:

        def ours() -> None:
            with redlock.lock("ours", ttl=TTL):
                pass

        rivals = {OURS: lambda: rate(ours), name: lambda: rate(theirs)}
        return Rounds("one thread at 1 ms", PAIRS, rivals).compare(OURS, name)


def against_redis_py() -> float:
    with (
        servers.master() as server,
        at_distance(server.port, NEAR) as port,
        redis.Redis("127.0.0.1", port) as client,
    ):

        def theirs() -> None:
            with client.lock("theirs", timeout=TTL):
                pass

        return compare(f"redis://127.0.0.1:{port}", "redis-py", theirs)


def against_psycopg() -> float:
    """The baseline is the two bare statements, on a connection that stays open."""
    with servers.postgres() as local_url:
        folder = psycopg.conninfo.conninfo_to_dict(local_url)["host"]
        with at_distance(f"{folder}/.s.PGSQL.5432", NEAR) as port:
            url = f"postgres://postgres@127.0.0.1:{port}/postgres"
            with psycopg.connect(url, autocommit=True) as connection:

                def theirs() -> None:
                    connection.execute("SELECT pg_advisory_lock(%s)", [7])
                    connection.execute("SELECT pg_advisory_unlock(%s)", [7])

                return compare(url, "psycopg", theirs)


def first_lock(port: int, kind: type | None, timeout: int | None) -> int:
    """The round trips from before a new client connects until it holds a lock."""
    start = time.perf_counter()
    with (
        redis.Redis("127.0.0.1", port) as client,
        client.lock("first", timeout=timeout, lock_class=kind),
    ):
        return int((time.perf_counter() - start) / FAR)


def run(_: Builds, report: Report) -> None:
    report.at_least("at 1 ms, to redis-py", against_redis_py(), LOWEST_RATIO)
    report.at_least("at 1 ms, to psycopg", against_psycopg(), LOWEST_RATIO)

    for timeout, limit in MOST_ROUND_TRIPS.items():
        # `compat` remembers a server by its address, so each client gets a proxy of its own.
        with (
            servers.master() as server,
            at_distance(server.port, FAR) as earlier,
            at_distance(server.port, FAR) as port,
        ):
            first_lock(earlier, compat.Lock, timeout)
            print(f"round trips to a first lock: redis-py {first_lock(port, None, timeout)}")
            trips = first_lock(port, compat.Lock, timeout)
            report.at_most(f"compat with timeout={timeout}", trips, limit)
