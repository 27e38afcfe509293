"""The synchronous API."""

import asyncio
import contextlib
import ctypes
import dataclasses
import gc
import inspect
import pickle
import time
import weakref
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import psycopg
import pytest
import redis

import quorumlock
import servers
from quorumlock import LockHeld, LockLost, NoQuorum, Redlock
from quorumlock.testing import InMemory
from servers import wait_until


def test_block_excludes_others_until_it_ends(either, urls, key):
    with Redlock(urls) as other:
        with either.lock(key, ttl=timedelta(seconds=20), fenced=True) as held:
            held.check()
            assert 0 < held.remaining < 20
            for wait in (0, 0.5):
                with pytest.raises(LockHeld, match=key):
                    other.lock(key, wait=wait).acquire()
        with pytest.raises(LockLost, match="already released"):
            held.check()
        with other.lock(key, wait=10, fenced=True) as later:
            assert later.fence > held.fence
            assert later.token != held.token


def test_threads_share_one_lock_object(either, key):
    lock, total = either.lock(key), 0

    def add(_):
        nonlocal total
        with lock as held:
            before = total
            time.sleep(0.001)
            total = before + held.is_held

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(add, range(80)))
    assert total == 80


def test_block_can_end_on_another_thread(redlock, key):
    lock = redlock.lock(key)
    with ThreadPoolExecutor() as pool:
        held = pool.submit(lock.__enter__).result()
    lock.__exit__(None, None, None)
    assert not held.is_held


def test_extended_while_the_gil_is_held_for_three_ttls(redlock, fleet, database, key):
    with Redlock(database) as postgres, postgres.lock(key, ttl=1.5) as in_postgres:
        with redlock.lock(key, ttl=1.5) as in_redis:
            assert ctypes.PyDLL(None).usleep(4_500_000) == 0
            assert in_redis.is_held
            assert in_postgres.is_held
            assert fleet.count(key) == 3


def test_explicit_acquire_extend_release(redlock, fleet, key):
    held = redlock.lock(key, ttl=10, watchdog=False).acquire()
    assert held.fence is None
    assert held.extend(50) > 40
    assert max(client.ttl(key) for client in fleet.clients) > 40
    held.release()
    held.release()
    assert fleet.count(key) <= 1
    with pytest.raises(LockLost):
        held.extend(10)


def test_garbage_collection_does_not_release(memory):
    with pytest.warns(ResourceWarning, match="'k' was garbage-collected while held"):
        memory.lock("k").acquire()
    gc.collect()
    with pytest.raises(LockHeld):
        memory.lock("k", wait=0).acquire()


def test_locks_left_to_expire_are_forgotten(memory):
    held = memory.lock("k", ttl=0.3, watchdog=False).acquire()
    watch = weakref.ref(held._watch)
    with pytest.warns(ResourceWarning):
        del held
    wait_until(lambda: watch() is None)


def test_ttl_is_rounded_to_microseconds():
    with InMemory(max_ttl=10) as redlock, redlock.lock("k", ttl=10.000_000_1, reentrant=True):
        with redlock.lock("k", ttl=10.000_000_2, reentrant=True) as held:
            assert held.is_held


def test_several_resources_have_their_own_fences():
    redlock, key = InMemory(1), "k"
    binary = b"\0\xff" + key.encode()
    with redlock.lock(key, fenced=True) as held:
        first = held.fence
    with redlock.lock([key, binary], fenced=True) as held:
        assert held.fences == {key: first + 1, binary: first}
        with pytest.raises(LockHeld):
            redlock.lock(binary, wait=0).acquire()


