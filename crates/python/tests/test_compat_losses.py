"""The compatible lock when a running server loses a held key, or its holder dies."""

import contextlib
import time

import pytest
import redis
from redis.backoff import NoBackoff
from redis.exceptions import LockNotOwnedError
from redis.retry import Retry

import servers
from quorumlock import LockHeld, Redlock, compat

LEDGER = "quorumlock:ledger"


@contextlib.contextmanager
def cache(policy="volatile-lru"):
    """Yields a server that can evict, and a client."""
    with servers.master("--maxmemory", "8mb", "--maxmemory-policy", policy) as server:
        with compat.Redis.from_url(server.url) as client:
            yield server, client


def evict(client):
    """Evicts whatever the policy allows."""
    client.set("page", "cached", ex=600)
    client.config_set("maxmemory", 1)
    servers.wait_until(lambda: not client.exists("page"))
    client.config_set("maxmemory", "8mb")


def is_granted(client, **options):
    """A quarantine counts as a refusal."""
    lock = client.lock("k", **options)
    with contextlib.suppress(redis.ConnectionError):
        if lock.acquire(blocking=False):
            lock.release()
            return True
    return False


def heartbeats(client):
    return [field for field in client.hkeys(LEDGER) if b"heartbeat" in field]


def django(url):
    return f"""
        import django.conf, logging, redis
        logging.disable()
        options = {{"REDIS_CLIENT_CLASS": "quorumlock.compat.Redis"}}
        backend = dict(BACKEND="django_redis.cache.RedisCache", LOCATION={url!r}, OPTIONS=options)
        django.conf.settings.configure(CACHES={{"default": backend}})
        from django.core.cache import cache
    """


@pytest.mark.parametrize(
    ("hold", "outcome"),
    [
        ("lock = cache.lock('k').__enter__()", "False"),
        ("lock = cache.lock('k', timeout=50).__enter__()", "False"),
        ("lock = cache.lock('k', timeout=0.5); lock.acquire(); lock.extend(50)", "False"),
        # Another process may have released this one, so its key is not put back.
        ("cache.lock('k', timeout=3600).acquire(token='mine')", "quarantined after a flush"),
    ],
)
def test_cache_clear_gives_no_second_holder(program, hold, outcome):
    with servers.master() as server:
        code = f"""
        with cache.lock("earlier", timeout=50):
            pass
        {hold}
        print("held")
        input()
        """
        holder = program(django(server.url) + code)
        holder.expect("held")
        code = """
        cache.clear()
        try:
            print(cache.lock("k", timeout=50).acquire(blocking=False))
        except redis.ConnectionError as error:
            print(error)
        """
        assert outcome in program(django(server.url) + code).stdout.read()


@pytest.mark.parametrize("timeout", [None, 50])
def test_block_may_end_with_a_flush_but_not_with_a_delete(timeout):
    with servers.master() as server, compat.Redis.from_url(server.url) as client:
        for _ in range(2):
            with client.lock("k", timeout=timeout):
                client.flushdb()
        with pytest.raises(LockNotOwnedError), client.lock("k", timeout=timeout):
            client.delete("k")


def test_wait_in_the_queue_does_not_prolong_the_next_flush():
    with servers.master() as server, compat.Redis.from_url(server.url) as client:
        client.set("k", "other", px=1500)
        with client.lock("k", timeout=50):
            pass
        client.flushdb()
        assert is_granted(client, timeout=50)


@pytest.mark.parametrize("has_replica", [False, True])
def test_flush_without_a_holder_costs_only_a_roll_call(has_replica):
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(servers.master("--repl-diskless-sync-delay", "0"))
        client = stack.enter_context(compat.Redis.from_url(server.url))
        assert is_granted(client, timeout=30) and is_granted(client)
        if has_replica:
            stack.enter_context(servers.redis("--replicaof", "127.0.0.1", str(server.port)))
            servers.wait_until(lambda: client.info()["connected_slaves"])

        for timeout in (30, None):
            began = time.monotonic()
            client.flushdb()
            assert is_granted(client, timeout=timeout)
            assert time.monotonic() - began > 1.9


