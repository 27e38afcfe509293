"""Acquire plus release on one thread, against pottery and redis-py; run it with `dev bench`."""

import statistics
import sys
import time
from collections.abc import Callable
from contextlib import AbstractContextManager

import pottery
import redis

import quorumlock
import servers

ROUNDS = 15
SECONDS = 0.5
OURS, POTTERY, REDIS_PY = "quorumlock, 5 masters", "pottery, 5 masters", "redis-py, 1 server"
# Lower ratios are regressions. The goals are in docs/performance.md.
LIMITS = {POTTERY: 4.5, REDIS_PY: 0.35}


def rate(lock: Callable[[], AbstractContextManager[object]]) -> float:
    cycles, start = 0, time.perf_counter()
    while (elapsed := time.perf_counter() - start) < SECONDS:
        with lock():
            cycles += 1
    return cycles / elapsed


def measure() -> list[dict[str, float]]:
    with servers.masters(5) as masters, quorumlock.Redlock(m.url for m in masters) as redlock:
        clients = [redis.Redis.from_url(master.url) for master in masters]
        # pottery's late requests can collide with its next attempt, so no name is used twice.
        names = map(str, range(sys.maxsize))
        locks = {
            OURS: lambda: redlock.lock(next(names), ttl=10),
            POTTERY: lambda: pottery.Redlock(key=next(names), masters=clients),
            REDIS_PY: lambda: clients[0].lock(next(names), timeout=10),
        }
        rounds = [{name: rate(lock) for name, lock in locks.items()} for _ in range(ROUNDS + 1)]
    return rounds[1:]  # The first one connects.


def main() -> None:
    rounds, missed = measure(), False
    for name in rounds[0]:
        print(f"{name:24}{statistics.median(each[name] for each in rounds):7.0f} cycles/s")
    for name, limit in LIMITS.items():
        ratios = sorted(each[OURS] / each[name] for each in rounds)
        median = statistics.median(ratios)
        missed |= median < limit
        spread = f"{ratios[0]:.2f} to {ratios[-1]:.2f}"
        print(f"relative to {name}: {median:.2f} ({spread}); the limit is {limit}")
    if missed and "--check" in sys.argv:
        sys.exit("a limit was missed")


if __name__ == "__main__":
    main()
