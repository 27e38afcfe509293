"""The compatible lock with the clients, servers and runtimes that redis-py's lock works with."""

import asyncio
import contextlib
import os
import signal
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import anyio
import pytest
import redis
import redis.asyncio
from django.utils.functional import SimpleLazyObject
from kombu.transport.redis import PrefixedStrictRedis

import servers
from quorumlock import compat


@pytest.fixture(scope="module")
def server():
    with servers.redis() as started:
        yield started


@pytest.fixture
def client(server):
    with compat.Redis.from_url(server.url) as connected:
        yield connected


@pytest.mark.parametrize("timeout", [20, 300, None])
def test_anyio_cancellation_releases(server, client, key, timeout):
    async def hold(connected, name):
        with anyio.CancelScope() as scope:
            async with compat.AsyncLock(connected, name, timeout=timeout):
                scope.cancel()
                await anyio.sleep_forever()
        assert scope.cancelled_caught

    async def main():
        async with redis.asyncio.Redis.from_url(server.url) as connected:
            async with anyio.create_task_group() as tasks:
                for number in range(10):
                    tasks.start_soon(hold, connected, f"{key}:{number}")
            # Only a stall of the machine leaves a release to finish in the background.
            await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

    anyio.run(main)
    assert client.keys(f"{key}:*") == []


def test_cancellation_does_not_wait_for_a_hung_server():
    async def main():
        async with redis.asyncio.Redis.from_url(server.url, socket_timeout=None) as connected:
            with anyio.CancelScope() as scope:
                async with compat.AsyncLock(connected, "k", timeout=300):
                    os.kill(server.pid, signal.SIGSTOP)
                    scope.cancel()
                    await anyio.sleep_forever()
            os.kill(server.pid, signal.SIGCONT)
            await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})
            assert not await connected.exists("k")

    with servers.redis() as server:
        anyio.run(main)


@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize("error", [KeyboardInterrupt, redis.TimeoutError])
def test_grant_that_does_not_arrive_is_rolled_back(client, key, error, is_first):
    def evalsha(*args):
        reply = compat.Redis.evalsha(client, *args)
        if client.exists(key):
            raise error
        return reply

    with contextlib.nullcontext() if is_first else client.lock(key, timeout=30):
        pass
    client.evalsha = evalsha
    with pytest.raises(error):
        client.lock(key, timeout=3600).acquire()
    servers.wait_until(lambda: not client.exists(key))


@pytest.mark.parametrize("timeout", [3600, None])
def test_acquisition_that_the_client_repeats_is_granted(client, key, timeout):
    for _ in range(2):  # The second one finds the server judged.
        lock = client.lock(key, timeout=timeout)
        client.evalsha = lambda *args: [compat.Redis.evalsha(client, *args) for _ in range(2)][1]
        assert lock.acquire(blocking=False)
        del client.evalsha
        lock.release()


def test_token_is_a_version_4_uuid(client, key):
    with client.lock(key, timeout=30) as lock:
        token = uuid.UUID(lock.local.token.decode())
        assert (token.version, token.hex.encode()) == (4, lock.local.token)


@pytest.mark.parametrize(
    "options",
    [
        "timeout=None",
        pytest.param("timeout=30", marks=pytest.mark.wide),
        pytest.param("timeout=30, replicas=0", marks=pytest.mark.wide),
    ],
)
def test_closed_clients_leave_no_threads_or_descriptors(program, options):
    with servers.redis() as server:
        program(f"""
            import redis, servers, quorumlock.compat
            admin, closed = redis.Redis.from_url({server.url!r}), []

            def rotate(number):
                user, password = f"user{{number // 10}}", f"secret {{number}}"
                admin.execute_command("ACL SETUSER", user, "reset", "on", ">" + password)
                admin.execute_command("ACL SETUSER", user, "~*", "&*", "+@all")
                login = dict(username=user, password=password)
                with redis.Redis("127.0.0.1", {server.port}, **login) as client:
                    with quorumlock.compat.Lock(client, key, {options}):
                        closed.append(client)

            def usage():
                return [len(os.listdir(f"/proc/self/{{name}}")) for name in ("task", "fd")]

            rotate(0)
            threads, descriptors = usage()
            for number in range(1, 51):
                rotate(number)
            servers.wait_until(lambda: usage()[0] <= threads and usage()[1] <= descriptors)
        """).finish()


