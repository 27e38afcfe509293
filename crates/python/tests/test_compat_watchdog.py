"""The native clients of a compatible lock: when they start, and what they may rely on."""

import contextlib

import pytest
import redis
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