def test_mode_off_spares_a_test_suite_the_pause(monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", "off")
    with servers.redis() as server, compat.Redis.from_url(server.url) as client:
        assert client.lock("k", timeout=50).acquire()
        client.flushdb()
        assert is_granted(client, timeout=30) and is_granted(client) and not client.keys()


def test_roll_call_does_not_shorten_the_lock():
    with servers.redis() as server, compat.Redis.from_url(server.url) as client:
        with client.lock("k", timeout=20, blocking=False):
            since = int(client.get("quorumlock:member").split()[2]) + 60_000
            assert client.pexpiretime("k") >= since + 2_000 + 20_000


@pytest.mark.parametrize("hold", ["__enter__()", "acquire()"])
def test_killed_holder_without_a_timeout_frees_the_lock(program, monkeypatch, hold):
    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "3s")
    with cache() as (server, client), Redlock(server.url) as redlock:
        holder = program(f"""
            import logging, quorumlock.compat
            logging.disable()
            lock = quorumlock.compat.Redis.from_url({server.url!r}).lock("k")
            lock.{hold}
            print("held")
            input()
        """)
        holder.expect("held")
        assert not client.lock("k", timeout=30).acquire(blocking_timeout=4)
        is_listed = redlock.status("k").state == "held"
        holder.stop()
        assert client.lock("k", timeout=30).acquire(blocking_timeout=20)
        assert is_listed == (hold == "__enter__()") and not heartbeats(client)


@pytest.mark.parametrize("timeout", [None, 0, 30, 3600])
@pytest.mark.parametrize("policy", ["volatile-lru", "allkeys-lru"])
@pytest.mark.parametrize("rights", ["+info", "-info"])
def test_eviction_gives_a_block_no_second_holder(policy, rights, timeout):
    with cache(policy) as (server, client), Redlock(server.url) as redlock:
        client.execute_command(f"ACL SETUSER app on >pw ~* &* +@all {rights}")
        with compat.Redis("127.0.0.1", server.port, username="app", password="pw") as app:
            with app.lock("k", timeout=timeout, raise_on_release_error=False):
                if policy == "allkeys-lru":  # The server would evict the marker too.
                    client.delete("k")
                else:
                    evict(client)
                assert client.exists("k") == (timeout == 0 and policy == "volatile-lru")
                assert not is_granted(client) and not is_granted(client, timeout=3600)
                if timeout != 0:
                    with pytest.raises(LockHeld):
                        redlock.lock("k", wait=0).acquire()
            assert is_granted(client)


@pytest.mark.parametrize("has_ledger", [False, True])
def test_lock_that_no_ledger_lists_gets_no_ttl(has_ledger, caplog):
    with cache() as (_, client):
        client.execute_command("ACL SETUSER default", "+hset" if has_ledger else "-hset")
        lock = client.lock("k")
        assert lock.acquire() if has_ledger else lock.__enter__()
        evict(client)
        assert client.ttl("k") == -1 and lock.owned() and not is_granted(client, timeout=30)
        assert len(heartbeats(client)) == has_ledger
        lock.release()
        assert not heartbeats(client)
    assert caplog.text.count("never expires") == (not has_ledger)


@pytest.mark.parametrize("policy", ["volatile-lru", "noeviction"])
def test_lock_without_a_timeout_survives_a_new_limit_or_policy(policy, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "3s")
    with servers.master("--maxmemory-policy", policy) as server:
        with compat.Redis.from_url(server.url) as client:
            lock = client.lock("k")
            assert lock.acquire()
            client.config_set("maxmemory-policy", "volatile-lru")
            servers.wait_until(lambda: client.ttl("k") == -1)

            evict(client)
            assert lock.owned() and not is_granted(client, timeout=30)
            lock.release()
            assert not heartbeats(client)


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
def test_watchdog_keeps_its_ttl_where_that_adds_no_risk(policy, caplog):
    with servers.master("--maxmemory", "8mb", "--maxmemory-policy", policy) as server:
        with compat.Redis.from_url(server.url) as client:
            lock = client.lock("k")
            assert lock.acquire() and client.ttl("k") > 0
            assert not client.hexists(LEDGER, "k") and not heartbeats(client)
            lock.release()
    assert not caplog.messages


def test_rival_that_sleeps_through_the_roll_call_of_a_new_ledger_stays_out():
    def is_over():
        since, entry = client.hmget(LEDGER, "quorumlock:since", "k")
        return since and entry and int(since) / 1e6 + 2.1 < time.time()

    class Paused(compat.Lock):
        def do_acquire(self, token):
            is_set = super().do_acquire(token)
            servers.wait_until(is_over)
            return is_set

    with cache("allkeys-lru") as (_, client), client.lock("k", 50, raise_on_release_error=False):
        client.delete("k", LEDGER)
        assert not Paused(client, "k", timeout=50).acquire(blocking=False)


