"""Tests with the fixture `make` also run on redis-py's own lock, which is the specification."""

import functools
import inspect
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from redis.exceptions import LockError, LockNotOwnedError

import servers
from quorumlock import compat


@pytest.fixture(scope="module")
def client():
    with servers.redis("--requirepass", "p@ss, /#") as server:
        with redis.Redis("127.0.0.1", server.port, db=2, password="p@ss, /#") as connected:
            yield connected


@pytest.fixture(params=[redis.lock.Lock, compat.Lock], ids=["redis-py", "ours"])
def make(request, client, key):
    return functools.partial(client.lock, key, lock_class=request.param)


@pytest.mark.parametrize("method", ["__init__", "acquire", "extend", "reacquire", "do_release"])
def test_same_parameters(method):
    def parameters(kind):
        found = inspect.signature(getattr(kind, method)).parameters.values()
        return [(parameter.name, parameter.default) for parameter in found]

    assert parameters(compat.Lock) == parameters(redis.lock.Lock)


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


def test_release_elsewhere(make):
    lock = make(timeout=30, thread_local=False)
    with ThreadPoolExecutor() as pool:
        assert pool.submit(lock.acquire).result()
    other = make()
    other.local.token = lock.local.token
    other.release()
    assert not lock.locked()
    assert other.acquire(blocking=False)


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


def test_documented_differences(client, key):
    with compat.Lock(client, key):
        assert 0 < client.ttl(key) <= 30
    with pytest.raises(ValueError, match="maximum"):
        compat.Lock(client, key, timeout=600).acquire()
    with pytest.raises(ValueError, match="token"):
        compat.Lock(client, key).acquire(token="mine")
    with pytest.raises(ValueError, match="Sentinel"):
        compat.Lock(redis.Sentinel([]).master_for("primary"), key)
