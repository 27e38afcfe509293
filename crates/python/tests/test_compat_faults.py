"""The compatible lock while its native client is missing or misdirected, and afterwards."""

import asyncio
import contextlib
import re
import shutil
import subprocess
import time
from types import SimpleNamespace

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import servers
from proxy import Proxy
from quorumlock import Redlock, compat
from quorumlock._runtime import _clock
from quorumlock.compat import _mirror, _server

MARKER = "quorumlock:member"
USER = "--user app on >secret ~* &* +@all".split()


class Site:
    """A server and a client with one direct connection. Native clients pass through a proxy."""

    def __init__(self, stack, folder, monkeypatch, certificate=None):
        self.stack, self.folder, self.monkeypatch = stack, folder, monkeypatch
        self.port = stack.enter_context(servers.reserved_port())
        self.proxy = stack.enter_context(contextlib.closing(Proxy(self.port)))
        self.listen, options = ["--port", str(self.port)], {"retry": Retry(NoBackoff(), 1)}
        if certificate:
            self.authority = shutil.copy(certificate[0], folder / "authority")
            self.listen = f"--port 0 --tls-port {self.port} --tls-auth-clients no".split()
            self.listen += ["--tls-cert-file", certificate[0], "--tls-key-file", certificate[1]]
            options |= dict(ssl=True, ssl_cert_reqs="none", ssl_ca_certs=str(self.authority))
        self.admin = stack.enter_context(redis.Redis("127.0.0.1", self.port, **options))
        self.client = compat.Redis("127.0.0.1", self.port, 0, "secret", username="app", **options)
        stack.enter_context(self.client)
        # The commands of the present fault, which a restart must not end.
        self.commands = []
        self.start()
        self.native = self.client.get_connection_kwargs()
        self.native["port"] = self.proxy.port
        self.skipped = 0
        clock = SimpleNamespace(monotonic=lambda: _clock.monotonic() + self.skipped)
        monkeypatch.setattr(_server, "_clock", clock)

    def start(self):
        command = ["redis-server", "--bind", "127.0.0.1", "--save", "", *self.listen, *USER]
        started = servers.process(command, "eady to accept connections", cwd=self.folder)
        self.process = self.stack.enter_context(started)
        assert self.client.ping() and self.admin.ping()
        for command in self.commands:
            self.admin.execute_command(*command.split())

    def restart(self):
        target, self.proxy.target = self.proxy.target, None
        self.process.kill()
        self.process.wait()
        self.start()
        self.proxy.target = target

    def mark(self, seconds_ago, run_id=None, max_ttl=60_000):
        """Records a restart."""
        run_id, since = run_id or self.admin.info()["run_id"], time.time() - seconds_ago
        self.admin.set(MARKER, f"member {run_id} {since * 1000:.0f} {max_ttl}")

    def forget(self):
        """As in a new process."""
        for memory in (_mirror._kept, _mirror._live, _server._histories, _server._servers):
            memory.clear()

    def is_granted(self, after=0):
        self.skipped += after
        lock = self.client.lock("app:k", timeout=30)
        try:
            assert lock.acquire(blocking=False)
        except redis.ConnectionError as error:
            assert re.search("quarantined|may have lost", str(error))
            assert not self.admin.exists("app:k")
            return False
        lock.release()
        return True


def is_roll_call(marker):
    """Whether the marker begins one, or is the result of one."""
    return marker.startswith("fresh") or marker.endswith(" 060000")


def configured(begin, end):
    @contextlib.contextmanager
    def fault(site):
        site.admin.execute_command(*begin.split())
        site.commands = [begin]
        yield
        site.admin.execute_command(*end.split())
        site.commands = []

    return fault


def acl(rules):
    return configured(f"ACL SETUSER app {rules}", "ACL SETUSER app >secret allkeys +@all")


def patched(change):
    @contextlib.contextmanager
    def fault(site):
        with site.monkeypatch.context() as patch:
            change(site, patch)
            yield

    return fault


def variable(name, value):
    return patched(lambda site, patch: patch.setenv(name, value))


