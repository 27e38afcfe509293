"""Read locks, semaphores, periodic jobs, labels and elections."""

import asyncio
import os
import pickle
import time

import pytest

from quorumlock import AlreadyDone, LockHeld, LockLost, NoQuorum, Redlock
from servers import wait_until

# A period that began a minute ago, so that no test crosses a boundary.
TODAY = {"once_per": 86_400, "offset": int(time.time() - 60) % 86_400}


def test_readers_exclude_only_writers(either, key):
    read = either.lock(key, shared=True, wait=10)
    with read as outer:
        with read as inner:
            assert inner.is_held
        assert (outer.is_held, inner.is_held) == (True, False)
        with pytest.raises(LockHeld):
            either.lock(key, wait=0).acquire()


def test_each_task_releases_its_own_permit(redlock, key):
    permit, busy = redlock.lock(key, permits=3), set()

    async def work(full):
        async with permit as held:
            assert held.slot not in busy
            busy.add(held.slot)
            await full.wait()
            await asyncio.sleep(0.01 * held.slot)
            held.check()
            busy.remove(held.slot)
        assert not held.is_held
        return held.slot

    async def main():
        full = asyncio.Barrier(3)
        return await asyncio.gather(*(work(full) for _ in range(12)))

    assert sorted(asyncio.run(main())) == sorted([0, 1, 2] * 4)


@pytest.fixture(params=["sync", "async"])
def run_under(request):
    def run(lock, work):
        async def work_async():
            return work()

        return lock(work)() if request.param == "sync" else asyncio.run(lock(work_async)())

    return run


@pytest.mark.parametrize("at_most_once", [False, True])
def test_failed_job_runs_again_unless_at_most_once(either, key, run_under, at_most_once):
    lock = either.lock(key, at_most_once=at_most_once, **TODAY)
    with pytest.raises(ZeroDivisionError):
        run_under(lock, lambda: 1 / 0)
    if not at_most_once:
        assert run_under(lock, lambda: "ran") == "ran"
    with pytest.raises(AlreadyDone):
        run_under(lock, lambda: "ran")
    with pytest.raises(ValueError, match="use `with`"):
        lock.acquire()


def test_one_lock_object_serves_later_periods(either, key):
    job = either.lock(key, once_per=0.05)(lambda: time.sleep(0.1) or "ran")
    assert [job(), job()] == ["ran", "ran"]


def test_job_that_lost_its_lock_is_not_recorded(memory):
    with pytest.raises(LockLost), memory.lock("k", ttl=1, watchdog=False, **TODAY) as held:
        wait_until(lambda: not held.is_held)
    with memory.lock("k", **TODAY) as again:
        assert again.is_held


def test_unrecorded_period_is_logged(memory, run_under, caplog):
    run_under(memory.lock("k", ttl=5, **TODAY), lambda: [memory.fail(0), memory.fail(1)])
    assert "may run again" in caplog.text


def test_label_names_the_holder(redlock, fleet, key):
    assert asyncio.run(redlock.holder_async(key)) is None
    with redlock.lock(key, label="backup", fenced=True) as held, Redlock(fleet.urls) as other:
        wait_until(lambda: fleet.count(f"quorumlock:holder:{key}") >= 2)
        holder = other.holder(key)
        assert (holder.label, holder.pid, holder.fence) == ("backup", os.getpid(), held.fence)
        assert holder.since == pytest.approx(time.time(), abs=120)
        with pytest.raises(LockHeld) as raised:
            other.lock(key, label="", wait=0).acquire()
        assert pickle.loads(pickle.dumps(raised.value)).holder == holder


def test_observer_follows_the_leader(redlock, key):
    election = redlock.election(key)
    changes = election.observe()
    assert next(changes) is None
    with election.campaign("a", ttl=20) as first:
        assert first.remaining < 20
        leader = next(changes)
        assert (leader.label, leader.fence) == ("a", first.fence)
        wait_until(lambda: election.leader() == leader)
        with pytest.raises(LockHeld):
            election.campaign("b", wait=0).acquire()

    async def succeed():
        assert await anext(changes) is await election.leader_async() is None
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(changes), 0.01)
        async with election.campaign("b"):
            return await anext(changes)

    assert asyncio.run(succeed()).fence > first.fence


def test_observer_resumes_after_an_outage(memory):
    changes = memory.election("k").observe()
    assert next(changes) is None
    memory.fail(0)
    memory.fail(1)
    for read in (changes.__next__, lambda: memory.holder("k")):
        with pytest.raises(NoQuorum) as raised:
            read()
        assert raised.value.masters[0].answer == "failed"
    memory.recover(0)
    assert next(changes) is None
