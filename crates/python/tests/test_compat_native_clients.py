"""When the compatible lock gives up on its native client, or replaces it."""

import contextlib
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import servers
from quorumlock import compat
from quorumlock._diagnostics import _monitor
from quorumlock._runtime import _clock
from quorumlock.compat import _mirror, _server
from test_compat_faults import MARKER, Site, acl, name, other_server, site  # noqa: F401

# ruff: noqa: F811


def openssl(folder, *commands):
    for command in commands:
        subprocess.run(["openssl", *command.split()], cwd=folder, check=True, capture_output=True)


def version_1_client(folder, certificate):
    cert, _ = certificate
    new = "req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    # Newer versions of OpenSSL write version 3, unless `req` is told otherwise and has no
    # extensions to add from its default configuration.
    help_text = subprocess.run(["openssl", "req", "-help"], capture_output=True, text=True)
    is_newer = "-x509v1" in help_text.stdout + help_text.stderr
    sign = "req -x509v1 -config /dev/null" if is_newer else "x509 -req"
    openssl(
        folder,
        f"{new} -x509 -subj /CN=authority -keyout ca.key -out ca",
        f"{new} -subj /CN=client -keyout key -out request",
        f"{sign} -in request -CA ca -CAkey ca.key -out crt",
    )
    text = subprocess.check_output(["openssl", "x509", "-in", f"{folder}/crt", "-noout", "-text"])
    assert b"Version: 1 " in text

    options = dict(ssl_ca_certs=cert, ssl_certfile=f"{folder}/crt", ssl_keyfile=f"{folder}/key")
    return ["--tls-ca-cert-file", f"{folder}/ca"], options


def p521_client(folder, certificate):
    new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes"
    openssl(folder, f"{new} -subj /CN=client -keyout key -out crt")
    files = dict(ssl_certfile=f"{folder}/crt", ssl_keyfile=f"{folder}/key")
    return ["--tls-ca-cert-file", f"{folder}/crt"], dict(ssl_ca_certs=certificate[0], **files)


def trusted_certificate_file(folder, certificate):
    openssl(folder, f"x509 -in {certificate[0]} -addtrust serverAuth -out ca")
    return ["--tls-auth-clients", "no"], dict(ssl_ca_certs=f"{folder}/ca")


def self_signed(folder, certificate):
    return ["--tls-auth-clients", "no"], dict(ssl_cert_reqs="none")


def old_cipher(folder, certificate):
    cipher = ["--tls-protocols", "TLSv1.2", "--tls-ciphers", "ECDHE-ECDSA-AES128-SHA256"]
    return ["--tls-auth-clients", "no", *cipher], dict(ssl_ca_certs=certificate[0])


# The set-ups in which only redis-py completes TLS.
RELAYED = [version_1_client, p521_client, trusted_certificate_file, old_cipher, self_signed]


class TlsSite(Site):
    """A server to which the native client cannot connect. It needs no proxy."""

    def __init__(self, stack, folder, monkeypatch, certificate, set_up):
        self.stack, self.folder, self.commands, self.skipped = stack, folder, [], 0
        self.port = stack.enter_context(servers.reserved_port())
        arguments, options = set_up(folder, certificate)
        self.listen = ["--port", "0", "--tls-port", str(self.port), *arguments]
        self.listen += ["--tls-cert-file", certificate[0], "--tls-key-file", certificate[1]]

        options |= dict(host="127.0.0.1", port=self.port, ssl=True, retry=Retry(NoBackoff(), 1))
        self.admin = stack.enter_context(redis.Redis(**options))
        self.client = stack.enter_context(
            compat.Redis(username="app", password="secret", **options)
        )
        self.start()

        clock = SimpleNamespace(monotonic=lambda: _clock.monotonic() + self.skipped)
        monkeypatch.setattr(_server, "_clock", clock)

    def restart(self):
        self.process.kill()
        self.process.wait()
        self.start()

    def failed_handshakes(self):
        log = Path(f"/proc/{self.process.pid}/fd/1")
        return log.read_text().count("Error accepting a client connection")


@pytest.fixture
def tls(set_up, mode, tmp_path, monkeypatch, certificate):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", mode)
    with contextlib.ExitStack() as stack:
        yield TlsSite(stack, tmp_path, monkeypatch, certificate, set_up)


@pytest.mark.parametrize("mode", ["default", "strict", "off"])
@pytest.mark.parametrize("set_up", RELAYED)
def test_tls_that_only_redis_py_completes(tls, set_up, mode, caplog):
    tls.mark(seconds_ago=3600)
    for _ in range(2):
        for timeout in (None, 30, None):
            with tls.client.lock("k", timeout=timeout, blocking=False):
                assert (tls.client.ttl("k") == -1) == (timeout is None)
        tls.skipped += 60
    [warning] = caplog.messages
    assert "only redis-py accepts" in warning


