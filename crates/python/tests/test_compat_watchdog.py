"""The native client of a compatible lock: when it starts, and what it may rely on."""

import asyncio
import functools
from contextlib import nullcontext

import pytest
import redis
import redis.asyncio

import servers
from quorumlock import compat
from quorumlock.compat import _mirror

MARKER = "quorumlock:member"


@pytest.fixture
def own():
    """A server that nothing else uses."""
    with servers.master() as server:
        yield server


@pytest.fixture
def admin(own):
    with redis.Redis.from_url(own.url) as client:
        yield client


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


def test_key_that_has_expired_during_a_pause_is_set_again(own, monkeypatch):
    class Paused(compat.Lock):
        def do_acquire(self, token):
            assert super().do_acquire(token)
            servers.wait_until(lambda: not self.redis.exists(self.name))
            return True

    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "3s")
    with compat.Redis.from_url(own.url) as client, Paused(client, "k", blocking=False) as lock:
        assert lock.owned() and client.ttl("k") > 0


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

    monkeypatch.setattr(_mirror, "single_for", lambda *_, **__: pytest.fail("it has started"))
    with compat.Redis.from_url(own.url) as client:
        assert Own(client, "k", timeout=timeout).acquire(blocking=False)


@pytest.mark.parametrize("rules", ["off", "on -@scripting"])
def test_client_that_is_refused_starts_no_native_client(own, admin, monkeypatch, rules):
    admin.execute_command(f"ACL SETUSER app >pw ~* +@all {rules}")
    monkeypatch.setattr(_mirror, "single_for", lambda *_, **__: pytest.fail("it has started"))
    with compat.Redis("127.0.0.1", own.port, username="app", password="pw", retry=None) as client:
        with pytest.raises(redis.AuthenticationError) if rules == "off" else nullcontext():
            assert client.lock("k").acquire(blocking=False)
