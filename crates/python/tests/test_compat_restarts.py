"""What the compatible lock does when its server loses data, alone and beside the native lock."""

import asyncio
import contextlib
import json
import os
import re
import signal
import time

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import servers
from quorumlock import NoQuorum, Redlock, compat
from quorumlock.compat import _mirror, _script, _server
from releases import FIXTURES

MARKER = "quorumlock:member"


class Server:
    """A server that can restart at the same address."""

    def __init__(self, stack, folder):
        self.stack, self.folder = stack, folder
        self.port = stack.enter_context(servers.reserved_port())
        self.url = f"redis://127.0.0.1:{self.port}"
        self.client = stack.enter_context(
            compat.Redis("127.0.0.1", self.port, retry=Retry(NoBackoff(), 1))
        )
        self.start()

    def start(self):
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(self.port), "--save", ""]
        command += ["--repl-diskless-sync-delay", "0"]
        started = servers.process(command, "eady to accept connections", cwd=self.folder)
        self.process = self.stack.enter_context(started)

    def restart(self):
        os.kill(self.process.pid, signal.SIGKILL)
        self.process.wait()
        self.start()

    def add_replica(self):
        self.stack.enter_context(servers.redis("--replicaof", "127.0.0.1", str(self.port)))
        servers.wait_until(lambda: self.client.info().get("slave0", {}).get("state") == "online")
        servers.wait_until(lambda: not self.client.info()["rdb_bgsave_in_progress"])

    def is_granted(self, timeout=30):
        lock = self.client.lock("k", timeout=timeout)
        try:
            assert lock.acquire(blocking=False)
        except redis.ConnectionError as error:
            assert re.search("quarantined|may have lost", str(error))
            assert not self.client.exists("k")
            return False
        lock.release()
        return True

    def is_granted_natively(self, redlock):
        try:
            redlock.lock("native", ttl=1, wait=0).acquire().release()
        except NoQuorum:
            return False
        return True


@pytest.fixture
def server(tmp_path):
    with contextlib.ExitStack() as stack:
        yield Server(stack, tmp_path)


@pytest.fixture
def in_new_process(program, server):
    """Returns what a process without any history prints: warnings, and the outcome."""

    def run():
        child = program(f"""
            import redis, quorumlock.compat
            lock = quorumlock.compat.Redis.from_url({server.url!r}).lock(key, timeout=0.001)
            try:
                print(lock.acquire(blocking=False))
            except redis.ConnectionError as error:
                print(error)
        """)
        return child.stdout.read()

    return run


def flush(client):
    client.flushdb()