@pytest.mark.parametrize("mode", ["default", "strict"])
@pytest.mark.parametrize("set_up", RELAYED)
def test_restart_is_quarantined_without_native_tls(tls):
    tls.mark(seconds_ago=3600)
    assert tls.client.lock("app:k").acquire(blocking=False)
    tls.restart()
    assert not tls.is_granted()
    tls.forget()
    assert not tls.is_granted()


@pytest.mark.parametrize("mode", ["strict"])
@pytest.mark.parametrize("set_up", [version_1_client])
@pytest.mark.parametrize("marker", ["", "seen {own} {now}", "seen {other} 1", "member {other} 1"])
def test_strict_mode_without_native_tls_waits_for_one_quarantine(tls, marker, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "600s")
    if marker:
        values = dict(own=tls.admin.info()["run_id"], other="a" * 40, now=int(time.time() * 1000))
        tls.admin.set(MARKER, f"{marker.format(**values)} 600000")
    for _ in range(2):
        assert not tls.is_granted()
        tls.forget()

    # As if the quarantine had passed while no process was running.
    state, run_id, since, max_ttl = tls.admin.get(MARKER).decode().split()
    tls.admin.set(MARKER, f"{state} {run_id} {int(since) - 700_000} {max_ttl}")
    for _ in range(2):
        assert tls.is_granted()
        tls.forget()


@pytest.mark.parametrize("mode", ["strict"])
@pytest.mark.parametrize("set_up", [version_1_client])
def test_strict_mode_without_native_tls_serves_a_client_that_cannot_write(tls):
    with acl("resetkeys ~app:* %R~*")(tls):
        assert not tls.is_granted()
        tls.mark(seconds_ago=3600)
        assert tls.is_granted()


@pytest.mark.parametrize("mode", ["default", "strict"])
@pytest.mark.parametrize("set_up", [version_1_client])
@pytest.mark.parametrize("rules", ["-info", "resetkeys ~app:*"])
def test_unwatched_server_without_native_tls_gets_each_warning_once(tls, rules, caplog):
    with acl(rules)(tls):
        for _ in range(2):
            with tls.client.lock("app:k", blocking=False):
                tls.skipped += 60
    assert sorted("would go unnoticed" in text for text in caplog.messages) == [False, True]


@pytest.mark.parametrize("mode", ["default", "strict"])
@pytest.mark.parametrize("set_up", [version_1_client, old_cipher])
def test_first_tries_without_native_tls_have_one_winner(tls, caplog):
    tls.mark(seconds_ago=3600)
    with ThreadPoolExecutor(12) as pool:
        tries = pool.map(lambda _: tls.client.lock("k").acquire(blocking=False), range(12))
        assert sum(tries) == 1
    assert len(caplog.messages) == 1


@pytest.mark.parametrize("mode", ["default"])
@pytest.mark.parametrize("set_up", [trusted_certificate_file])
def test_native_clients_return_once_tls_is_mended(tls, certificate, logged):
    assert tls.is_granted()
    shutil.copy(certificate[0], tls.folder / "ca")
    tls.skipped += 60
    with tls.client.lock("k"):
        assert tls.admin.ttl("k") > 0
    logged("watched for restarts again")


@pytest.mark.parametrize("mode", ["default"])
@pytest.mark.parametrize("set_up", [old_cipher])
def test_failed_rollback_without_native_tls_keeps_the_quarantine(tls, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    tls.mark(seconds_ago=0)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(compat.Lock, "do_acquire", interrupt)
        tls.is_granted()
    assert not tls.is_granted()


@pytest.mark.parametrize(
    ("set_up", "mode"), [(self_signed, "default"), (self_signed, "off"), (old_cipher, "default")]
)
def test_idle_process_leaves_an_untrusted_server_alone(tls):
    with tls.client.lock("k"):
        assert not tls.client.lock("k").acquire(blocking_timeout=0.2)
    time.sleep(1)  # The monitor keeps a client until its next tick.
    first = tls.failed_handshakes()
    with tls.client.lock("k"):
        time.sleep(3)
    assert tls.failed_handshakes() == first > 0

    tls.skipped += 60
    with tls.client.lock("k"):
        servers.wait_until(lambda: tls.failed_handshakes() > first)


@pytest.mark.parametrize(("set_up", "mode"), [(old_cipher, "default")])
def test_quarantine_does_not_repeat_a_refused_handshake(tls, monkeypatch):
    tls.mark(seconds_ago=0)
    assert not tls.is_granted()
    monkeypatch.setattr(_mirror, "single_for", lambda *_, **__: pytest.fail("it has connected"))
    assert not any(tls.is_granted(after=2) for _ in range(5))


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
