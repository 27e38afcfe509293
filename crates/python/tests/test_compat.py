"""Tests that use `locks_of` or `make` also run on redis-py's own lock, the specification."""

import asyncio
import contextlib
import functools
import inspect
import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from unittest.mock import AsyncMock, MagicMock, patch

import pytest
import redis
import redis.asyncio
import valkey
import valkey.asyncio
from redis.backoff import NoBackoff
from redis.exceptions import LockError, LockNotOwnedError
from redis.retry import Retry

import servers
from quorumlock import InvalidArgument, Redlock, compat


@pytest.fixture(scope="module")
def client():
    with servers.redis("--requirepass", "p@ss, /#") as server:
        with redis.Redis("127.0.0.1", server.port, db=2, password="p@ss, /#") as connected:
            yield connected


class Blocking:
    """Calls an asyncio lock from a synchronous test."""

    def __init__(self, lock, run):
        self.lock, self.run = lock, run

    def __getattr__(self, name):
        found = getattr(self.lock, name)
        if not callable(found):
            return found

        async def call(*args, **kwargs):
            return await found(*args, **kwargs)

        return lambda *args, **kwargs: self.run(call(*args, **kwargs))

    def __enter__(self):
        self.run(self.lock.__aenter__())
        return self

    def __exit__(self, *exception):
        self.run(self.lock.__aexit__(*exception))


@pytest.fixture(
    params=[redis.lock.Lock, compat.Lock, compat.AsyncLock], ids=["theirs", "ours", "async"]
)
def locks_of(request):
    """Returns the method `lock` of a new client."""
    with asyncio.Runner() as runner, contextlib.ExitStack() as stack:

        def connect(**options):
            if request.param is not compat.AsyncLock:
                client = stack.enter_context(
                    redis.Redis("127.0.0.1", retry=Retry(NoBackoff(), 0), **options)
                )
                return functools.partial(client.lock, lock_class=request.param)
            retry = redis.asyncio.retry.Retry(NoBackoff(), 0)
            client = redis.asyncio.Redis(host="127.0.0.1", retry=retry, **options)
            stack.callback(lambda: runner.run(client.aclose()))
            return lambda *args, **kwargs: Blocking(
                client.lock(*args, lock_class=request.param, **kwargs), runner.run
            )

        yield connect


@pytest.fixture
def make(locks_of, client, key):
    options = client.get_connection_kwargs()
    return functools.partial(locks_of(**{k: options[k] for k in ("port", "db", "password")}), key)


@pytest.mark.parametrize("method", ["__init__", "acquire", "extend", "reacquire", "do_release"])
def test_same_parameters(method):
    def parameters(kind):
        found = inspect.signature(getattr(kind, method)).parameters.values()
        return [(each.name, each.default) for each in found if each.name != "replicas"]

    assert parameters(compat.Lock) == parameters(redis.lock.Lock)
    assert parameters(compat.AsyncLock) == parameters(redis.asyncio.lock.Lock)


def test_ownership(make, client, key):
    other = make(blocking_timeout=0.3)
    with make(timeout=30) as lock:
        assert client.get(key) == lock.local.token
        assert (lock.owned(), other.owned(), other.locked()) == (True, False, True)
        assert not other.acquire(blocking=False)
        with pytest.raises(LockError) as raised, other:
            pass
        assert raised.value.lock_name == key
    assert (lock.owned(), lock.locked(), lock.local.token) == (False, False, None)
    for call in (lock.release, lock.reacquire):
        with pytest.raises(LockError):
            call()


def test_extension(make, client, key):
    with make(timeout=20) as lock:
        client.expire(key, 10)
        assert lock.reacquire()
        assert 15 < client.ttl(key) < 25
        assert all(lock.extend(1) for _ in range(15))
        assert 30 < client.ttl(key) < 40
        assert lock.extend(50, replace_ttl=True)
        assert 45 < client.ttl(key) < 55
    with make() as lock, pytest.raises(LockError, match="no timeout"):
        lock.extend(1)


@pytest.mark.parametrize("timeout", [0.9, 9.5, 60, 61, 3600, 10**8])
def test_any_timeout_is_exact(make, client, key, timeout):
    began = time.monotonic()

    def assert_ttl(seconds):
        ttl = client.pttl(key) / 1000
        assert seconds - (time.monotonic() - began) - 0.01 <= ttl <= seconds

    with make(timeout=timeout) as lock:
        assert_ttl(timeout)
        lock.extend(100.5)
        assert_ttl(timeout + 100.5)
        lock.extend(20, replace_ttl=True)
        assert_ttl(20)
        lock.reacquire()
        assert_ttl(timeout)


