"""Servers across a network: one thread against redis-py and psycopg, and `compat`'s first lock.

Run it with `dev bench`.
"""

import statistics
import sys
import time
from collections.abc import Callable

import psycopg
import redis
from bench_delay import at_distance

import quorumlock
import servers
from quorumlock import compat

NEAR = 0.001
# Far above the cost of processing, so that a duration tells the number of round trips.
FAR = 0.1
PAIRS = 11
SECONDS = 0.4
TTL = 10
# A lower rate, relative to the other library's, is a regression.
LOWEST_RATIO = 0.8
# The most round trips to `compat`'s first lock for each `timeout`, on a new server and a used one.
MOST_ROUND_TRIPS = {TTL: (16, 7), None: (18, 9)}

Cycle = Callable[[], None]


def cycle_time(cycle: Cycle) -> float:
    """The median time of a cycle during one round."""
    samples, end = [], time.perf_counter() + SECONDS
    while (start := time.perf_counter()) < end:
        cycle()
        samples.append(time.perf_counter() - start)
    return statistics.median(samples)


def compare(url: str, name: str, theirs: Cycle) -> bool:
    """Prints our rate relative to theirs, and returns whether it is within the limit."""
    with quorumlock.Redlock(url) as redlock:

        def ours() -> None:
            with redlock.lock("ours", ttl=TTL):
                pass

        pairs = [(cycle_time(ours), cycle_time(theirs)) for _ in range(PAIRS)]

    our_time, their_time = (1e6 * statistics.median(side) for side in zip(*pairs, strict=True))
    ratio = statistics.median(other / own for own, other in pairs)
    print(f"a cycle at 1 ms: quorumlock {our_time:.0f} µs, {name} {their_time:.0f} µs")
    print(f"  cycles/s relative to {name}: {ratio:.2f}; the limit is {LOWEST_RATIO}")
    return ratio >= LOWEST_RATIO


def against_redis_py() -> bool:
    with (
        servers.master() as server,
        at_distance(server.port, NEAR) as port,
        redis.Redis("127.0.0.1", port) as client,
    ):

        def theirs() -> None:
            with client.lock("theirs", timeout=TTL):
                pass

        return compare(f"redis://127.0.0.1:{port}", "redis-py", theirs)


def against_psycopg() -> bool:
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


def first_locks(timeout: int | None) -> bool:
    """Prints the round trips to a first lock, and returns whether they are within the limit."""
    # `compat` remembers a server by its address, so each client gets a proxy of its own.
    with (
        servers.master() as server,
        at_distance(server.port, FAR) as first,
        at_distance(server.port, FAR) as second,
    ):
        new, in_use = (first_lock(port, compat.Lock, timeout) for port in (first, second))
        plain = first_lock(first, None, timeout)

    new_limit, in_use_limit = MOST_ROUND_TRIPS[timeout]
    print(f"round trips to a first lock with timeout={timeout}: redis-py {plain}")
    print(f"  compat on a new server: {new}; the limit is {new_limit}")
    print(f"  compat on a server in use: {in_use}; the limit is {in_use_limit}")
    return new <= new_limit and in_use <= in_use_limit


def main() -> None:
    results = [against_redis_py(), against_psycopg(), *map(first_locks, MOST_ROUND_TRIPS)]
    if not all(results) and "--check" in sys.argv:
        sys.exit("a limit was missed")


if __name__ == "__main__":
    main()
