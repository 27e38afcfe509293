"""A TTL above the maximum is refused before anything is stored, with advice that works."""

import re
import subprocess

import pytest
import redis

import quorumlock
import servers
from quorumlock import compat

CALLS = {
    "lock": lambda redlock: redlock.lock("k", ttl=300).acquire(),
    "campaign": lambda redlock: redlock.election("k").campaign("me", ttl=300).acquire(),
    "compat": lambda redlock: compat.Lock(redlock, "k", timeout=300).acquire(),
}


def follow_advice(url, error):
    max_ttl = int(re.search(r"max_ttl=(\d+)", str(error))[1])
    with quorumlock.Redlock(url, max_ttl=max_ttl) as redlock:
        with redlock.lock("again", ttl=300, wait=0) as held:
            assert held.remaining > 200


@pytest.mark.parametrize("call", CALLS)
def test_refused_first_call_stores_nothing(call):
    with servers.redis() as master, redis.Redis.from_url(master.url) as server:
        with quorumlock.Redlock(master.url) as redlock:
            with pytest.raises(ValueError, match="exceeds the maximum TTL") as raised:
                CALLS[call](redlock)
        assert server.keys() == []
        assert "Builder" not in str(raised.value)
        follow_advice(master.url, raised.value)


def test_advice_works_on_masters_that_were_used(command):
    with servers.redis() as master:
        with quorumlock.Redlock(master.url) as redlock, redlock.lock("k") as held:
            with pytest.raises(quorumlock.InvalidArgument) as raised:
                held.extend(300)
        arguments = re.search(r"`quorumlock (.*?)`", str(raised.value))[1].split()
        subprocess.run([command, *arguments, "--masters", master.url], check=True)
        follow_advice(master.url, raised.value)


@pytest.mark.parametrize(
    ("ttl", "pause", "meant"),
    [(300, "300 seconds", []), (96 * 3600, "96 hours", []), (30_000, "8 hours", ["30"])],
)
def test_first_advice_is_to_drop_the_ttl_and_a_higher_maximum_has_a_price(
    redlock, ttl, pause, meant
):
    with pytest.raises(quorumlock.InvalidArgument) as raised:
        redlock.lock("k", ttl=ttl).acquire()
    first, *_, last = re.findall(r"hint: (.*)", str(raised.value))
    assert first.startswith("omit ttl") and "max_hold" in first
    assert f"no lock for {pause}" in last.partition("max_ttl=")[0]
    assert re.findall(r"milliseconds, write (.*)", str(raised.value)) == meant