@pytest.mark.parametrize("timeout", [None, 30])
def test_assigned_name_is_the_key(make, client, key, timeout):
    lock = make(timeout=timeout)
    getattr(lock, "lock", lock).name = f"{key}:new"
    with lock:
        assert (client.exists(key), client.exists(f"{key}:new")) == (0, 1)
    assert not client.exists(f"{key}:new")


def test_decimal_timeout(make, client, key):
    with make(timeout=Decimal(50)):
        assert 30 < client.ttl(key) <= 50


def test_assigned_name_and_decimals_on_several_masters(memory):
    lock = compat.Lock(memory, "old", timeout=Decimal(20))
    lock.name = "new"
    with lock:
        assert (memory.status("old").state, memory.status("new").state) == ("free", "held")
        assert lock.reacquire() and lock.extend(Decimal(30))
        assert lock.local.held.remaining > 30


def test_holder_without_expiry(make, client, key):
    with make(timeout=0) as lock:
        assert client.ttl(key) == -1
        assert lock.reacquire()
        assert not make().acquire(blocking=False)
        assert not make(timeout=5).acquire(blocking_timeout=0.25)
    client.set(key, "theirs")
    threading.Timer(0.2, client.delete, [key]).start()
    with make(timeout=5) as lock:
        assert lock.owned()


@pytest.mark.parametrize("timeout", [None, 0, 30, 3600])
@pytest.mark.parametrize("token", ["mine", b"\xff\0", "", "shared-" + "0" * 32])
def test_callers_token(make, client, key, timeout, token):
    lock, stored = make(timeout=timeout), token if isinstance(token, bytes) else token.encode()
    assert lock.acquire(token=token)
    assert client.get(key) == lock.local.token == stored
    assert not make().acquire(token=token, blocking=False)
    lock.release()
    assert not lock.locked()


def test_another_object_extends_and_releases_by_token(make, client, key):
    assert make(timeout=30).acquire(token="job 7")
    other = make(timeout=30)
    other.local.token = b"job 7"
    assert other.extend(100)
    assert client.ttl(key) > 100
    other.do_release("job 7")
    assert not other.locked()


@contextlib.contextmanager
def stalled(server, seconds):
    os.kill(server.pid, signal.SIGSTOP)
    resume = threading.Timer(seconds, os.kill, [server.pid, signal.SIGCONT])
    resume.start()
    yield
    resume.cancel()
    os.kill(server.pid, signal.SIGCONT)


@pytest.mark.parametrize("timeout", [None, 30])
def test_stall_within_the_clients_timeout(locks_of, timeout, caplog):
    with servers.redis() as server, contextlib.ExitStack() as stack:
        lock = locks_of(port=server.port, socket_timeout=10)("k", timeout=timeout)
        with lock:
            stack.enter_context(stalled(server, 1.3))
        assert not lock.locked()
    assert "not confirmed" not in caplog.text


def test_stall_beyond_the_clients_timeout(locks_of):
    with servers.redis() as server:
        lock = locks_of(port=server.port, socket_timeout=0.3)("k", timeout=30)
        with stalled(server, 100), pytest.raises(redis.TimeoutError):
            lock.acquire()


def test_server_goes_down_during_a_wait(locks_of):
    with servers.redis() as server:
        make = locks_of(port=server.port)
        assert make("k", timeout=50).acquire()
        threading.Timer(0.2, os.kill, [server.pid, signal.SIGKILL]).start()
        with pytest.raises(redis.ConnectionError):
            make("k", timeout=50).acquire()


@pytest.mark.parametrize("timeout", [None, 30])
def test_unconfirmed_release_does_not_fail_finished_work(timeout, logged):
    with (
        servers.redis() as server,
        redis.Redis(
            "127.0.0.1", port=server.port, retry=Retry(NoBackoff(), 0), socket_timeout=0.5
        ) as client,
    ):
        with compat.Lock(client, "k", timeout=timeout):
            os.kill(server.pid, signal.SIGKILL)
        logged("release not confirmed")


@pytest.mark.parametrize("token", [None, "mine"])
def test_watchdog_extends_a_lock_without_timeout(monkeypatch, token):
    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "1500ms")
    with servers.redis() as server, redis.Redis("127.0.0.1", port=server.port) as client:
        lock = compat.Lock(client, "k")
        assert lock.acquire(token=token)
        expiry = client.pexpiretime("k")
        assert 0 < client.pttl("k") <= 1500
        servers.wait_until(lambda: client.pexpiretime("k") > expiry + 400)
        lock.release()


def test_long_timeout_leaves_the_maximum_ttl_alone(client, key):
    with compat.Lock(client, key, timeout=3600):
        port = client.get_connection_kwargs()["port"]
        with Redlock(f"redis://:p%40ss%2C%20%2F%23@127.0.0.1:{port}/2") as redlock:
            with redlock.lock(key + "2", ttl=60, wait=10) as held:
                assert held.is_held


