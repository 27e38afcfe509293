"""`InMemory`: its faults take effect at once, and it can stand in for an existing client."""

import asyncio
import pickle
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorumlock
import servers
from quorumlock.testing import InMemory


def test_steal_is_seen_by_the_next_check(memory):
    def steal(name):
        held = memory.lock(name).acquire()
        memory.steal(name)
        with pytest.raises(quorumlock.LockLost, match="another client"):
            held.check()

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(steal, map(str, range(200))))


@pytest.mark.parametrize("fault", [InMemory.fail, InMemory.hang])
def test_recovered_masters_serve_the_next_call(memory, fault):
    for attempt in range(5):
        for master in range(3):
            fault(memory, master)
        with pytest.raises(quorumlock.NoQuorum):
            memory.lock("refused", ttl=0.5, wait=0).acquire()
        for master in range(3):
            memory.recover(master)
        with memory.lock(f"granted:{attempt}", wait=0):
            pass
        assert memory.forget("needs every master") is None


def test_replaced_client_never_reaches_its_masters(fleet, key):
    redlock = quorumlock.Redlock(fleet.urls, prefix="app:", max_ttl=300)

    @redlock.locked("{name}", ttl=300, wait=0)
    def pay(name, during=lambda: None):
        during()
        quorumlock.current().check()
        return fleet.count(f"app:{name}")

    @redlock.lock(key, wait=0)
    async def report():
        return fleet.count(f"app:{key}")

    election = redlock.election("leader")
    with InMemory(replacing=redlock) as masters:
        assert (pay(key), asyncio.run(report())) == (0, 0)
        with election.campaign("me"):
            assert masters.holder("leader").label == "me"
        with pytest.raises(quorumlock.LockLost):
            pay(key, lambda: masters.steal(key))
        with pytest.raises(quorumlock.LockHeld):
            pay(key)
        with pytest.raises(TypeError, match="InMemory"):
            pickle.dumps(redlock)
    with InMemory(replacing=redlock):
        assert pay(key) == 0


def test_replaced_client_gets_its_masters_back(redlock, fleet, key):
    def reaches_fleet():
        with redlock.lock(key):
            return fleet.count(key) > 0

    assert reaches_fleet()
    fleet.wait_for_no_key(key)
    with InMemory(replacing=redlock) as outer:
        with InMemory(replacing=redlock):
            redlock.close()  # As an application does when it shuts down.
            with pytest.raises(quorumlock.Closed):
                reaches_fleet()
        assert not reaches_fleet()
        assert outer.stats().acquired == 1
    assert reaches_fleet()


def test_replaced_postgres_client_keeps_its_long_ttls():
    with servers.reserved_port() as closed:
        redlock = quorumlock.Redlock(f"postgres://app@127.0.0.1:{closed}/app")
        with InMemory(replacing=redlock), redlock.lock("k", ttl=3600) as held:
            assert held.remaining > 3000
    with pytest.raises(TypeError, match="replacing"):
        InMemory(replacing="redlock")
