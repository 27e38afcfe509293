"""Runs one load's workers on the `quorumlock` package in PYTHONPATH, and prints what they saw.

Usage: load_client.py LOAD URL.
"""

import asyncio
import json
import os
import random
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from load_list import LOADS, Load, Workers

import quorumlock

# Long enough to run out every limited wait and to finish the job. A later worker counts as failed.
OVERTIME = 75


class Client:
    def __init__(self, load: Load, url: str) -> None:
        if load.stated_limit is None:
            self.redlock = quorumlock.Redlock(url)
        else:
            self.redlock = quorumlock.Redlock(url, connection_limit=load.stated_limit)
        self.redlock.lock("warm-up").acquire().release()
        self.end = time.monotonic() + load.duration

        # Only appended to, which needs no mutex.
        self.served: list[str] = []
        self.failures: list[str] = []
        self.waits: list[float] = []

    def lock(self, workers: Workers, index: int, level: int) -> quorumlock.Lock[int | None]:
        name = f"{workers.prefix}:{index % (workers.names or workers.count)}" + "/inner" * level
        return self.redlock.lock(name, wait=workers.wait, shared=workers.shared)

    def record_wait(self, workers: Workers, began: float) -> None:
        if not workers.standby:
            self.waits.append(time.monotonic() - began)

    def record_job(self, workers: Workers, error: Exception | None) -> None:
        if workers.standby:
            return
        if error is None:
            self.served.append(workers.prefix)
        else:
            self.failures.append(str(error))

    def job(self, workers: Workers, index: int, hold: float, level: int = 0) -> None:
        began = time.monotonic()
        try:
            held = self.lock(workers, index, level).acquire()
        finally:
            self.record_wait(workers, began)

        try:
            if level + 1 == workers.depth:
                time.sleep(hold)
                return
            time.sleep(workers.between)
            for _ in range(workers.rounds):
                if workers.nesting == "same thread":
                    self.job(workers, index, hold, level + 1)
                else:
                    with ThreadPoolExecutor(1) as other:
                        other.submit(self.job, workers, index, hold, level + 1).result()
        finally:
            held.release()

    async def job_async(self, workers: Workers, index: int, hold: float, level: int = 0) -> None:
        began = time.monotonic()
        try:
            held = await self.lock(workers, index, level).acquire_async()
        finally:
            self.record_wait(workers, began)

        try:
            if level + 1 == workers.depth:
                await asyncio.sleep(hold)
                return
            await asyncio.sleep(workers.between)
            for _ in range(workers.rounds):
                await self.job_async(workers, index, hold, level + 1)
        finally:
            await held.release_async()

    def work(self, workers: Workers, index: int) -> None:
        time.sleep(workers.delay)
        draws = random.Random(index)
        while time.monotonic() < self.end:
            try:
                self.job(workers, index, draws.choice(workers.holds))
                self.record_job(workers, None)
            except quorumlock.Error as error:
                self.record_job(workers, error)
            if workers.once:
                return

    async def work_async(self, workers: Workers, index: int) -> None:
        await asyncio.sleep(workers.delay)
        draws = random.Random(index)
        while time.monotonic() < self.end:
            try:
                await self.job_async(workers, index, draws.choice(workers.holds))
                self.record_job(workers, None)
            except quorumlock.Error as error:
                self.record_job(workers, error)
            if workers.once:
                return

    async def run_tasks(self, workers: Workers) -> None:
        await asyncio.gather(*(self.work_async(workers, index) for index in range(workers.count)))

    def threads(self, workers: Workers, *, tasks: bool) -> list[threading.Thread]:
        if tasks:
            return [threading.Thread(target=asyncio.run, args=(self.run_tasks(workers),))]
        return [
            threading.Thread(target=self.work, args=(workers, index))
            for index in range(workers.count)
        ]


def main() -> None:
    name, url = sys.argv[1:]
    load = next(load for load in LOADS if load.name == name)
    client = Client(load, url)
    threading.excepthook = lambda hook: client.failures.append(repr(hook.exc_value))

    awaited = []
    for workers in load.workers:
        for thread in client.threads(workers, tasks=load.tasks):
            thread.start()
            if not workers.standby:
                awaited.append(thread)

    for thread in awaited:
        thread.join(max(0, client.end + OVERTIME - time.monotonic()))
        if thread.is_alive():
            client.failures.append("a worker did not finish")

    longest_wait = max(client.waits, default=0)
    report = dict(served=len(client.served), failures=client.failures, longest_wait=longest_wait)
    print(json.dumps(report), flush=True)
    # A standby's threads never end.
    os._exit(0)


if __name__ == "__main__":
    main()