@patched
def closed(site, patch):
    patch.setattr(site.proxy, "target", None)


@patched
def silent(site, patch):
    patch.setitem(site.native, "socket_connect_timeout", 0.2)
    patch.setattr(site.proxy, "drops_packets", True)


@patched
def other_server(site, patch):
    """The old socket stays open afterwards, as after a change in DNS."""
    patch.setattr(site.proxy, "target", site.stack.enter_context(servers.redis(*USER)).port)


@patched
def other_database(site, patch):
    """As after SELECT."""
    patch.setitem(site.native, "db", 3)


@contextlib.contextmanager
def untrusted(site):
    right = site.authority.read_text()
    create = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=other -keyout key -out authority"
    subprocess.run(create.split(), cwd=site.folder, check=True)
    yield
    site.authority.write_text(right)


full = configured("CONFIG SET maxclients 2", "CONFIG SET maxclients 100")

# Each fault, its warning, and whether a restart is still quarantined.
FAULTS = {
    "maxclients": (full, "max number of clients", True),
    "maxclients with TLS": (full, "maxclients", True),
    "closed connections": (closed, "connection", True),
    "dropped packets": (silent, "native client fails", True),
    "changed password": (acl("resetpass >new"), "WRONGPASS", True),
    "EVAL forbidden": (acl("-eval"), "'eval'", True),
    "INFO all too": (acl("-eval -info +info|server +info|replication"), "'eval'", True),
    "invalid setting": (variable("QUORUMLOCK_FENCE_JUMP", "7"), "FENCE_JUMP", True),
    "missing file": (variable("QUORUMLOCK_TLS_CA", "no-certificate"), "tls_ca", True),
    "another server": (other_server, "another server", True),
    "another database": (other_database, "SELECT", True),
    "marker forbidden": (acl("resetkeys ~app:*"), MARKER, False),
    "unknown issuer with TLS": (untrusted, "only redis-py accepts", True),
}


@pytest.fixture
def name():
    return "a test without a row"


@pytest.fixture
def site(name, tmp_path, monkeypatch, certificate, caplog):
    caplog.set_level("INFO", "quorumlock")
    with contextlib.ExitStack() as stack:
        yield Site(stack, tmp_path, monkeypatch, certificate if "TLS" in name else None)


@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_named_and_stops_no_lock(site, name, caplog):
    fault, cause, _ = FAULTS[name]
    site.mark(seconds_ago=3600)
    with fault(site):
        assert site.is_granted() and site.is_granted()
        assert cause in caplog.text and len(caplog.messages) == 1
        assert site.is_granted(after=60) and len(caplog.messages) == 1


@pytest.mark.parametrize("name", FAULTS)
def test_restart_during_the_fault(site, name):
    fault, _, is_protected = FAULTS[name]
    site.mark(seconds_ago=3600)
    with fault(site):
        assert site.is_granted()
        site.restart()
        assert site.is_granted() != is_protected
        assert site.admin.exists(MARKER) == is_protected
        site.forget()
        assert site.is_granted() != is_protected


@pytest.mark.parametrize("name", FAULTS)
def test_everything_returns_after_the_fault(site, name, caplog):
    def is_watched():
        assert site.is_granted(after=60)
        return "watched for restarts again" in caplog.text

    site.mark(seconds_ago=3600)
    with FAULTS[name][0](site):
        assert site.is_granted()
    servers.wait_until(is_watched)
    with site.client.lock("app:k"):
        assert site.admin.ttl("app:k") > 0
    site.restart()
    servers.wait_until(lambda: site.admin.exists(MARKER))  # Without an acquisition.
    site.forget()
    assert not site.is_granted()


