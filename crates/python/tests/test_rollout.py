"""The migration guide's rollout, beside real locks of other libraries.

Two deposits race. The first stops just before its commit, until the second is seen to be blocked.
If a lock blocks it, both count. If only the account's row does, it has read a stale balance.
"""

import contextlib
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import django.conf
import django_redis.cache
import psycopg
import pytest
import redis
import redis_lock
from django.conf import global_settings
from django.core.cache.backends.redis import RedisCache

import quorumlock
import servers

PAGE = (Path(__file__).parents[3] / "docs/migrating.md").read_text()
(RECIPE,) = re.findall(r"test_rollout.py runs it -->\n```python\n(.*?)```", PAGE, re.DOTALL)
NUMBER = 100200


class Worker:
    """One instance of the application, with connections of its own. Its methods are versions."""

    def __init__(self, stack, old_lock, name, database, redis_url):
        self.name, self.redis_url = name, redis_url
        self.db = stack.enter_context(psycopg.connect(database, autocommit=True))
        self.redis = stack.enter_context(redis.Redis.from_url(redis_url))
        self.old = partial(old_lock, self)
        self.was_refused = False
        self.before_commit = lambda: None

        self.is_on_postgres = old_lock in (session_lock, transaction_lock)
        url = database if self.is_on_postgres else redis_url
        guide = {"quorumlock": quorumlock, "old_lock": lambda name: self.old()}
        exec(re.sub(r"redis://[\w.:]+", url, RECIPE), guide)
        self.both = partial(guide["both_locks"], name)
        self.redlock = stack.enter_context(guide["redlock"])
        self.unprefixed = stack.enter_context(quorumlock.Redlock(url))

    @contextlib.contextmanager
    def transaction(self):
        with self.db.transaction():
            yield
            self.before_commit()

    @contextlib.contextmanager
    def under(self, try_acquire, release):
        """A transaction under a lock that has to be polled."""

        def attempt():
            is_acquired = try_acquire()
            self.was_refused |= not is_acquired
            return is_acquired

        servers.wait_until(attempt, "the old lock")
        try:
            with self.transaction():
                yield
        finally:
            release()

    @contextlib.contextmanager
    def new(self):
        with self.redlock.lock(self.name), self.transaction():
            yield

    @contextlib.contextmanager
    def same_name(self):
        with self.unprefixed.lock(self.name), self.transaction():
            yield

    @contextlib.contextmanager
    def number_as_name(self):
        with self.unprefixed.lock(str(NUMBER)), self.transaction():
            yield

    @contextlib.contextmanager
    def inside_transaction(self):
        with self.transaction(), self.redlock.lock(self.name):
            yield

    def deposit(self, version):
        with getattr(self, version)():
            (balance,) = self.db.execute(f'SELECT balance FROM "{self.name}"').fetchone()
            self.db.execute(f'UPDATE "{self.name}" SET balance = %s', [balance + 1])


@contextlib.contextmanager
def session_lock(worker):
    worker.db.execute("SELECT pg_advisory_lock(%s)", [NUMBER])
    with worker.transaction():
        yield
    worker.db.execute("SELECT pg_advisory_unlock(%s)", [NUMBER])


@contextlib.contextmanager
def transaction_lock(worker):
    with worker.transaction():
        worker.db.execute("SELECT pg_advisory_xact_lock(%s)", [NUMBER])
        yield


def cache_add(worker):
    cache = RedisCache(worker.redis_url, {})
    add = partial(cache.add, worker.name, "worker", 600)
    return worker.under(add, partial(cache.delete, worker.name))


def cache_lock(worker):
    lock = django_redis.cache.RedisCache(worker.redis_url, {}).lock(worker.name, timeout=600)
    return worker.under(partial(lock.acquire, blocking=False), lock.release)


def lock_without_expiry(worker):
    lock = worker.redis.lock(worker.name)
    return worker.under(partial(lock.acquire, blocking=False), lock.release)


def setnx_then_expire(worker):
    def try_acquire():
        return worker.redis.setnx(worker.name, 1) and worker.redis.expire(worker.name, 600)

    return worker.under(try_acquire, partial(worker.redis.delete, worker.name))


def python_redis_lock(worker):
    lock = redis_lock.Lock(worker.redis, worker.name, expire=600)
    return worker.under(partial(lock.acquire, blocking=False), lock.release)


