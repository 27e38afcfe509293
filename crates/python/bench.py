"""Acquire plus release on one thread, against pottery and redis-py; run it with `dev bench`."""

import functools
import statistics
import sys
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import NamedTuple

import pottery
import redis

import quorumlock
import servers
from quorumlock import compat

ROUNDS = 15
SECONDS = 0.5
OURS, POTTERY, REDIS_PY = "quorumlock, 5 masters", "pottery, 5 masters", "redis-py, 10 s"
COMPAT_REFUSED, REDIS_PY_REFUSED = "compat, refused", "redis-py, refused"
# Lower ratios are regressions.
LIMITS = {
    (OURS, POTTERY): 4.5,
    (OURS, REDIS_PY): 0.35,
    (COMPAT_REFUSED, REDIS_PY_REFUSED): 0.6,
}


class Rate(NamedTuple):
    """Cycles per second, and per second of CPU time in this process and the servers."""

    wall: float
    cpu: float


def cpu_seconds(clients: list[redis.Redis]) -> float:
    reports = [client.info("cpu") for client in clients]
    return time.process_time() + sum(r["used_cpu_user"] + r["used_cpu_sys"] for r in reports)


def rate(lock: Callable[[], AbstractContextManager[object]], clients: list[redis.Redis]) -> Rate:
    cycles, used, start = 0, cpu_seconds(clients), time.perf_counter()
    while (elapsed := time.perf_counter() - start) < SECONDS:
        with lock():
            cycles += 1
    return Rate(cycles / elapsed, cycles / (cpu_seconds(clients) - used))


def measure() -> list[dict[str, Rate]]:
    with servers.masters(5) as masters, quorumlock.Redlock(m.url for m in masters) as redlock:
        clients = [redis.Redis.from_url(master.url) for master in masters]
        # pottery's late requests can collide with its next attempt, so no name is used twice.
        names = map(str, range(sys.maxsize))

        def refused(kind: type | None = None) -> AbstractContextManager[object]:
            assert not clients[0].lock("busy", timeout=10, lock_class=kind).acquire(blocking=False)
            return nullcontext()

        clients[0].set("busy", "another token", ex=3600)
        locks = {
            OURS: lambda: redlock.lock(next(names), ttl=10),
            POTTERY: lambda: pottery.Redlock(key=next(names), masters=clients),
            REDIS_PY: lambda: clients[0].lock(next(names), timeout=10),
            REDIS_PY_REFUSED: refused,
            COMPAT_REFUSED: functools.partial(refused, compat.Lock),
        }
        rounds = [
            {name: rate(lock, clients) for name, lock in locks.items()} for _ in range(ROUNDS + 1)
        ]
    return rounds[1:]  # The first one connects.


def main() -> None:
    rounds, missed = measure(), False
    for name in rounds[0]:
        print(f"{name:24}{statistics.median(each[name].wall for each in rounds):7.0f} cycles/s")
    for (ours, theirs), limit in LIMITS.items():
        ratios = sorted(each[ours].wall / each[theirs].wall for each in rounds)
        median = statistics.median(ratios)
        by_cpu = statistics.median(each[ours].cpu / each[theirs].cpu for each in rounds)
        missed |= median < limit
        print(
            f"{ours} relative to {theirs}: {median:.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f}),"
            f" {by_cpu:.2f} by CPU time; the limit is {limit}"
        )
    if missed and "--check" in sys.argv:
        sys.exit("a limit was missed")


if __name__ == "__main__":
    main()