@pytest.mark.parametrize("mode", ["watchful", "strict"])
def test_cautious_mode_quarantines_a_flush_during_the_fault(site, mode, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", mode)
    site.mark(seconds_ago=3600)
    with full(site):
        assert site.is_granted()
        site.admin.flushall()
        assert not site.is_granted(after=1)


def test_flush_during_the_fault_waits_for_the_holders_of_other_processes(site):
    site.mark(seconds_ago=3600)
    with Redlock(f"redis://127.0.0.1:{site.port}") as native, closed(site):
        held = native.lock("app:k").acquire()
        site.admin.flushall()
        assert not site.client.lock("app:k", timeout=30).acquire(blocking=False)
        held.release()


def test_roll_call_during_the_fault_waits_for_a_subscriber_that_does_not_answer(site):
    site.mark(seconds_ago=3600)
    with site.admin.pubsub() as frozen:
        frozen.subscribe("quorumlock:roll:0")
        assert frozen.get_message(timeout=20)
        with closed(site), pytest.raises(redis.ConnectionError, match="1 holder that has not"):
            site.admin.flushall()
            site.client.lock("app:k", timeout=30).acquire(blocking=False)


def test_known_restart_overrides_the_roll_call_of_a_newcomer(site):
    assert site.is_granted()
    with closed(site):
        site.restart()
        site.admin.set(
            MARKER, f"fresh {site.admin.info()['run_id']} {time.time() * 1000:.0f} 60000"
        )
    assert not site.is_granted()


def test_invalid_marker_stops_no_lock_and_hides_no_restart(site):
    site.admin.set(MARKER, "nonsense")
    assert site.is_granted() and site.admin.get(MARKER) == b"nonsense"
    site.admin.save()
    site.restart()
    assert not site.is_granted()


@pytest.mark.parametrize("fault", [full, acl("resetkeys ~app:* %R~*")], ids=["full", "read-only"])
@pytest.mark.parametrize("mode", ["default", "watchful", "strict"])
def test_quarantine_ends_during_the_fault(site, mode, fault, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", mode)
    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "300ms")
    site.mark(seconds_ago=3600, max_ttl=300)
    with fault(site):
        assert site.client.lock("app:k", timeout=30).acquire(blocking_timeout=10)
        site.restart()
        began = time.monotonic()
        assert site.client.lock("app:k", timeout=30).acquire(blocking_timeout=10)
        assert time.monotonic() - began >= 0.3


@pytest.mark.parametrize(
    ("marker", "is_granted"),
    [
        (dict(seconds_ago=5), False),
        (dict(seconds_ago=5, max_ttl=1000), True),
        (dict(seconds_ago=100, max_ttl=600_000), False),
        (dict(seconds_ago=3600, run_id="a" * 40), False),
    ],
)
def test_marker_counts_during_the_fault(site, marker, is_granted):
    with full(site):
        site.mark(**marker)
        assert site.is_granted() == is_granted
        site.admin.flushall()
        assert site.is_granted() == is_granted


@pytest.mark.parametrize(("max_ttl", "is_granted"), [(1000, True), (600_000, False)])
def test_client_that_cannot_write_dates_a_restart_by_the_uptime(site, max_ttl, is_granted):
    site.mark(seconds_ago=3600, run_id="a" * 40, max_ttl=max_ttl)
    servers.wait_until(lambda: site.admin.info()["uptime_in_seconds"] > 2)
    with acl("resetkeys ~app:* %R~*")(site):
        assert [site.is_granted(after=60) for _ in range(3)] == [is_granted] * 3


def test_quarantine_that_another_client_begins_during_the_fault(site):
    with full(site):
        assert site.is_granted()
        site.mark(seconds_ago=0)
        assert not site.is_granted()


def test_fault_is_logged_only_if_it_outlasts_the_quarantine(site, caplog):
    assert site.is_granted()
    with closed(site):
        site.restart()
        assert not site.is_granted()
        assert "only by acquisitions" not in caplog.text
        site.mark(seconds_ago=3600)
        assert site.is_granted() and "only by acquisitions" in caplog.text


def test_new_process_notices_a_promotion_during_the_fault(site):
    site.mark(seconds_ago=3600)
    with full(site), servers.reserved_port() as unused:
        site.admin.replicaof("127.0.0.1", unused)
        site.admin.replicaof("NO", "ONE")
        assert not site.is_granted()
        site.mark(seconds_ago=3600)  # As `masters admit` would.
        assert site.is_granted()


@pytest.mark.parametrize("rules", ["-info", "-time"])
def test_restart_is_quarantined_under_a_narrow_acl(site, rules):
    with acl(rules)(site):
        assert site.is_granted()
        site.restart()
        servers.wait_until(lambda: site.admin.exists(MARKER))
        assert not site.is_granted()


@pytest.mark.parametrize("rules", ["-info", "resetkeys ~app:*"])
def test_protection_returns_as_soon_as_the_acl_allows(site, rules):
    with acl(rules)(site):
        assert site.is_granted()
    assert site.client.lock("app:k", timeout=50).acquire(blocking=False)
    site.restart()
    assert not site.is_granted()


@pytest.mark.wide
def test_idle_handle_retries_a_forbidden_reading_only_at_its_next_lock(site):
    def denials():
        return sum(entry["count"] for entry in site.admin.acl_log())

    with acl("resetkeys ~app:*")(site):
        assert site.is_granted()
        first = denials()
        time.sleep(70)
        assert denials() == first
    assert site.is_granted(after=60)
    servers.wait_until(lambda: site.admin.exists(MARKER))


def test_dropped_idle_socket_does_not_stall_an_acquisition(site, caplog):
    site.native.update(socket_timeout=10, socket_connect_timeout=10)
    assert site.is_granted()
    site.proxy.drops_packets, began = True, time.monotonic()
    assert site.is_granted(after=60)
    assert time.monotonic() - began < 8 and "no answer" in caplog.text


@pytest.mark.parametrize("name", ["TLS"])
def test_untrusted_certificate_after_a_trusted_one_keeps_the_quarantine(site):
    assert site.is_granted()
    with untrusted(site):
        _server.server_of(site.client).replace_handle()  # The next one reads the file.
        assert site.is_granted(after=60)
        site.restart()
        assert not site.is_granted()


def test_restart_does_not_quarantine_the_other_server(site):
    with other_server(site), redis.Redis("127.0.0.1", site.proxy.target) as other:
        site.mark(seconds_ago=5)
        assert not site.is_granted() and not site.is_granted(after=1)
        assert is_roll_call(other.get(MARKER).decode())


def test_waiter_ignores_the_holder_on_the_other_server(site):
    with other_server(site), redis.Redis("127.0.0.1", site.proxy.target) as other:
        other.set("app:k", "theirs", ex=600)
        assert site.client.lock("app:k", timeout=0.3).acquire()
        began = time.monotonic()
        assert site.client.lock("app:k", timeout=30).acquire(blocking_timeout=20)
        assert time.monotonic() - began < 10


def test_watchdog_reconnects_without_restart_protection(site, monkeypatch, caplog):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", "off")
    with other_server(site), site.client.lock("app:k"):
        assert site.admin.ttl("app:k") == -1 and "another server" in caplog.text
    site.skipped += 60
    with site.client.lock("app:k"):
        assert site.admin.ttl("app:k") > 0


def test_server_that_is_down_during_the_fault_raises_redis_pys_error(site):
    with full(site):
        assert site.is_granted()
        site.process.kill()
        site.process.wait()
        with pytest.raises(redis.ConnectionError, match="refused"):
            site.client.lock("app:k", timeout=30).acquire()
        site.start()


@pytest.mark.parametrize(
    "options",
    [
        {"protocol": 2},
        pytest.param({"protocol": 3, "decode_responses": True}, marks=pytest.mark.wide),
    ],
)
def test_a_thousand_tries_during_the_fault_have_one_winner(site, options, caplog):
    async def main():
        url = f"redis://app:secret@127.0.0.1:{site.port}"
        pool = redis.asyncio.BlockingConnectionPool.from_url(url, timeout=None, **options)
        async with redis.asyncio.Redis.from_pool(pool) as client:
            tries = (compat.AsyncLock(client, "k", 300).acquire(False) for _ in range(1000))
            return await asyncio.gather(*tries)

    with acl("-eval")(site):
        assert sum(asyncio.run(main())) == 1
    assert caplog.text.count("native client fails") == 1 and "flush" not in caplog.text