@pytest.fixture(scope="module")
def redis_url():
    with servers.master() as server:
        with quorumlock.Redlock(server.url) as redlock, redlock.lock("admit the master"):
            yield server.url


@pytest.fixture
def start_worker(database, redis_url, key, monkeypatch):
    # Unlike `settings.configure`, this can be undone.
    defaults = django.conf.UserSettingsHolder(global_settings)
    monkeypatch.setitem(vars(django.conf.settings), "_wrapped", defaults)

    with contextlib.ExitStack() as stack:
        yield lambda old_lock: Worker(stack, old_lock, key, database, redis_url)


@pytest.fixture
def observer(database, key):
    """A session beside the workers. It creates their account."""
    with psycopg.connect(database, autocommit=True) as db:
        db.execute(f'CREATE TABLE "{key}" AS SELECT 0 AS balance')
        yield db
        db.execute(f'DROP TABLE "{key}"')


def is_blocked(worker, observer):
    if worker.was_refused:
        return True
    if not worker.is_on_postgres and worker.redlock.status(worker.name).waiters:
        return True

    # The worker's own session waits for a row or the old lock. Ours is named after its lock.
    waiting = """
        SELECT 1 FROM pg_stat_activity
        WHERE wait_event_type = 'Lock' AND (pid = %s OR strpos(application_name, %s) > 0)
    """
    return observer.execute(waiting, [worker.db.info.backend_pid, worker.name]).fetchone()


def race(first, second, versions, observer):
    """Returns how many of the two deposits were kept."""
    observer.execute(f'UPDATE "{first.name}" SET balance = 0')
    has_written, may_commit = threading.Event(), threading.Event()
    first.before_commit = lambda: (has_written.set(), may_commit.wait())
    second.was_refused = False

    with ThreadPoolExecutor(2) as pool:
        try:
            deposits = [pool.submit(first.deposit, versions[0])]
            assert has_written.wait(60), deposits[0].exception(0)
            deposits.append(pool.submit(second.deposit, versions[1]))
            servers.wait_until(lambda: deposits[1].done() or is_blocked(second, observer))
        finally:
            may_commit.set()
        for deposit in deposits:
            deposit.result()

    return observer.execute(f'SELECT balance FROM "{first.name}"').fetchone()[0]


@pytest.mark.parametrize(
    ("old_lock", "control"),
    [
        (session_lock, ("old", "number_as_name")),
        (transaction_lock, ("inside_transaction", "inside_transaction")),
        (cache_add, ("old", "same_name")),
        (lock_without_expiry, ("old", "new")),
        pytest.param(cache_lock, ("old", "same_name"), marks=pytest.mark.wide),
        pytest.param(setnx_then_expire, ("old", "new"), marks=pytest.mark.wide),
        pytest.param(python_redis_lock, ("old", "same_name"), marks=pytest.mark.wide),
    ],
)
def test_both_deployments_keep_the_update_that_a_direct_switch_loses(
    start_worker, observer, old_lock, control
):
    first, second = start_worker(old_lock), start_worker(old_lock)

    assert race(first, second, control, observer) == 1
    for versions in [("old", "both"), ("both", "old"), ("both", "new"), ("new", "both")]:
        assert race(first, second, versions, observer) == 2, versions


@pytest.mark.parametrize("old_lock", [cache_add, cache_lock])
def test_djangos_cache_shares_its_keys_under_the_documented_prefix(
    start_worker, observer, redis_url, old_lock
):
    (prefix,) = re.findall(r"KEY_PREFIX:VERSION:`, by default `(.*?)`", PAGE)
    first, second = start_worker(old_lock), start_worker(old_lock)

    with (
        quorumlock.Redlock(redis_url, prefix=prefix) as first.redlock,
        quorumlock.Redlock(redis_url, prefix=prefix) as second.redlock,
    ):
        for versions in [("old", "new"), ("new", "old")]:
            assert race(first, second, versions, observer) == 2, versions


def test_lock_without_expiry_fails_the_check_and_the_hint_warns_of_a_prefix(start_worker, key):
    worker = start_worker(lock_without_expiry)
    hint = "A prefix is right only if the key is no other program's lock"

    with worker.old(), pytest.raises(quorumlock.NotALock, match=hint):
        worker.unprefixed.lock(key, wait=60).acquire()