@pytest.mark.parametrize("timeout", [30, None])
@pytest.mark.parametrize("form", ["with", "async with"])
def test_forked_child_leaves_the_parents_lock(program, server, form, timeout):
    kind, module, define, run = {
        "with": ("Lock", "redis", "def", "main()"),
        "async with": ("AsyncLock", "redis.asyncio", "async def", "asyncio.run(main())"),
    }[form]
    program(f"""
        import redis.asyncio, quorumlock.compat
        {define} main():
            {form} {module}.Redis.from_url({server.url!r}) as client:
                {form} quorumlock.compat.{kind}(client, key, timeout={timeout}):
                    if child := os.fork():
                        assert os.waitpid(child, 0)[1] == 0
                        print(redis.Redis.from_url({server.url!r}).exists(key))
                if not child:
                    os._exit(0)
        {run}
        print(redis.Redis.from_url({server.url!r}).exists(key))
    """).finish("1\n0\n")


@pytest.mark.parametrize(("timeout", "output"), [(30, "0\n"), (None, "refused\n1\n")])
def test_forked_child_calls_release(program, server, timeout, output):
    program(f"""
        import redis, quorumlock.compat
        client = quorumlock.compat.Redis.from_url({server.url!r})
        lock = client.lock(key, timeout={timeout})
        lock.acquire()
        if not os.fork():
            try:
                lock.release()
            except redis.exceptions.LockNotOwnedError:
                print("refused")
            os._exit(0)
        os.wait()
        print(client.exists(key))
    """).finish(output)


@pytest.mark.parametrize("timeout", [30, None])
@pytest.mark.parametrize("is_used", [False, True])
@pytest.mark.parametrize("error", [redis.ReadOnlyError, redis.OutOfMemoryError])
def test_server_errors_are_redis_pys(error, is_used, timeout):
    with (
        servers.redis() as server,
        servers.reserved_port() as unused,
        compat.Redis.from_url(server.url) as client,
    ):
        with client.lock("k", timeout=timeout) if is_used else contextlib.nullcontext():
            pass
        if error is redis.ReadOnlyError:
            client.replicaof("127.0.0.1", unused)
        else:
            client.config_set("maxmemory", 1)
        raised = []
        for kind in (redis.lock.Lock, compat.Lock):
            with pytest.raises(error) as caught:
                kind(client, "k", timeout=timeout).acquire()
            raised.append(str(caught.value))
        assert raised[0] == raised[1]


@pytest.mark.parametrize("timeout", [30, None])
def test_client_that_prefixes_keys(server, client, key, timeout):
    def wait():
        with compat.Lock(prefixing, key, timeout=timeout, sleep=600):
            return client.exists(f"app:{key}"), client.exists(key)

    prefixing = PrefixedStrictRedis(host="127.0.0.1", port=server.port, global_keyprefix="app:")
    with prefixing, ThreadPoolExecutor() as pool:
        with compat.Lock(prefixing, key, timeout=timeout) as lock:
            assert (client.get(f"app:{key}"), client.exists(key)) == (lock.local.token, 0)
            assert client.ttl(f"app:{key}") > 0
            waiter = pool.submit(wait)
            servers.wait_until(lambda: client.pubsub_channels(f"quorumlock:free:app:{key}"))
        assert waiter.result() == (1, 0)
    assert not client.exists(f"app:{key}")


@pytest.mark.parametrize("autospec", [False, True])
@pytest.mark.parametrize("first", ["", "import quorumlock.compat"], ids=["late", "early"])
def test_mocked_client(program, first, autospec):
    """In its own process, because redis-py keeps the mock's scripts in the class."""
    quiet = "import logging; logging.disable()"
    program(
        f"""
        import redis, unittest.mock
        {first}
        with unittest.mock.patch("redis.Redis", autospec={autospec}):
            from quorumlock import compat
            client = redis.Redis()
            with compat.Lock(client, key, timeout=5) as lock:
                client.set.assert_called_once_with(key, lock.local.token, nx=True, px=5000)
            client.set.return_value = None
            assert not compat.Lock(client, key).acquire(blocking=False)
        """,
        before=quiet,
    ).finish()


def test_real_client_while_its_class_is_mocked(client, key):
    with mock.patch("redis.Redis"), mock.patch("redis.asyncio.Redis"), client.lock(key):
        assert client.ttl(key) > 0


@pytest.mark.parametrize("replicas", [None, 0])
def test_client_behind_a_lazy_proxy(client, key, replicas):
    with compat.Lock(SimpleLazyObject(lambda: client), key, replicas=replicas):
        assert client.ttl(key) > 0


def test_subclass_overrides_do_acquire(client, key):
    tokens = []

    class Recording(compat.Lock):
        def do_acquire(self, token):
            tokens.append(token)
            return super().do_acquire(token)

    with Recording(client, key) as lock:
        assert tokens == [lock.local.token] and client.ttl(key) > 0


def test_many_waiters_share_one_pooled_connection(server, key):
    pool = redis.BlockingConnectionPool.from_url(server.url, max_connections=1, timeout=60)
    inside = threading.Lock()

    def work(number):
        with client.lock(key, timeout=[30, 300, None][number % 3], sleep=600):
            assert inside.acquire(blocking=False)
            client.incr(f"{key}:count")
            inside.release()

    with compat.Redis.from_pool(pool) as client, ThreadPoolExecutor(16) as threads:
        list(threads.map(work, range(96)))
        assert client.get(f"{key}:count") == b"96"


