"""Runs one load's workers on the `quorumlock` package in PYTHONPATH, and prints what they saw.

Usage: steady_client.py LOAD URL.
"""

import json
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from steady_loads import DURATION, LOADS, Load, Workers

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
        self.end = time.monotonic() + DURATION

        # Each job's error, if any. It is only appended to, which needs no mutex.
        self.outcomes: list[str | None] = []

    def hold(self, workers: Workers, name: str) -> None:
        with self.redlock.lock(name, wait=workers.wait):
            time.sleep(workers.hold)

    def job(self, workers: Workers, name: str) -> None:
        if not workers.nesting:
            self.hold(workers, name)
            return

        with self.redlock.lock(f"{name}/outer", wait=workers.wait):
            if workers.nesting == "same thread":
                self.hold(workers, name)
            else:
                with ThreadPoolExecutor(1) as other:
                    other.submit(self.hold, workers, name).result()

    def work(self, workers: Workers, index: int) -> None:
        time.sleep(workers.delay)
        while time.monotonic() < self.end:
            try:
                self.job(workers, f"{workers.prefix}:{index}")
                self.outcomes.append(None)
            except quorumlock.Error as error:
                self.outcomes.append(str(error))
            if workers.once:
                return


def main() -> None:
    name, url = sys.argv[1:]
    load = next(load for load in LOADS if load.name == name)
    client = Client(load, url)
    threading.excepthook = lambda hook: client.outcomes.append(repr(hook.exc_value))

    threads = [
        threading.Thread(target=client.work, args=(workers, index))
        for workers in load.workers
        for index in range(workers.count)
    ]
    for thread in threads:
        thread.start()

    for thread in threads:
        thread.join(max(0, client.end + OVERTIME - time.monotonic()))
        if thread.is_alive():
            client.outcomes.append("a worker did not finish")

    print(json.dumps(client.outcomes), flush=True)
    # A worker that is stuck would prevent the exit.
    os._exit(0)


if __name__ == "__main__":
    main()
