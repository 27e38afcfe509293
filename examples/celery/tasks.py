"""One payment task with three kinds of protection. `demo.py` runs the workers."""

import os

import psycopg
import redis
from celery import Celery

import quorumlock
from faults import TTL, slow_step
from quorumlock import barriers

app = Celery("payments", broker=os.environ["PAYMENTS_BROKER"])
app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True, worker_prefetch_multiplier=1)

cache = redis.Redis.from_url(os.environ["PAYMENTS_BROKER"])
redlock = quorumlock.Redlock()  # Reads QUORUMLOCK_MASTERS, and connects in each forked worker.


@app.task
def naive(payment: str) -> None:
    """The lock expires if the work takes longer than expected."""
    with cache.lock(payment, timeout=TTL), connect() as db:
        if not is_charged(db, payment):
            slow_step(payment)
            charge(db, payment)


@app.task
def locked(payment: str) -> None:
    """The lock is extended for as long as this process runs."""
    with redlock.lock(payment, ttl=TTL), connect() as db:
        if not is_charged(db, payment):
            slow_step(payment)
            charge(db, payment)


@app.task
def fenced(payment: str) -> None:
    """The database also rejects a worker that lost its lock while it was paused."""
    with redlock.lock(payment, ttl=TTL, fenced=True) as held, connect() as db:
        slow_step(payment)
        with db.transaction():
            db.execute("SET LOCAL idle_in_transaction_session_timeout = '30s'")
            barriers.fence(db, held)
            if barriers.once(db, payment, "account 7 pays 100").first:
                charge(db, payment)


def connect() -> psycopg.Connection:
    return psycopg.connect(os.environ["PAYMENTS_DATABASE"], autocommit=True)


def is_charged(db: psycopg.Connection, payment: str) -> bool:
    return db.execute("SELECT FROM charges WHERE payment = %s", [payment]).rowcount > 0


def charge(db: psycopg.Connection, payment: str) -> None:
    db.execute("INSERT INTO charges (payment) VALUES (%s)", [payment])