def test_watchful_mode_quarantines_after_a_flush(server, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", "watchful")
    assert server.is_granted()
    flush(server.client)
    assert not server.is_granted() and not server.is_granted()


def test_strict_mode_waits_for_a_new_server_and_after_a_flush(server, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", "strict")
    server.add_replica()
    assert not server.is_granted()
    run_id = server.client.info("server")["run_id"]
    server.client.set(MARKER, f"member {run_id} 1 60000")  # As `masters admit` would.
    servers.wait_until(server.is_granted)
    flush(server.client)
    assert not server.is_granted()


def test_quarantine_can_be_turned_off(server, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", "off")
    assert server.is_granted()
    server.restart()
    assert server.is_granted() and server.client.keys() == []


@pytest.mark.parametrize("saved", [False, True])
def test_restart_is_quarantined_even_if_a_flush_follows(server, saved):
    assert server.is_granted()
    if saved:
        server.client.save()
    server.restart()
    assert not server.is_granted() and not server.is_granted(timeout=None)
    flush(server.client)
    assert not server.is_granted()


def test_script_notices_a_restart_that_leaves_the_marker_as_it_was(server):
    server.add_replica()  # The snapshot then has the replication ID.
    assert server.is_granted()
    _mirror._kept.clear()  # Without the handle, nothing else can record the restart.
    servers.wait_until(lambda: len(server.client.client_list("normal")) == 1)
    server.client.save()
    server.restart()
    server.client.script_load(_script.ACQUIRE.text)
    assert not server.is_granted()


def test_idle_holder_protects_its_lock_across_an_empty_restart(server, in_new_process):
    assert server.client.lock("held", timeout=50).acquire()
    server.restart()
    servers.wait_until(lambda: server.client.exists(MARKER))
    assert "quarantined" in in_new_process()
    with Redlock(server.url) as redlock:
        assert not server.is_granted_natively(redlock)


def test_restart_that_a_newcomer_took_for_a_first_start(server):
    assert server.is_granted()
    server.restart()
    servers.wait_until(lambda: server.client.exists(MARKER))
    run_id = server.client.info("server")["run_id"]
    server.client.set(MARKER, f"member {run_id} 0 60000")
    assert not server.is_granted()


def test_promotion_is_quarantined(server):
    assert server.is_granted()
    with servers.reserved_port() as unused:
        server.client.replicaof("127.0.0.1", unused)
        with pytest.raises(redis.ReadOnlyError):
            server.is_granted()
        server.client.replicaof("NO", "ONE")
    assert not server.is_granted()


@pytest.mark.parametrize("commands", ["+@all", "-eval"], ids=["confirmed", "relayed"])
def test_promoted_server_grants_nothing_without_the_lineage(server, monkeypatch, commands):
    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "1s")
    server.client.execute_command("ACL SETUSER default resetkeys ~[^q]* ~quorumlock:[^l]*")
    server.client.execute_command("ACL SETUSER default", commands)
    assert server.is_granted()

    with servers.reserved_port() as unused:
        server.client.replicaof("127.0.0.1", unused)
        server.client.replicaof("NO", "ONE")
    with pytest.raises(redis.ConnectionError, match="~quorumlock:lineage"):
        server.client.lock("k", timeout=30).acquire(blocking_timeout=3)

    server.client.execute_command("ACL SETUSER default ~quorumlock:lineage")
    assert server.client.lock("k", timeout=30).acquire(blocking_timeout=30)


def test_acquire_waits_out_the_quarantine(server, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "1s")
    assert server.is_granted()
    began = time.monotonic()
    server.restart()
    with server.client.lock("k", timeout=30, sleep=60):
        assert time.monotonic() - began >= 1


def test_another_maximum_ttl_is_no_obstacle(server):
    with Redlock(server.url, max_ttl=120) as redlock:
        assert server.is_granted_natively(redlock)
        assert server.is_granted() and server.is_granted(timeout=None)
        assert server.is_granted_natively(redlock)


def test_released_flush_record_waives_no_quarantine(server):
    recorded = json.loads((FIXTURES / "0.1.2/flushed.json").read_text())
    _, run_id, since, _ = recorded[MARKER].split()
    own_id, now = server.client.info("server")["run_id"], str(int(time.time() * 1000))
    for key in recorded:
        server.client.set(key, recorded[key].replace(run_id, own_id).replace(since, now))
    assert not server.is_granted()


def test_user_of_the_released_acl_file_has_the_watchdog_and_the_quarantine(server):
    rules = (FIXTURES / "last-release/users.conf").read_text()
    rules = next(line for line in rules.splitlines() if line.startswith("user quorumlock "))
    allowed = [word for word in rules.split()[2:] if word[0] in "+~&"]
    assert "+eval" in allowed and "+evalsha" not in allowed
    server.client.execute_command("ACL SETUSER app on >secret", *allowed)
    with compat.Redis("127.0.0.1", server.port, username="app", password="secret") as client:
        with client.lock("locks:k"):
            assert 0 < server.client.ttl("locks:k") <= 30
        assert not server.client.exists("locks:k")
        server.client.set(MARKER, f"member {'0' * 40} 0 60000")  # As after a restart.
        with compat.Redis("127.0.0.1", server.port, username="app", password="secret") as client:
            _server._histories.clear()
            with pytest.raises(redis.ConnectionError, match="quarantined"):
                client.lock("locks:k").acquire(blocking=False)


@pytest.mark.parametrize("timeout", [30, None])
@pytest.mark.parametrize("commands", ["+@all", "-eval"], ids=["confirmed", "relayed"])
def test_service_that_refuses_info_in_scripts(server, monkeypatch, timeout, commands):
    """As Redis Cloud and Redis Software do."""
    text = _script.ACQUIRE.text.replace("read('info'", "read('refused'")
    assert text != _script.ACQUIRE.text
    monkeypatch.setattr(_script, "ACQUIRE", _script._script(text))
    server.client.execute_command("ACL SETUSER default", commands)
    assert server.is_granted(timeout)
    flush(server.client)
    assert server.is_granted(timeout)
    server.restart()
    assert not server.is_granted(timeout) and not server.is_granted(timeout)


@pytest.mark.parametrize("timeout", [30, None])
@pytest.mark.parametrize("rules", ["~* +@all -@dangerous", "~app:* +@all"])
def test_narrow_acl_does_not_fill_the_log(server, rules, timeout):
    def denials_after(cycles):
        for _ in range(cycles):
            with client.lock("app:k", timeout=timeout):
                assert client.ttl("app:k") > 0
        return sum(entry["count"] for entry in server.client.acl_log(100))

    server.client.execute_command("ACL SETUSER app on >secret", *rules.split())
    with compat.Redis("127.0.0.1", server.port, username="app", password="secret") as client:
        assert denials_after(2) == denials_after(20)


def test_grant_does_not_count_on_a_process_that_the_library_does_not_reach(server):
    assert server.is_granted()
    with servers.redis() as other, redis.Redis.from_url(other.url) as moved:
        moved.set(MARKER, server.client.get(MARKER))
        server.client.execute_command = moved.execute_command  # As after a change in DNS.
        assert not server.is_granted()


def test_restart_is_quarantined_without_the_handle_that_knew_the_server(server):
    assert server.is_granted()
    _mirror._kept.clear()  # As after a change of password.
    servers.wait_until(lambda: len(server.client.client_list("normal")) == 1)
    server.restart()
    assert not server.is_granted()
    with Redlock(server.url) as redlock:
        assert not server.is_granted_natively(redlock)


def test_restart_is_quarantined_when_no_new_handle_can_be_built(server):
    assert server.is_granted()
    login = redis.UsernamePasswordCredentialProvider("default", "any")
    server.client.get_connection_kwargs()["credential_provider"] = login
    server.restart()
    assert not server.is_granted()


def test_restart_while_idle_is_not_charged_to_a_later_flush(server, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "1s")
    assert server.is_granted()
    server.restart()
    servers.wait_until(lambda: server.client.exists(MARKER))
    server.add_replica()
    since = int(server.client.get(MARKER).split()[2]) / 1000
    servers.wait_until(lambda: time.time() > since + 2)
    flush(server.client)
    assert server.is_granted()


def test_a_thousand_first_tries_have_one_winner(server):
    async def main():
        pool = redis.asyncio.BlockingConnectionPool.from_url(server.url, timeout=None)
        async with redis.asyncio.Redis.from_pool(pool) as client:
            locks = [compat.AsyncLock(client, "k", timeout=300) for _ in range(1000)]
            return await asyncio.gather(*(lock.acquire(blocking=False) for lock in locks))

    assert sum(asyncio.run(main())) == 1


@pytest.mark.parametrize("keeps_data", [False, True])
def test_holder_is_unknown_after_a_restart(server, keeps_data):
    def is_quarantined():
        with contextlib.suppress(NoQuorum):
            return "quarantined" in redlock.status("k").unread.get("state", "")

    with Redlock(server.url) as redlock:
        lock = compat.Lock(redlock, "k", timeout=50)
        assert lock.acquire()
        if keeps_data:
            server.client.save()
        server.restart()
        servers.wait_until(is_quarantined)
        assert redlock.status("k").state == "unknown"
        for read in (lambda: redlock.holder("k"), redlock.election("k").leader):
            with pytest.raises(NoQuorum, match="quarantined"):
                read()
        if keeps_data:
            assert lock.locked() and lock.owned()
        else:
            with pytest.raises(redis.ConnectionError, match="quarantined"):
                lock.locked()
        with contextlib.suppress(redis.exceptions.LockNotOwnedError):
            lock.release()


def test_roll_call_is_logged_once_after_a_flush_but_not_on_a_new_server(server, caplog):
    with Redlock(server.url) as redlock:
        for count in (0, 1):
            assert server.is_granted_natively(redlock) and server.is_granted_natively(redlock)
            assert caplog.text.count("lost their restart markers") == count
            flush(server.client)


def test_a_restart_leaves_the_ttl_of_an_intact_compat_key_alone(tmp_path, caplog):
    with contextlib.ExitStack() as stack:
        server = Server(stack, tmp_path)
        kept, lost = (server.client.lock(name, timeout=50) for name in ("kept", "lost"))
        assert kept.acquire() and server.client.persist("kept")
        server.client.save()
        assert lost.acquire()
        server.restart()

        # An earlier acquisition could begin the quarantine itself, which allows no reclaim.
        servers.wait_until(lost.owned)

        # The next one logs the end of the pass.
        servers.wait_until(
            lambda: not server.is_granted() and "put 1 held lock back" in caplog.text
        )
        assert lost.owned() and server.client.ttl("kept") == -1
