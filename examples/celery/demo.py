"""Delivers each payment to two Celery workers under a fault, and counts the charges."""

import contextlib
import fcntl
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import psycopg
from celery import Celery

import servers
from faults import TTL
from quorumlock import barriers

POOLS = ["prefork", "threads"]
TASKS = ["naive", "locked", "fenced"]
# The charges of each task. The graceful stop comes last, because it ends a worker.
EXPECTED = {
    "redelivery": [2, 1, 1],
    "blocked GIL": [2, 1, 1],
    "paused worker": [2, 2, 1],
    "graceful stop": [2, 1, 1],
}
ROW = "{:9}{:15}{:23}{:14}{}"


def worker(name: str, pool: str) -> contextlib.AbstractContextManager[subprocess.Popen[bytes]]:
    options = f"-A tasks worker -n {name}@demo -P {pool} -c {len(TASKS)} -l info --without-mingle"
    return servers.process([sys.executable, "-m", "celery", *options.split()], "@demo ready.")


@contextlib.contextmanager
def closed(gate: str) -> Iterator[None]:
    with open(gate, "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def wait_for(payments: list[str], event: str) -> None:
    for payment in payments:
        servers.wait_until(Path(f"{payment}.{event}").exists, f"{payment}.{event}")


def redeliver(app: Celery) -> None:
    """Requeues unacknowledged tasks now, as Celery does after the visibility timeout."""
    with app.connection_for_write(transport_options={"visibility_timeout": 0}) as connection:
        connection.default_channel.qos.restore_visible(interval=1)


def stage(app: Celery, fault: str, pool: str, first_worker: int) -> list[str]:
    """Stalls one payment per task on the first worker, while the second gets them too."""
    payments = [f"{pool}:{fault}:{task}" for task in TASKS]
    with closed("finish.gate"):
        with closed("start.gate"):
            app.control.add_consumer(fault, destination=["first@demo"])
            for task, payment in zip(TASKS, payments, strict=True):
                app.send_task(f"tasks.{task}", [payment], queue=fault)
            wait_for(payments, "stalled")
        redeliver(app)
        if fault == "paused worker":
            os.killpg(first_worker, signal.SIGSTOP)
        elif fault == "graceful stop":
            # systemd signals every process. Prefork needs KillMode=mixed to finish its tasks.
            (os.killpg if pool == "threads" else os.kill)(first_worker, signal.SIGTERM)
        app.control.add_consumer(fault, destination=["second@demo"])
        time.sleep(3 * TTL)
        wait_for(payments if fault == "paused worker" else payments[:1], "second")
        os.killpg(first_worker, signal.SIGCONT)
    wait_for(payments, "first")
    wait_for(payments, "second")
    return payments


def run_pool(pool: str, db: psycopg.Connection) -> bool:
    """Prints a row for each fault, and returns whether all were as expected."""
    charges = {}
    with servers.redis() as broker, Celery(broker=broker.url) as app:
        os.environ["PAYMENTS_BROKER"] = broker.url
        with worker("first", pool) as first, worker("second", pool):
            for fault in EXPECTED:
                payments = stage(app, fault, pool, first.pid)
                query = "SELECT FROM charges WHERE payment = %s"
                charges[fault] = [db.execute(query, [each]).rowcount for each in payments]
                outcomes = [Path(f"{each}.first").read_text() for each in payments]
                cells = map("{} ({})".format, charges[fault], outcomes)
                print(ROW.format(pool, fault, *cells), flush=True)
    return charges == EXPECTED


def main() -> None:
    pools = list(dict.fromkeys(sys.argv[1:])) or POOLS
    if not set(pools) <= set(POOLS):
        sys.exit("usage: examples/celery/run [prefork] [threads]")
    for ending in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, lambda number, _: sys.exit(128 + number))
    # The caller's settings could lead to real servers.
    for name in list(os.environ):
        if name.startswith(("CELERY_", "QUORUMLOCK_", "PG")):
            del os.environ[name]
    with (
        servers.masters(3, declared=False) as masters,
        servers.postgres() as database,
        psycopg.connect(database, autocommit=True) as db,
        tempfile.TemporaryDirectory() as folder,
        contextlib.chdir(folder),
    ):
        os.environ["QUORUMLOCK_MASTERS"] = ",".join(master.url for master in masters)
        os.environ["PAYMENTS_DATABASE"] = database
        os.environ["PYTHONPATH"] = os.pathsep.join(sys.path)
        os.environ["TMPDIR"] = folder  # Killed workers leave files there.
        db.execute("CREATE TABLE charges (payment text NOT NULL)")
        barriers.install(db)
        print("Charges for one payment, and how the first worker's task ended:")
        print(ROW.format("pool", "fault", "redis-py's lock", "quorumlock", "with fence and key"))
        results = [run_pool(pool, db) for pool in pools]
    if not all(results):
        sys.exit(f"the charges should have been {EXPECTED}")


if __name__ == "__main__":
    main()