def test_restarted_server_is_quarantined(tmp_path):
    with (
        servers.redis("--dir", str(tmp_path)) as server,
        redis.Redis("127.0.0.1", port=server.port) as client,
    ):
        with compat.Lock(client, "k", timeout=3600):
            pass
        client.save()
    with (
        servers.redis("--dir", str(tmp_path)) as server,
        redis.Redis("127.0.0.1", port=server.port) as client,
    ):
        with pytest.raises(redis.ConnectionError, match="quarantine"):
            compat.Lock(client, "k", timeout=3600).acquire(blocking=False)


def test_release_wakes_waiters(client, key):
    with client.pubsub() as messages:
        messages.subscribe(f"quorumlock:free:{key}")
        assert messages.get_message(timeout=60)["type"] == "subscribe"
        with compat.Lock(client, key, timeout=30) as lock:
            token = lock.local.token
        assert messages.get_message(timeout=60)["data"] == token


def test_timeout_expires(make):
    lock = make(timeout=0.3)
    assert lock.acquire()
    with make():
        for call in (lock.reacquire, lock.release):
            with pytest.raises(LockNotOwnedError):
                call()
    assert lock.local.token is None


def test_release_error_can_be_suppressed(make, client, key):
    with make(raise_on_release_error=False) as lock:
        client.set(key, "thief", ex=60)
        assert not lock.owned()
    assert client.get(key) == b"thief"


@pytest.mark.parametrize("locks_of", [redis.lock.Lock, compat.Lock], indirect=True)
def test_release_elsewhere(make):
    lock = make(timeout=30, thread_local=False)
    with ThreadPoolExecutor() as pool:
        assert pool.submit(lock.acquire).result()
    other = make()
    other.local.token = lock.local.token
    other.release()
    assert not lock.locked()
    assert other.acquire(blocking=False)
    other.release()


def test_unix_socket(tmp_path_factory):
    path = str(tmp_path_factory.mktemp("s") / "r")
    with servers.redis("--unixsocket", path, "--requirepass", "a b&c"):
        with redis.Redis(unix_socket_path=path, db=1, password="a b&c") as client:
            with compat.Lock(client, "k") as lock:
                assert client.get("k") == lock.local.token


def test_several_masters(memory):
    memory.fail(0)
    with compat.Lock(memory, "k") as lock:
        assert lock.owned()
    memory.fail(1)
    for call in (lambda: lock.acquire(blocking=False), lock.locked):
        with pytest.raises(redis.ConnectionError):
            call()


def test_asyncio_on_several_masters(memory):
    async def main():
        async with compat.AsyncLock(memory, "k", timeout=10) as lock:
            assert await lock.extend(5) and await lock.owned()
            assert not await compat.AsyncLock(memory, "k").acquire(blocking=False)
        assert not await lock.locked()

    asyncio.run(main())


def test_what_several_masters_refuse(memory):
    with pytest.raises(ValueError, match="maximum"):
        compat.Lock(memory, "k", timeout=600).acquire()
    with pytest.raises(ValueError, match="token"):
        compat.Lock(memory, "k").acquire(token="mine")
    with compat.Lock(memory, "k", timeout=10) as lock, pytest.raises(LockError, match="lua_extend"):
        lock.lua_extend = print
        lock.extend(1)


def test_client_that_only_redis_py_can_use(client, key, logged):
    login = redis.UsernamePasswordCredentialProvider(password="p@ss, /#")
    port = client.get_connection_kwargs()["port"]
    with redis.Redis("127.0.0.1", port=port, db=2, credential_provider=login) as other:
        with compat.Lock(other, key) as lock:
            assert (client.get(key), client.ttl(key)) == (lock.local.token, -1)
            assert not compat.Lock(other, key).acquire(blocking=False)
    logged("credential_provider", "no watchdog")


def test_sentinel_without_replicas(tmp_path, logged):
    compat._mirror.warn_of_fallback.cache_clear()  # It warns once in a process.
    path, config = str(tmp_path / "s"), tmp_path / "sentinel.conf"
    with servers.redis() as master:
        config.write_text(
            f"port 0\nunixsocket {path}\nsentinel monitor m 127.0.0.1 {master.port} 1"
        )
        with servers.process(["redis-server", str(config), "--sentinel"], "+monitor"):
            sentinel = redis.Sentinel([])
            sentinel.sentinels = [redis.Redis(unix_socket_path=path)]
            with sentinel.sentinels[0], sentinel.master_for("m") as client:
                with compat.Lock(client, "k", timeout=600) as lock:
                    assert lock.extend(600) and client.ttl("k") > 600
                assert not lock.locked()
                with pytest.raises(ValueError, match="Sentinels without a host"):
                    compat.Lock(client, "k", replicas=2)
    logged("unless the lock is given replicas=R")