def test_fence_says_when_it_may_repeat(key, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_FENCE_JUMP", "off")
    with servers.master() as master, redis.Redis.from_url(master.url) as admin:
        with Redlock(master.url, timeout=20) as client, client.lock(key, fenced=True) as held:
            assert not held.fence_may_repeat

        # The marker of a master that was admitted manually, without its counters.
        admin.set("quorumlock:member", f"member {admin.info()['run_id']} 1 60000")
        with Redlock(master.url, timeout=20) as client:
            with client.lock(f"{key}:other", fenced=True) as held:
                assert held.fence_may_repeat


def test_loss_is_raised_by_check_and_on_exit(memory):
    with pytest.raises(LockLost, match="another client"), memory.lock("k") as held:
        memory.steal("k")
        wait_until(lambda: not held.is_held)
        with pytest.raises(LockLost) as lost:
            held.check()
        assert [master.answer for master in lost.value.masters].count("denied") >= 2


def test_loss_found_by_the_release_is_raised(redlock, fleet, key):
    with pytest.raises(LockLost, match="on release"), redlock.lock(key, watchdog=False):
        fleet.steal(key)
    assert fleet.count(key) == 3


def test_loss_does_not_hide_the_exception_of_the_body(memory):
    with pytest.raises(KeyError) as raised, memory.lock("k"):
        memory.steal("k")
        raise KeyError
    assert "lost" in raised.value.__notes__[0]


def test_max_hold_ends_the_lock(memory):
    with pytest.raises(LockLost, match="maximum hold"):
        with memory.lock("k", ttl=0.5, max_hold=0.01) as held:
            wait_until(lambda: not held.is_held)


def test_terminated_postgres_session_is_a_loss(database, key):
    with Redlock(database) as client, psycopg.connect(database) as db:
        with pytest.raises(LockLost, match=r"(?s)session.*57P01"), client.lock(key) as held:
            db.execute("SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory'")
            wait_until(lambda: not held.is_held)


def test_unconfirmed_release_does_not_fail_finished_work(memory, caplog):
    with memory.lock("k", ttl=5):
        memory.hang(0)
        memory.hang(1)
    assert "release not confirmed" in caplog.text
    memory.recover(0)
    memory.recover(1)


def test_error_has_each_answer_and_survives_pickling(memory):
    memory.fail(0)
    memory.fail(2)
    with pytest.raises(NoQuorum) as raised:
        memory.lock("k", wait=0.2).acquire()
    error = pickle.loads(pickle.dumps(raised.value))
    assert (type(error), str(error)) == (NoQuorum, str(raised.value))
    assert [master.answer == "failed" for master in error.masters] == [True, False, True]
    assert "connect" in error.masters[0].detail
    memory.recover(0)
    with memory.lock("k") as held:
        assert held.is_held


def test_key_of_another_type_is_not_a_lock(redlock, fleet, key):
    for client in fleet.clients:
        client.rpush(key, "job")
    with pytest.raises(quorumlock.NotALock):
        redlock.lock(key).acquire()


def test_close_ends_waits_but_not_holds(redlock, fleet, key):
    fleet.steal(key)
    with redlock.lock("still held") as held, ThreadPoolExecutor() as pool:
        waiter = pool.submit(redlock.lock(key).acquire)
        fleet.wait_for_waiter(key)
        redlock.close()
        assert isinstance(waiter.exception(), quorumlock.Closed)
        assert held.is_held
    with pytest.raises(quorumlock.Closed):
        redlock.lock(key).acquire()


def test_decorators_name_the_resource(memory):
    def pay(payment, shop="main"):
        assert quorumlock.current().is_held
        return quorumlock.current().resources

    assert memory.lock("all")(pay)(7) == ("all",)
    assert memory.locked(lambda payment: ["a", str(payment)])(pay)(7) == ("a", "7")
    by_template = memory.locked("{shop}:{payment}", wait=0)(pay)
    assert by_template(7) == by_template(payment=7) == ("main:7",)
    assert by_template("{shop}") == ("main:{shop}",)
    assert inspect.signature(by_template) == inspect.signature(pay)
    with pytest.raises(RuntimeError, match="decorated"):
        quorumlock.current()
    with pytest.raises(ValueError, match="not a parameter"):
        memory.locked("{order}")(pay)


def test_decorator_refuses_work_that_would_run_after_the_release(memory):
    async def later():
        pass

    async def rows():
        yield

    for generator in (lambda: (yield), rows):
        with pytest.raises(TypeError, match="generator"):
            memory.lock("k")(generator)
    with pytest.raises(TypeError, match="generator"):
        memory.lock("k")(lambda: rows())()
    with pytest.raises(TypeError, match="coroutine"):
        memory.lock("k")(lambda: later())()


@pytest.mark.parametrize(
    ("resource", "options", "error", "cause"),
    [
        ("", {}, ValueError, "empty"),
        ([], {}, ValueError, "empty|no resource"),
        (["a", "a"], {}, ValueError, "twice|duplicate|more than once"),
        ("quorumlock:member", {}, ValueError, "reserved"),
        ("\ud800", {}, ValueError, "surrogate"),
        (7, {}, TypeError, "resource"),
        ([None], {}, TypeError, "resource"),
        ("k", {"ttl": 0}, ValueError, "TTL"),
        ("k", {"ttl": 61}, ValueError, "maximum"),
        ("k", {"ttl": float("nan")}, ValueError, "ttl"),
        ("k", {"ttl": "30s"}, TypeError, "ttl"),
        ("k", {"wait": -1}, ValueError, "wait"),
        ("k", {"wait": 10**400}, ValueError, "wait"),
        ("k", {"wait": True}, TypeError, "wait"),
        ("k", {"max_hold": timedelta.max}, ValueError, "max_hold"),
        ("k", {"min_validity": 40}, ValueError, "validity"),
        ("k", {"fenced": "no"}, TypeError, "fenced"),
        ("k", {"permits": -1}, ValueError, "permits"),
        ("k", {"permits": 2, "shared": True}, ValueError, "semaphore"),
        ("k", {"on_loss": 7}, TypeError, "on_loss"),
        ("k", {"on_loss": asyncio.sleep}, TypeError, "not async"),
        ("k", {"label": 7}, TypeError, "label"),
        ("k", {"label": "x" * 513}, ValueError, "label"),
        ("k", {"once_per": 0}, ValueError, "period"),
        ("k", {"once_per": 60, "offset": 60}, ValueError, "offset"),
        ("k", {"once_per": 60, "shared": True}, ValueError, "exclusive"),
        ("k", {"once_per": 60, "permits": 2}, ValueError, "exclusive"),
        (["a", "b"], {"once_per": 60}, ValueError, "one resource"),
        ("k", {"once_per": "day", "offset": "3 am"}, ValueError, "offset"),
        ("k", {"offset": 60}, ValueError, "need once_per"),
        ("k", {"once_per": "1M"}, ValueError, "'month'"),
        ("k", {"once_per": "day", "time_zone": "Europe/Bonn"}, ValueError, "Europe/Bonn"),
        ("k", {"once_per": "day", "time_zone": 1}, TypeError, "time_zone"),
        ("k", {"once_per": 60, "time_zone": "UTC"}, ValueError, "time zone"),
        ("k", {"time_zone": "UTC"}, ValueError, "need once_per"),
        ("k", {"at_most_once": True}, ValueError, "need once_per"),
        ("k", {"timeout": 5}, TypeError, "unknown option 'timeout'"),
    ],
)
def test_bad_argument_names_its_cause(memory, resource, options, error, cause):
    with pytest.raises(error, match=cause):
        memory.lock(resource, **options).__enter__()


def test_none_stands_for_the_default(memory):
    options = ("ttl", "wait", "on_loss", "permits", "label", "once_per", "offset", "time_zone")
    with memory.lock("k", **dict.fromkeys(options)) as held:
        assert held.is_held and held.slot is None


def test_a_proxy_for_bytes_is_a_name(memory):
    from django.utils.functional import SimpleLazyObject

    with memory.lock(SimpleLazyObject(lambda: b"k")), pytest.raises(quorumlock.LockHeld):
        memory.lock("k", wait=0).acquire()


@pytest.mark.parametrize("look_up", [{}.get, {}.__getitem__], ids=["answers", "raises"])
def test_a_proxy_is_a_name_whatever_it_does_with_unknown_attributes(memory, look_up):
    class Proxy:
        __class__ = bytes
        __getitem__ = b"k".__getitem__

        def __getattr__(self, name):
            return getattr(b"k", name) if hasattr(bytes, name) else look_up(name)

    with memory.lock(Proxy()), pytest.raises(quorumlock.LockHeld):
        memory.lock("k", wait=0).acquire()


def test_a_proxy_for_an_advisory_key_is_that_key(memory):
    from django.utils.functional import SimpleLazyObject

    key = quorumlock.AdvisoryKey(7)
    with memory.lock(SimpleLazyObject(lambda: key)), pytest.raises(quorumlock.LockHeld):
        memory.lock(key, wait=0).acquire()


def test_missing_in_memory_master_is_no_panic(memory):
    with pytest.raises(ValueError, match="between 0 and 2"):
        memory.fail(3)


def test_postgres_refuses_what_needs_redis(database, key):
    with Redlock(database) as client, client.lock(key) as held:
        for call in (
            client.lock(["a", "b"]).acquire,
            client.lock("a", watchdog=False).acquire,
            client.lock("a", permits=2).acquire,
            client.lock("a", label="me").acquire,
            client.election("a").campaign("me").acquire,
            client.election("a").observe().__next__,
            lambda: client.holder("a"),
            lambda: client.status("a"),
            lambda: held.extend(1),
        ):
            with pytest.raises(ValueError, match="PostgreSQL"):
                call()


def test_deferred_work_is_refused_and_completes_no_period(memory):
    with pytest.raises(TypeError, match="generator"):
        memory.lock("k")(contextlib.contextmanager(lambda: (yield)))
    daily = memory.lock("k", once_per=86400)
    with pytest.raises(TypeError, match="generator"):
        daily(lambda: (step for step in [1]))()
    assert daily(lambda: 1)() == 1


@dataclasses.dataclass
class Order:
    content: object


class Named:
    def __str__(self):
        return "named"


@pytest.mark.parametrize(
    "value",
    [
        object(),
        {"a", "b"},
        frozenset("ab"),
        (1, object()),
        Order(object()),
        Order({"tags": [{"a", "b"}]}),
        [Named()],
        print.__call__,
        lambda: None,
    ],
)
@pytest.mark.parametrize("template", ["pay:{what}", "pay:{what!r}", "pay:{what!s:>9}"])
def test_a_name_must_be_the_same_in_every_process(memory, template, value):
    with pytest.raises(TypeError, match="another name in each process"):
        memory.locked(template)(lambda what: None)(value)


@pytest.mark.parametrize(
    "value",
    [Named(), Order(7), {"a"}, {"a": 1, "b": 2}, ("<x at 0x7f>", "{'a', 'b'}"), {"<x at 0x7f>": 1}],
)
def test_stable_names_are_unchanged(memory, value):
    name_of = memory.locked("pay:{what}")(lambda what: quorumlock.current().resources[0])
    assert name_of(value) == f"pay:{value}"


def test_a_successful_exit_does_not_hide_a_loss(memory):
    def work():
        memory.steal("k")
        raise SystemExit(0)

    with pytest.raises(quorumlock.LockLost), memory.lock("k"):
        work()


def test_one_caller_cannot_enter_a_semaphore_request_twice(memory):
    lock = memory.lock("k", permits=2)
    with contextlib.ExitStack() as stack, pytest.raises(RuntimeError, match="per block"):
        stack.enter_context(lock)
        stack.enter_context(lock)


def test_help_describes_every_option_and_setting():
    for option in quorumlock.LockOptions.__annotations__:
        assert f" {option}: " in Redlock.lock.__doc__
    for setting in inspect.signature(Redlock).parameters:
        assert f" {setting}: " in Redlock.__doc__
