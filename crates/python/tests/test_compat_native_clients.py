"""When the compatible lock gives up on a native client, replaces it, or waits for it."""

import contextlib
import os
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis

import servers
from quorumlock import _monitor, compat
from quorumlock.compat import _mirror, _server
from test_compat_faults import acl, name, other_server, site  # noqa: F401

# ruff: noqa: F811


def openssl(folder, *commands):
    for command in commands:
        subprocess.run(["openssl", *command.split()], cwd=folder, check=True, capture_output=True)


def version_1_client(folder, certificate):
    cert, _ = certificate
    new = "req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    # Newer versions of OpenSSL write version 3, unless `req` is told otherwise.
    help_text = subprocess.run(["openssl", "req", "-help"], capture_output=True, text=True)
    is_newer = "-x509v1" in help_text.stdout + help_text.stderr
    openssl(
        folder,
        f"{new} -x509 -subj /CN=authority -keyout ca.key -out ca",
        f"{new} -subj /CN=client -keyout key -out request",
        f"{'req -x509v1' if is_newer else 'x509 -req'} -in request -CA ca -CAkey ca.key -out crt",
    )
    options = dict(ssl_ca_certs=cert, ssl_certfile=f"{folder}/crt", ssl_keyfile=f"{folder}/key")
    return ["--tls-ca-cert-file", f"{folder}/ca"], options


def self_signed(folder, certificate):
    return ["--tls-auth-clients", "no"], dict(ssl_cert_reqs="none")


def old_cipher(folder, certificate):
    cipher = ["--tls-protocols", "TLSv1.2", "--tls-ciphers", "ECDHE-ECDSA-AES128-SHA256"]
    return ["--tls-auth-clients", "no", *cipher], dict(ssl_ca_certs=certificate[0])


@contextlib.contextmanager
def tls_server(folder, certificate, set_up):
    """Yields a client, and a function that counts the failed handshakes in the server's log."""
    arguments, options = set_up(folder, certificate)
    files = ["--tls-cert-file", certificate[0], "--tls-key-file", certificate[1]]
    _mirror.warn_of_fallback.cache_clear()
    with servers.redis(*files, *arguments, tls=True) as server:
        log = Path(f"/proc/{server.pid}/fd/1")
        with compat.Redis("127.0.0.1", server.port, ssl=True, **options) as client:
            yield client, lambda: log.read_text().count("Error accepting a client connection")


@pytest.mark.parametrize("mode", ["default", "strict", "off"])
@pytest.mark.parametrize("set_up", [version_1_client, self_signed, old_cipher])
def test_tls_that_only_redis_py_completes(set_up, mode, tmp_path, certificate, monkeypatch, caplog):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", mode)
    with tls_server(tmp_path, certificate, set_up) as (client, _):
        for _ in range(2):
            for timeout in (None, 30, None):
                with client.lock("k", timeout=timeout, blocking=False):
                    assert (client.ttl("k") == -1) == (timeout is None)
            _server.server_of(client).verdict = _server.Verdict()  # As after a minute.
    [warning] = caplog.messages
    assert "only redis-py accepts" in warning


