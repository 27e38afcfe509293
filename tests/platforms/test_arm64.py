"""The command for Linux arm64, under QEMU. `run arm64` lets the kernel start it."""

import subprocess

import pytest
import redis

import servers

TTL_MS = 9000


@pytest.fixture
def command(built):
    return built / "aarch64-unknown-linux-gnu/debug/quorumlock"


@pytest.fixture
def clients(masters):
    return [redis.Redis.from_url(url) for url in masters.split(",")]


@pytest.fixture
def holder(command, start, key):
    """Holds the lock until it is told to proceed. Emulation is slow, hence the timeouts."""
    options = ["--ttl", f"{TTL_MS}ms", "--timeout", "3s", "--connect-timeout", "30s"]
    child = start(command, "run", *options, key, "--", "sh", "-c", "echo held; read line; exit 3")
    child.expect("held")
    return child


def test_is_built_for_arm64(command):
    assert "AArch64" in subprocess.check_output(["readelf", "--file-header", command], text=True)


def test_takes_and_releases_a_lock(holder, command, start, clients, key):
    rival = start(command, "run", "--wait", "0s", "--timeout", "10s", key, "--", "true")
    rival.finish(status=75)

    holder.proceed()
    holder.finish(status=3)
    assert sum(client.exists(key) for client in clients) <= 1


def test_extends_a_lock(holder, clients, key):
    def expiries():
        return sorted(client.pexpiretime(key) for client in clients)

    # The median is what a quorum has.
    first = expiries()[1]
    servers.wait_until(lambda: expiries()[1] > first + TTL_MS, "the lock to outlive its TTL")
    holder.proceed()
    holder.finish(status=3)


def test_loses_a_stolen_lock(holder, clients, key):
    for client in clients:
        client.set(key, "thief", ex=600)

    holder.finish(status=76)
    assert [client.get(key) for client in clients] == [b"thief"] * 3