def test_rival_without_a_native_client_respects_the_ledger(monkeypatch):
    with cache() as (server, client), client.lock("k", raise_on_release_error=False):
        evict(client)
        monkeypatch.setenv("QUORUMLOCK_TLS_CA", "no-certificate")
        with compat.Redis("127.0.0.1", server.port, socket_timeout=9) as rival:
            assert not is_granted(rival) and not is_granted(rival, timeout=30)


@pytest.mark.parametrize("method", ["release", "do_release"])
@pytest.mark.parametrize("timeout", [300, None])
def test_subclass_that_releases_by_itself_leaves_no_entry(method, timeout):
    own = type("Own", (compat.Lock,), {method: lambda self, *_: self.redis.delete(self.name)})
    with cache() as (_, client):
        with own(client, "k", timeout=timeout):
            assert client.hexists(LEDGER, "k")
        assert is_granted(client)


def test_subclass_that_does_not_release_keeps_its_entry():
    nested = type("Nested", (compat.Lock,), {"release": lambda self: None})
    with cache() as (_, client):
        with nested(client, "k", timeout=300) as lock:
            pass
        assert client.hexists(LEDGER, "k") and lock.owned()


def test_evicted_marker_is_no_loss_of_a_lock_that_was_handed_on():
    with cache("allkeys-lru") as (_, client):
        assert client.lock("task", timeout=3600).acquire()
        client.delete("task", "quorumlock:member")
        assert is_granted(client)


@pytest.mark.parametrize("policy", ["volatile-lru", "allkeys-lru"])
@pytest.mark.parametrize(("timeout", "token"), [(30, None), (0, None), (None, None), (None, "a=b")])
def test_a_bare_delete_frees_a_lock_that_was_handed_on(policy, timeout, token, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "3s")
    with cache(policy) as (_, client):
        assert client.lock("k", timeout=0.2).acquire()
        lock = client.lock("k", timeout=timeout)
        assert lock.acquire(token=token)  # It has waited, and so has had the library's token.

        # Neither a new ledger nor an extension enters it.
        with client.lock("listed"):
            client.delete(LEDGER)
            servers.wait_until(lambda: client.hexists(LEDGER, "listed"))
            entry = client.hget(LEDGER, "listed")
            servers.wait_until(lambda: client.hget(LEDGER, "listed") != entry)
        client.delete("k")
        assert is_granted(client, timeout=30)
        servers.wait_until(lambda: not heartbeats(client))
        with pytest.raises(redis.exceptions.LockNotOwnedError):
            lock.release()


@pytest.mark.parametrize("is_foreign", [False, True])
def test_ledger_follows_an_extension_and_a_release(is_foreign):
    def listed_for():
        return int(client.hget(LEDGER, "k").split(b":")[-1]) / 1000 - time.time()

    with cache() as (_, client), client.lock("k", timeout=10, raise_on_release_error=False) as lock:
        other = client.lock("k", timeout=10) if is_foreign else lock
        other.local.token = lock.local.token
        assert other.extend(3600) and 10 < listed_for() <= 30
        assert other.extend(9, replace_ttl=True) and 0 < listed_for() < 10
        other.release()
        assert is_granted(client) and not client.hexists(LEDGER, "k")


@pytest.mark.parametrize(
    ("hold", "timeout"), [("__enter__", 3600), ("__enter__", None), ("acquire", None)]
)
def test_evicted_lock_stays_taken_while_its_holder_lives(program, monkeypatch, hold, timeout):
    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "3s")
    with cache() as (server, client):
        holder = program(f"""
            import quorumlock.compat
            lock = quorumlock.compat.Redis.from_url({server.url!r}).lock("k", {timeout})
            lock.{hold}()
            print("held")
            input()
        """)
        holder.expect("held")
        evict(client)
        assert not client.lock("k", timeout=30).acquire(blocking_timeout=5)
        holder.stop()
        assert client.lock("k", timeout=30).acquire(blocking_timeout=20)


@pytest.mark.parametrize("timeout", [30, None])
def test_client_gets_the_only_free_connection(timeout, logged):
    class Slow(compat.Redis):
        def execute_command(self, *arguments, **options):
            time.sleep(0.05)  # Any native client that has been started connects meanwhile.
            return super().execute_command(*arguments, **options)

    with servers.redis("--maxclients", "1") as server:
        with Slow("127.0.0.1", server.port, retry=Retry(NoBackoff(), 0)) as client:
            with client.lock("k", timeout=timeout):
                assert (client.ttl("k") == -1) == (timeout is None)
                assert not client.lock("k").acquire(blocking_timeout=0.2)
            assert not client.exists("k")
    logged("never expires", "no watchdog", "max number of clients")