def test_blocking_acquire_does_not_overtake_a_waiter(server, client, key):
    order = []

    def work(name):
        with client.lock(key, timeout=30):
            order.append(name)

    with ThreadPoolExecutor() as pool:
        with client.lock(key, timeout=30):
            waiter = pool.submit(work, "waiter")
            servers.wait_until(lambda: client.exists(f"quorumlock:queue:{key}"))
        work("latecomer")
        waiter.result()
    assert order == ["waiter", "latecomer"]


@pytest.mark.parametrize("version", ["4.6.0", "5.0.0"])
def test_errors_with_an_old_redis_py(program, older, server, version):
    program(
        f"""
        import inspect, redis.asyncio.lock, redis.lock
        from quorumlock import compat

        async def outcomes(kind, client, timeout):
            lock, other = (kind(client, key, timeout=timeout, blocking=False) for _ in range(2))
            enter = getattr(other, "__enter__", None) or other.__aenter__
            calls = [lock.release, lock.acquire, enter, lambda: client.delete(key), lock.reacquire]
            for call in [*calls, lock.release, lock.acquire, lock.release]:
                try:
                    yield await result if inspect.isawaitable(result := call()) else result
                except redis.exceptions.LockError as error:
                    yield repr(error)

        async def main():
            for module, kind in [(redis, compat.Lock), (redis.asyncio, compat.AsyncLock)]:
                client = module.Redis.from_url({server.url!r})
                for timeout in (30, None):
                    theirs = [each async for each in outcomes(module.lock.Lock, client, timeout)]
                    ours = [each async for each in outcomes(kind, client, timeout)]
                    assert ours == theirs, (ours, theirs)
            await client.connection_pool.disconnect()

        asyncio.run(main())
        """,
        before=older("redis", version),
    ).finish()


def test_errors_on_several_masters_have_redis_pys_texts(client, memory, key):
    def texts(kind, via, steal):
        lock, other = kind(via, key, timeout=30), kind(via, key, blocking=False)
        lock.acquire()
        steal(key)
        for call in [other.__enter__, *2 * [lambda: lock.extend(1), lock.reacquire, lock.release]]:
            with pytest.raises(redis.exceptions.LockError) as raised:
                call()
            yield raised.type, str(raised.value)

    theirs = texts(redis.lock.Lock, client, lambda key: client.set(key, "thief"))
    assert list(texts(compat.Lock, memory, memory.steal)) == list(theirs)


def test_late_copy_of_an_acquisition_changes_nothing(client, key):
    with mock.patch.object(client, "evalsha", wraps=client.evalsha) as evalsha:
        lock = client.lock(key, timeout=30)
        assert lock.acquire()
    lock.extend(300)
    for call in evalsha.call_args_list:
        client.evalsha(*call.args)
        assert lock.owned() and client.ttl(key) > 200


@pytest.mark.parametrize("timeout", [30, None])
def test_client_that_has_selected_another_database(client, key, timeout):
    client.select(3)
    with client.lock(key, timeout=timeout, blocking=False) as lock:
        assert lock.owned() and (client.ttl(key) == -1) == (timeout is None)
    assert not client.exists(key)


def test_thawed_clock_changes_nothing(program, server):
    program(f"""
        import freezegun, quorumlock.compat
        client = quorumlock.compat.Redis.from_url({server.url!r})
        with freezegun.freeze_time("2030-01-01"), client.lock(key):
            assert client.ttl(key) > 0
        with client.lock(key):
            assert client.ttl(key) > 0
    """).finish()


def test_greenlets_keep_their_tokens_if_gevent_patches_late(program, server):
    program(f"""
        import quorumlock.compat, gevent.monkey
        gevent.monkey.patch_all(ssl=False)
        lock = quorumlock.compat.Redis.from_url({server.url!r}).lock(key, timeout=30)
        assert gevent.spawn(lock.acquire).get()
        assert lock.locked() and not lock.owned()
    """).finish()


@pytest.mark.parametrize(("timeout", "scripts"), [(30, 3), (None, 4)])
def test_scripts_of_a_cycle_and_a_refused_try(timeout, scripts):
    """The handle confirms a lock for the watchdog with an extension."""
    with servers.redis() as server, compat.Redis.from_url(server.url) as client:
        for _ in range(2):  # The first one connects.
            client.config_resetstat()
            with client.lock("k", timeout=timeout):
                assert not client.lock("k", timeout=timeout).acquire(blocking=False)
        stats = client.info("commandstats")
        assert sum(each["calls"] for name, each in stats.items() if "eval" in name) == scripts
