"""The log, statistics and the callback on loss."""

import asyncio
import ctypes
import logging
import os
import queue
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

import quorumlock
import servers
from quorumlock import LockLost, Redlock, Stats
from quorumlock._diagnostics import _monitor


def test_loss_is_reported_once_while_the_body_runs(memory, key, logged, caplog):
    losses = queue.Queue()
    with pytest.raises(LockLost), memory.lock(key, on_loss=losses.put):
        memory.steal(key)
        assert key in str(losses.get(timeout=60))
        assert logged(key, "was lost").levelname == "WARNING"
    assert losses.empty()
    assert sum(key in record.getMessage() for record in caplog.records) == 1


def test_loss_is_logged_if_the_process_ends_before_the_monitor_looks():
    code = """
import quorumlock.testing
quorumlock._diagnostics._monitor.TICK_MS = 600_000
memory = quorumlock.testing.InMemory()
held = memory.lock("k").acquire()
memory.steal("k")
"""
    ended = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert ended.stderr.count('the lock on "k" was lost') == 1


def test_loss_names_the_lock_with_its_combining_marks(memory):
    name = "สำรองข้อมูล"
    with pytest.raises(LockLost, match=name), memory.lock(name) as held:
        memory.steal(name)
        held.check()


@pytest.mark.parametrize("form", ["release", "release_async", "block"])
def test_loss_found_by_the_release_is_reported(redlock, fleet, key, logged, form):
    losses = queue.Queue()
    lock = redlock.lock(key, watchdog=False, on_loss=losses.put)
    with pytest.raises(LockLost) as raised:
        if form == "block":
            lock(fleet.steal)(key)
        else:
            held = lock.acquire()
            fleet.steal(key)
            held.release() if form == "release" else asyncio.run(held.release_async())
    assert losses.get(timeout=60) is raised.value
    logged(key, "on release")


def test_release_of_a_dropped_block_is_no_loss(memory, logged):
    losses = queue.Queue()
    with pytest.warns(ResourceWarning):
        memory.lock("k", on_loss=losses.put).__enter__()

    # Ends are reported in order, so a report of the first lock would precede this one.
    held = memory.lock("k", on_loss=losses.put).acquire()
    memory.steal("k")
    assert isinstance(losses.get(timeout=60), LockLost)
    logged("was lost")
    assert losses.empty() and not held.is_held


def test_log_filter_that_raises_stops_no_later_report(memory, monkeypatch):
    def fail(record):
        messages.append(record.getMessage())
        raise ZeroDivisionError

    losses, messages = queue.Queue(), []
    monkeypatch.setattr(logging.getLogger("quorumlock"), "filters", [fail])
    for name in ("first", "second"):
        held = memory.lock(name, on_loss=losses.put).acquire()
        memory.steal(name)
        assert name in str(losses.get(timeout=60)) and not held.is_held
    servers.wait_until(lambda: any("second" in message for message in messages))


def test_callback_that_blocks_or_fails_affects_no_other(memory, logged):
    proceed, masks = threading.Event(), queue.Queue()
    callbacks = {
        "slow": lambda _: proceed.wait(),
        "failing": lambda _: 1 / 0,
        "good": lambda _: masks.put(signal.pthread_sigmask(signal.SIG_BLOCK, [])),
    }
    holds = [memory.lock(name, on_loss=call).acquire() for name, call in callbacks.items()]
    for name in callbacks:
        memory.steal(name)
    assert masks.get(timeout=60) == set()  # A program that it starts can be stopped.
    assert logged("callback failed").exc_info[0] is ZeroDivisionError
    proceed.set()
    servers.wait_until(lambda: not any(held.is_held for held in holds))


def test_blocked_log_handler_does_not_stop_extension(memory):
    class Stuck(logging.Handler):
        def emit(self, record):
            entered.set()
            ctypes.PyDLL(None).usleep(2_000_000)

    entered, handler = threading.Event(), Stuck()
    logging.getLogger("quorumlock").addHandler(handler)
    try:
        with memory.lock("kept", ttl=1.5) as kept:
            stolen = memory.lock("stolen").acquire()
            memory.steal("stolen")
            assert entered.wait(60)
            with handler.lock:
                assert (kept.is_held, stolen.is_held) == (True, False)
    finally:
        logging.getLogger("quorumlock").removeHandler(handler)


def test_all_masters_down_warns_with_each_answer(key, logged):
    with servers.masters(3) as masters, ThreadPoolExecutor() as pool:
        for master in masters:
            os.kill(master.pid, signal.SIGKILL)
        with Redlock(master.url for master in masters) as redlock:
            waiter = pool.submit(redlock.lock(key).acquire)
            ports = [str(master.port) for master in masters]
            assert logged("still waiting", key, "no quorum", *ports).levelname == "WARNING"
        assert isinstance(waiter.exception(), quorumlock.Closed)


def test_failing_minority_and_its_recovery_are_logged(memory, logged, monkeypatch):
    monkeypatch.setattr(_monitor, "PROBE_SECONDS", 0)
    with memory.lock("k"):
        memory.fail(1)
        with pytest.raises(quorumlock.LockHeld) as refused:
            memory.steal("other")
            memory.lock("other", wait=0).acquire()
        address = refused.value.masters[1].address
        assert logged(address, "is failing").levelname == "WARNING"
        memory.recover(1)
        logged(address, "answers again")


def test_long_wait_is_logged_once_for_all_waiters(either, key, logged, monkeypatch, caplog):
    monkeypatch.setattr(_monitor, "LONG_WAIT_SECONDS", 1)
    work = either.lock(key)(lambda: 0)
    with ThreadPoolExecutor(5) as pool, either.lock(key):
        for _ in range(5):
            pool.submit(work)
        logged("still waiting", key, "5 waiters")
    assert sum(key in record.getMessage() for record in caplog.records) < 5


def test_statistics(either, key):
    assert either.stats() == Stats(0, 0, 0, None)
    with either.lock(key), pytest.raises(quorumlock.LockHeld):
        either.lock(key, wait=0).acquire()
    assert either.stats()[:3] == (1, 1, 0)
    assert either.stats().held_percent_p99 < 100


def test_statistics_count_losses(memory):
    with pytest.raises(LockLost), memory.lock("k") as held:
        memory.steal("k")
        servers.wait_until(lambda: not held.is_held)
    assert memory.stats().lost == 1


def test_hints_name_settings_as_arguments(key):
    with servers.redis() as master:
        with redis.Redis.from_url(master.url) as client:
            client.set("quorumlock:member", "member an-earlier-process 0 60000")
        with Redlock(master.url) as later, pytest.raises(quorumlock.NoQuorum) as raised:
            later.lock(key, wait=0).acquire()
        assert 'development only, restarts="off"' in str(raised.value)
