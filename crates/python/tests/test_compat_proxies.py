"""The compatible lock behind a proxy that understands Redis's protocol."""

import asyncio
import contextlib
import threading

import pytest
import redis
import redis.asyncio

import servers
from quorumlock import compat
from quorumlock.compat import _relay
from router import Router
from test_compat_faults import acl, name, site  # noqa: F401

PROXIES = {"own INFO": (1, "own"), "no INFO": (1, "error"), "sharded": (3, "envoy")}


@contextlib.contextmanager
def behind(count, info):
    with (
        servers.masters(count, declared=False) as shards,
        Router([s.port for s in shards], info) as router,
    ):
        with compat.Redis("127.0.0.1", router.port, protocol=2) as client:
            yield router, client


@pytest.mark.parametrize("is_relayed", [False, True])
@pytest.mark.parametrize("proxy", PROXIES)
def test_locks_are_granted(proxy, is_relayed, monkeypatch):
    if is_relayed:
        monkeypatch.setenv("QUORUMLOCK_FENCE_JUMP", "7")  # No native client accepts this.
    with behind(*PROXIES[proxy]) as (router, client):
        # Those on the shard that INFO describes come last, since they look as on a plain server.
        keys = sorted((b"k%d" % number for number in range(12)), key=router.shard_of, reverse=True)
        for key in keys:
            with client.lock(key, blocking=False):
                assert (client.ttl(key) == -1) == is_relayed
                assert not client.lock(key, timeout=30).acquire(blocking=False)


@pytest.mark.parametrize("is_relayed", [False, True])
def test_shards_are_not_taken_for_restarts(is_relayed, monkeypatch):
    if is_relayed:
        monkeypatch.setenv("QUORUMLOCK_FENCE_JUMP", "7")
    with behind(3, "envoy") as (router, client):
        keys = sorted((b"k%d" % number for number in range(12)), key=router.shard_of)
        for key in keys * 2:
            with client.lock(key, timeout=30, blocking=False) as lock:
                assert lock.owned()


@pytest.mark.parametrize("mode", ["default", "off"])
def test_watchdog_extends_many_locks_on_each_shard(mode, monkeypatch):
    """A native client merges simultaneous calls, and the proxy would send them all to one shard."""

    async def main(port):
        async with redis.asyncio.Redis(host="127.0.0.1", port=port, protocol=2) as client:
            locks = [compat.AsyncLock(client, f"k{number}") for number in range(40)]
            assert all(await asyncio.gather(*(lock.acquire(blocking=False) for lock in locks)))
            await asyncio.gather(*(lock.local.held.extend_async(50) for lock in locks))
            assert all([await client.ttl(lock.name) > 30 for lock in locks])
            await asyncio.gather(*(lock.release() for lock in locks))

    monkeypatch.setenv("QUORUMLOCK_RESTARTS", mode)
    with behind(3, "envoy") as (router, _):
        asyncio.run(main(router.port))


def test_a_thousand_tries_have_one_winner_and_a_waiter_follows():
    async def main(port):
        url = f"redis://127.0.0.1:{port}?protocol=2"
        pool = redis.asyncio.BlockingConnectionPool.from_url(url, timeout=None, max_connections=8)
        async with redis.asyncio.Redis.from_pool(pool) as client:
            tries = (compat.AsyncLock(client, "k", 300).acquire(False) for _ in range(1000))
            return await asyncio.gather(*tries)

    with behind(1, "own") as (router, client):
        assert sum(asyncio.run(main(router.port))) == 1
        threading.Timer(0.2, client.delete, ["k"]).start()
        assert client.lock("k", timeout=30).acquire(blocking_timeout=30)


def test_proxy_that_names_its_only_server_keeps_the_quarantine(monkeypatch):
    """Also while redis-py relays the check, although INFO says nothing about replication."""
    monkeypatch.setenv("QUORUMLOCK_FENCE_JUMP", "7")  # No native client accepts this.
    with behind(1, "server") as (_, client):
        assert client.lock("a", timeout=30).acquire(blocking=False)
        client.set("quorumlock:member", f"member {'0' * 40} 0 60000")
        with pytest.raises(redis.ConnectionError, match="quarantined"):
            client.lock("b", timeout=30).acquire(blocking=False)


def test_restart_between_a_script_and_info_is_not_taken_for_a_proxy(site, monkeypatch, caplog):  # noqa: F811
    relay = _relay.Judge._relay

    def restart_first(*arguments):
        monkeypatch.setattr(_relay.Judge, "_relay", relay)
        site.restart()
        return relay(*arguments)

    with acl("-eval")(site):
        assert site.is_granted()
        monkeypatch.setattr(_relay.Judge, "_relay", restart_first)
        assert not site.is_granted(after=60)
    assert "unnoticed" not in caplog.text
