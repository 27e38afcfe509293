"""When a compatible lock without a timeout starts its watchdog without asking the server."""

import asyncio

import pytest
import redis
import redis.asyncio

import quorumlock
import servers
from quorumlock import compat

MARKER = "quorumlock:member"
NAMES = ["plain", "50%25 and %", "größe", b"\xff\x00\n"]


def extensions(client):
    """The scripts that native clients have sent. redis-py sends only their hashes."""
    return client.info("commandstats").get("cmdstat_eval", {}).get("calls", 0)


def is_confirmed(client, name="next"):
    """Whether a lock waits for an extension by the native client."""
    before = extensions(client)
    with client.lock(name):
        assert client.ttl(name) > 0
        return extensions(client) > before


def prove(client):
    """Takes locks until one needs no confirmation, after the roll call has changed the marker."""
    assert is_confirmed(client)
    servers.wait_until(lambda: client.get(MARKER).startswith(b"member"))
    servers.wait_until(lambda: not is_confirmed(client))


@pytest.fixture
def own():
    """A server with the default settings, which nothing else uses."""
    with servers.redis() as server:
        yield server


@pytest.fixture
def client(own):
    with compat.Redis.from_url(own.url) as client:
        prove(client)
        yield client


@pytest.mark.parametrize("name", NAMES)
def test_unconfirmed_lock_is_extended(own, monkeypatch, name):
    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "6s")
    with compat.Redis.from_url(own.url) as client:
        prove(client)
        with client.lock(name):
            expiry = client.pexpiretime(name)
            servers.wait_until(lambda: client.pexpiretime(name) > expiry)
        assert not client.exists(name)


def test_new_socket_is_confirmed_again(client, own):
    with redis.Redis.from_url(own.url) as admin:
        native = [each["id"] for each in admin.client_list() if "quorumlock" in each["name"]]
        for number in native:
            admin.client_kill_filter(number)

        def have_reconnected():
            return sum("quorumlock" in each["name"] for each in admin.client_list()) == len(native)

        servers.wait_until(have_reconnected)
        admin.execute_command("ACL", "SETUSER", "default", "-eval")

    # The watchdog could not extend it, so it must not expire.
    with client.lock("k"):
        assert client.ttl("k") == -1


def test_other_database_is_confirmed(client):
    client.select(3)
    with client.lock("k"):
        assert client.ttl("k") == -1


def test_marker_that_two_databases_can_share_proves_nothing():
    with servers.master() as server, compat.Redis.from_url(server.url) as client:
        with quorumlock.Redlock(server.url) as redlock, redlock.lock("admits"):
            marker = client.get(MARKER)
        assert is_confirmed(client) and is_confirmed(client)

        client.select(3)
        client.set(MARKER, marker)
        with client.lock("k"):
            assert client.ttl("k") == -1


def test_lock_is_refused_if_it_has_expired_during_a_pause(own, monkeypatch):
    class Paused(compat.Lock):
        def do_acquire(self, token):
            acquired = super().do_acquire(token)
            servers.wait_until(lambda: not self.redis.exists(self.name))
            return acquired

    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "3s")
    with compat.Redis.from_url(own.url) as client:
        prove(client)
        assert not Paused(client, "k").acquire(blocking=False)


def test_thousand_tasks(client, own):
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
    assert not client.keys("task:*")
