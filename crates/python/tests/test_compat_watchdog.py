"""The native clients of a compatible lock: when they start, and what they may rely on."""

import asyncio
import contextlib
import functools

import pytest
import redis
import redis.asyncio
from redis.backoff import NoBackoff
from redis.retry import Retry

import servers
from quorumlock import Error, compat
from quorumlock._options._request import Request
from quorumlock._runtime._wait import wait
from quorumlock.compat import _mirror, _server

MARKER = "quorumlock:member"


@pytest.fixture
def own():
    """A server with the default settings, which nothing else uses."""
    with servers.redis() as server:
        yield server


@pytest.fixture
def admin(own):
    with redis.Redis.from_url(own.url) as client:
        yield client


def as_app(server):
    login = {"username": "app", "password": "pw"}
    return compat.Redis("127.0.0.1", server.port, retry=Retry(NoBackoff(), 0), **login)


def allow(admin, *rules):
    admin.execute_command("ACL", "SETUSER", "app", "on", ">pw", "~*", "&*", "+@all", *rules)


def observers_of(server):
    return [place for place in _mirror._kept["observer"] if f":{server.port}/" in place[0]]


@pytest.mark.parametrize("name", ["plain", "50%25 and %", "größe", b"\xff\x00\n"])
def test_lock_is_extended_whatever_its_name(own, monkeypatch, name):
    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "6s")
    with compat.Redis.from_url(own.url) as client:
        with client.lock(name):
            expiry = client.pexpiretime(name)
            servers.wait_until(lambda: client.pexpiretime(name) > expiry)
        assert not client.exists(name)


def test_earlier_extensions_do_not_vouch_for_the_next_lock(own, admin):
    def cycle():
        with client.lock("earlier"):
            assert client.ttl("earlier") > 0

    with compat.Redis.from_url(own.url) as client:
        cycle()
        servers.wait_until(lambda: client.get(MARKER).startswith(b"member"))
        for _ in range(3):
            cycle()

        # The watchdog could not extend it, so it must not expire.
        admin.execute_command("ACL", "SETUSER", "default", "-eval")
        with client.lock("k"):
            assert client.ttl("k") == -1


def test_lock_in_a_copy_of_the_database_never_expires(own):
    with compat.Redis.from_url(own.url) as client:
        with client.lock("earlier"):
            servers.wait_until(lambda: client.get(MARKER).startswith(b"member"))
        with client.lock("earlier"):
            client.copy(MARKER, MARKER, destination_db=3)

        # The watchdog stays in database 0.
        client.select(3)
        with client.lock("k"):
            assert client.ttl("k") == -1


def test_lock_is_refused_if_it_has_expired_during_a_pause(own, monkeypatch):
    class Paused(compat.Lock):
        def do_acquire(self, token):
            assert super().do_acquire(token)
            servers.wait_until(lambda: not self.redis.exists(self.name))
            return True

    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "3s")
    with compat.Redis.from_url(own.url) as client:
        assert not Paused(client, "k").acquire(blocking=False)


def test_thousand_tasks_each_get_a_watchdog(own, admin):
    async def hold(lock, barrier):
        async with lock:
            await barrier.wait()
            return await lock.redis.ttl(lock.name)

    async def main():
        pool = redis.asyncio.BlockingConnectionPool.from_url(own.url, timeout=None)
        async with redis.asyncio.Redis.from_pool(pool) as shared:
            barrier = asyncio.Barrier(1000)
            locks = (compat.AsyncLock(shared, f"task:{number}") for number in range(1000))
            return await asyncio.gather(*(hold(lock, barrier) for lock in locks))

    assert min(asyncio.run(main())) > 0
    assert not admin.keys("task:*")


@pytest.mark.parametrize("timeout", [30, None])
def test_subclass_that_sets_the_key_itself_starts_no_native_client(own, monkeypatch, timeout):
    class Own(compat.Lock):
        @functools.wraps(compat.Lock.do_acquire)  # This imitates the method's module.
        def do_acquire(self, token):
            return self.redis.set(self.name, token, nx=True)

    monkeypatch.setattr(_mirror, "single_for", lambda role, *_, **__: pytest.fail(role))
    with compat.Redis.from_url(own.url) as client:
        assert Own(client, "k", timeout=timeout).acquire(blocking=False)


def test_observer_without_info_writes_no_marker_before_it_is_asked(own, admin, monkeypatch):
    def start_and_wait(server, client):
        """An acquisition returns only once the observer has finished with the marker."""
        has_started = start(server, client)
        observer = server._observer().client
        with contextlib.suppress(Error):
            wait(observer.acquire(Request("probe", {"wait": 0}), None).operation).abandon()
        return has_started

    start = _server.Server.start_observer
    monkeypatch.setattr(_server.Server, "start_observer", start_and_wait)
    allow(admin, "-@dangerous")
    with as_app(own) as client, client.lock("k", timeout=30):
        assert not admin.exists(MARKER)


def test_no_observer_stays_if_scripts_are_forbidden(own, admin):
    allow(admin, "-@scripting")
    with as_app(own) as client:
        assert client.lock("k", timeout=30).acquire(blocking=False)
        assert not observers_of(own)


def test_failed_login_leaves_no_observer_with_its_error(own, admin, caplog):
    with as_app(own) as client:
        with pytest.raises(redis.AuthenticationError):
            client.lock("k").acquire()
        assert not observers_of(own)

        allow(admin)
        with client.lock("k"):
            assert observers_of(own)
    assert "native client fails" not in caplog.text