def test_wrong_kind_of_client(client):
    for kind, wrong in [
        (compat.AsyncLock, client),
        (compat.Lock, redis.asyncio.Redis()),
        (compat.Lock, "url"),
    ]:
        with pytest.raises(TypeError, match="AsyncLock"):
            kind(wrong, "k")


@pytest.mark.parametrize(
    "connect", [valkey.asyncio.Valkey.from_url, lambda _: AsyncMock()], ids=["valkey", "mock"]
)
def test_async_client_of_another_library_is_refused(fleet, key, connect, monkeypatch):
    monkeypatch.setattr(compat.Lock, "lua_release", None)  # The first client supplies the scripts.
    for _ in range(2):
        with pytest.raises(TypeError, match="AsyncLock"):
            compat.Lock(connect(fleet.urls[0]), key).acquire()

        with valkey.Valkey.from_url(fleet.urls[0]) as client:
            with compat.Lock(client, key):
                assert client.exists(key)
            assert not client.exists(key)


def test_wrapper_need_not_register_scripts_that_are_cached(fleet, key):
    class Wrapper:
        def __getattr__(self, name):
            return getattr(client, name)

        def register_script(self, text):
            raise NotImplementedError

    with redis.Redis.from_url(fleet.urls[0]) as client:
        compat.Lock(client, key)
        with compat.Lock(Wrapper(), key, timeout=30):
            assert fleet.count(key) == 1
    assert fleet.count(key) == 0


def test_async_lock_serves_an_async_client_of_valkey_py(fleet, key, monkeypatch):
    async def main():
        async with valkey.asyncio.Valkey.from_url(fleet.urls[0]) as client:
            async with compat.AsyncLock(client, key):
                assert await client.exists(key)
            assert not await client.exists(key)

    monkeypatch.setattr(compat.AsyncLock, "lua_release", None)
    asyncio.run(main())


def test_awaitable_reply_is_no_grant(fleet, key):
    class Wrapper:
        def __getattr__(self, name):
            return getattr(fleet.clients[0], name)

        async def set(self, *arguments, **options):
            return fleet.clients[0].set(*arguments, **options)

    with pytest.raises(TypeError, match="AsyncLock"):
        compat.Lock(Wrapper(), key).acquire()


def test_patch_of_redis_pys_do_acquire_stays_in_effect(client, key):
    compat.Lock(client, key)  # The first client supplies the scripts.
    with patch.object(redis.lock.Lock, "do_acquire", return_value=False):
        assert not compat.Lock(MagicMock(), key).acquire(blocking=False)


def test_wrapper_that_equals_redis_pys_do_acquire_stays_in_effect(client, key):
    """A proxy made with wrapt compares equal to what it wraps."""
    wrapper = MagicMock(return_value=False)
    wrapper.__eq__.return_value = True
    compat.Lock(client, key)
    with patch.object(redis.lock.Lock, "do_acquire", wrapper):
        assert not compat.Lock(MagicMock(), key).acquire(blocking=False)


@pytest.mark.parametrize("base", [redis.lock.Lock, compat.Lock])
def test_each_script_is_registered_once(base, key):
    class Fresh(base):
        lua_release = lua_extend = lua_reacquire = None

    scripts = [MagicMock(), MagicMock(), MagicMock()]
    Fresh(MagicMock(**{"register_script.side_effect": scripts}), key)
    assert [Fresh.lua_release, Fresh.lua_extend, Fresh.lua_reacquire] == scripts


def test_patch_of_do_acquire_before_the_import_stays_in_effect(program):
    code = """
        import redis.lock, unittest.mock
        redis.lock.Lock.do_acquire = lambda self, token: False

        from quorumlock import compat
        print(compat.Lock(unittest.mock.MagicMock(), key).acquire(blocking=False))
    """
    program(code, before="import logging; logging.disable()").finish("False\n")


@pytest.mark.parametrize("name", ["x" * 65_537, "é" * 32_769, b"x" * 65_537], ids=len)
def test_name_above_64_kib_is_refused_but_can_be_released(client, redlock, name):
    plain = compat.Lock(client, name, timeout=9)
    for acquire in [
        plain.acquire,
        functools.partial(plain.do_acquire, "token"),
        compat.Lock(redlock, name, timeout=9).acquire,
        redlock.lock(name).acquire,
    ]:
        with pytest.raises(InvalidArgument, match="64 KiB"):
            acquire()

    client.set(name, "token", ex=9)
    assert plain.locked()
    plain.do_release("token")
    assert not client.exists(name)