@pytest.mark.parametrize("mode", ["default", "off"])
def test_idle_process_leaves_an_untrusted_server_alone(mode, tmp_path, certificate, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", mode)
    with tls_server(tmp_path, certificate, self_signed) as (client, failures):
        with client.lock("k"):
            assert not client.lock("k").acquire(blocking_timeout=0.2)
        time.sleep(1)  # The monitor keeps a client until its next tick.
        first = failures()
        with client.lock("k"):
            time.sleep(3)
        assert failures() == first > 0

        _server.server_of(client).verdict = _server.Verdict()  # As after a minute.
        with client.lock("k"):
            servers.wait_until(lambda: failures() > first)


def test_rejected_observer_leaves_the_watchdog_its_connection(site, caplog):
    with site.client.lock("app:k", timeout=30):
        [observer] = [c["id"] for c in site.admin.client_list() if "quorumlock" in c["name"]]
    with site.client.lock("app:k"):
        pass
    with acl("resetpass >new")(site):
        site.admin.client_kill_filter(_id=observer)
        servers.wait_until(lambda: site.is_granted(after=60) and "WRONGPASS" in caplog.text)
        with site.client.lock("app:k"):
            assert site.admin.ttl("app:k") > 0


def test_waiter_leaves_the_other_server_once_the_address_is_right(site):
    with other_server(site), redis.Redis("127.0.0.1", site.proxy.target) as other:
        other.set("app:k", "theirs", ex=600)
        with site.client.lock("app:first"):
            pass
    servers.wait_until(lambda: site.is_granted(after=60) and site.admin.client_list()[2:])
    assert site.client.lock("app:k", timeout=0.3).acquire()
    began = time.monotonic()
    assert site.client.lock("app:k", timeout=30).acquire(blocking_timeout=20)
    assert time.monotonic() - began < 10


@pytest.mark.parametrize("seconds", [3, pytest.param(13, marks=pytest.mark.wide)])
@pytest.mark.parametrize("moment", ["connecting", "first check", "later check"])
def test_stall_refuses_nothing_in_strict_mode(site, monkeypatch, moment, seconds):
    observer = _server.Server.observer

    def stall_first(*arguments):
        monkeypatch.setattr(_server.Server, "observer", observer)
        via = observer(*arguments)
        if moment == "first check":
            via.wait(via.client.status(b"connect"))
        os.kill(site.process.pid, signal.SIGSTOP)
        threading.Timer(seconds, os.kill, [site.process.pid, signal.SIGCONT]).start()
        return via

    monkeypatch.setenv("QUORUMLOCK_RESTARTS", "strict")
    site.mark(seconds_ago=3600)
    options = dict(username="app", password="secret", socket_timeout=60, socket_connect_timeout=2)
    with compat.Redis("127.0.0.1", site.port, **options) as site.client:
        assert moment != "later check" or site.is_granted()
        monkeypatch.setattr(_server.Server, "observer", stall_first)
        assert site.is_granted(after=60)


def test_strict_mode_does_not_wait_for_an_observer_that_it_does_not_need(site, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", "strict")
    site.mark(seconds_ago=3600)
    site.native.update(socket_timeout=10, socket_connect_timeout=10)
    assert site.is_granted()
    site.proxy.drops_packets, began = True, time.monotonic()
    assert site.is_granted(after=60)
    assert time.monotonic() - began < 8


@pytest.mark.parametrize("cause", ["restart", "marker"])
def test_strict_mode_does_not_wait_for_an_observer_that_would_refuse_too(site, monkeypatch, cause):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", "strict")
    site.mark(seconds_ago=3600)
    assert site.is_granted()

    monkeypatch.setattr(compat.Lock, "_pause", lambda *_: pytest.fail("blocking=False has waited"))
    site.native.update(socket_connect_timeout=1)
    site.proxy.drops_packets = True
    if cause == "restart":
        site.restart()
    else:
        site.forget()
        site.mark(seconds_ago=0)
    assert not site.is_granted()


@pytest.mark.parametrize("replicas", [None, 0])
def test_wait_behind_a_key_without_expiry_is_logged_once(replicas, logged, monkeypatch, caplog):
    def work():
        with compat.Lock(client, "stuck", timeout=30, sleep=0.02, replicas=replicas):
            pass

    monkeypatch.setattr(_monitor, "LONG_WAIT_SECONDS", 1)
    with servers.redis() as server, redis.Redis.from_url(server.url) as client:
        client.set("stuck", "theirs")
        with ThreadPoolExecutor(5) as pool:
            waiters = [pool.submit(work) for _ in range(5)]
            try:
                assert logged("still waiting", "stuck").levelname == "WARNING"
            finally:
                client.delete("stuck")
        assert not any(waiter.exception() for waiter in waiters)
    assert caplog.text.count("still waiting") < 5
    assert not _monitor.monitor().waits
