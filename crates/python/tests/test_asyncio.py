import asyncio
import functools
import gc
import os

import pytest

import quorumlock
from quorumlock import LockLost
from quorumlock._diagnostics import _monitor
from servers import wait_until


def in_loop(test):
    return functools.wraps(test)(lambda **fixtures: asyncio.run(test(**fixtures)))


def descriptors():
    gc.collect()
    return len(os.listdir("/dev/fd"))


@in_loop
async def test_decorated_tasks_take_turns(either, key):
    total = 0

    @either.locked("{name}", fenced=True)
    async def add(name):
        nonlocal total
        before = total
        await asyncio.sleep(0.001)
        total = before + 1
        return quorumlock.current().fence

    fences = await asyncio.gather(*(add(key) for _ in range(30)))
    assert total == len(set(fences)) == 30


@in_loop
async def test_explicit_acquire_extend_release(fleet, key):
    async with quorumlock.Redlock(fleet.urls) as redlock:
        held = await redlock.lock(key, ttl=10).acquire_async()
        assert await held.extend_async(50) > 40
        await held.release_async()
    assert fleet.count(key) == 0


@in_loop
async def test_loss_cancels_the_body_and_not_the_task(memory):
    with pytest.raises(LockLost):
        async with memory.lock("k"):
            asyncio.get_running_loop().call_later(0.01, memory.steal, "k")
            await asyncio.Future()
    await asyncio.sleep(0)
    assert asyncio.current_task().cancelling() == 0


@pytest.mark.parametrize("awaits_earlier", [False, True])
@in_loop
async def test_loss_in_a_body_that_never_awaits(memory, awaits_earlier):
    with pytest.raises(LockLost):
        async with memory.lock("k") as held:
            if awaits_earlier:
                await asyncio.sleep(0)
            memory.steal("k")
            wait_until(lambda: not held.is_held)
    await asyncio.sleep(0.01)
    assert asyncio.current_task().cancelling() == 0


@pytest.mark.parametrize("awaits", [False, True])
@in_loop
async def test_loss_just_before_the_block_cancels_only_its_body(memory, monkeypatch, awaits):
    start = _monitor.Watch.start

    def steal_and_start(*args, **options):
        memory.steal("k")
        start(*args, **options)

    monkeypatch.setattr(_monitor.Watch, "start", steal_and_start)
    with pytest.raises(LockLost):
        async with memory.lock("k"):
            if awaits:
                await asyncio.Future()
    await asyncio.sleep(0)
    assert asyncio.current_task().cancelling() == 0


@in_loop
async def test_early_release_cancels_nothing(memory, caplog):
    async with memory.lock("k") as held:
        await held.release_async()
        await asyncio.sleep(0.01)
    assert asyncio.current_task().cancelling() == 0
    assert "Exception in callback" not in caplog.text


@in_loop
async def test_timeout_around_a_block_does_not_swallow_another_cancellation(memory):
    async def work():
        async with asyncio.timeout(None) as timeout, memory.lock("k"):
            timeout.reschedule(0)
            try:
                await asyncio.Future()
            finally:
                task.cancel()
                await asyncio.sleep(0)

    task = asyncio.create_task(work())
    await asyncio.wait([task])
    assert task.cancelled()


@pytest.mark.parametrize("stolen", [["outer"], ["inner"], ["inner", "outer"]])
@in_loop
async def test_loss_in_nested_blocks(memory, stolen):
    with pytest.raises(LockLost, match=stolen[-1]):
        async with memory.lock("outer") as outer, memory.lock("inner") as inner:
            for name in stolen:
                memory.steal(name)
            wait_until(lambda: outer.is_held + inner.is_held == 2 - len(stolen))
            await asyncio.Future()
    assert not outer.is_held
    assert not inner.is_held
    assert asyncio.current_task().cancelling() == 0


@in_loop
async def test_loss_does_not_swallow_another_cancellation(memory):
    async def work():
        async with memory.lock("k") as held:
            memory.steal("k")
            wait_until(lambda: not held.is_held)
            asyncio.get_running_loop().call_soon(task.cancel)
            await asyncio.Future()

    task = asyncio.create_task(work())
    await asyncio.wait([task])
    assert task.cancelled()


@in_loop
async def test_loss_does_not_hide_an_error_from_cleanup(memory):
    with pytest.raises(KeyError, match="lost"):
        async with memory.lock("k"):
            memory.steal("k")
            try:
                await asyncio.Future()
            finally:
                raise KeyError


@in_loop
async def test_cancellation_at_any_point_leaves_no_key(redlock, fleet, key):
    async def work(name):
        async with redlock.lock(name, ttl=60):
            await asyncio.sleep(0)

    await work(key)
    # The tasks keep their tracebacks, so no destructor can do the clean-up.
    tasks = []
    for steps in range(300):
        tasks.append(asyncio.create_task(work(f"{key}:{steps}")))
        for _ in range(steps % 30):
            await asyncio.sleep(0)
            if steps % 4 == 1:
                fleet.count(key)  # Lets replies arrive that the task has not seen.
        tasks[-1].cancel()
    await asyncio.wait(tasks)
    await redlock.close_async(30)
    assert any(task.cancelled() for task in tasks)
    assert [client.keys(f"{key}*") for client in fleet.clients] == [[], [], []]


@in_loop
async def test_timed_out_waiter_leaves_the_queue(either, key):
    async with either.lock(key):
        with pytest.raises(TimeoutError) as _kept:
            await asyncio.wait_for(either.lock(key).acquire_async(), 0.05)
    async with either.lock(key, wait=10) as held:
        assert held.is_held


@in_loop
async def test_blocking_call_finishes_a_connection_that_a_task_began(redlock, key):
    task = asyncio.create_task(redlock.lock(key).acquire_async())
    await asyncio.sleep(0)
    with redlock.lock(key + "2") as held:
        assert held.is_held
    await (await task).release_async()


def test_tasks_and_finished_loops_cost_no_descriptors(memory):
    async def hold(name, everyone):
        async with memory.lock(name):
            if await everyone.wait() == 0:
                assert descriptors() < before + 10

    async def crowd(size):
        everyone = asyncio.Barrier(size)
        await asyncio.gather(*(hold(str(number), everyone) for number in range(size)))

    with memory.lock("connect"):
        before = descriptors()
    for size in [1] * 10 + [500]:
        asyncio.run(crowd(size))


async def refusals(client, key):
    waits = (client.lock(key, wait=0.5).acquire_async() for _ in range(100))
    return await asyncio.gather(*waits, return_exceptions=True)


@in_loop
async def test_every_task_of_a_crowd_reports_the_holder(either, urls, key):
    with quorumlock.Redlock(urls) as other, other.lock(key):
        for error in await refusals(either, key):
            assert type(error) is quorumlock.LockHeld
            assert "denied" in [master.answer for master in error.masters]


@in_loop
async def test_every_task_of_a_crowd_reports_an_outage(memory, key):
    for master in range(3):
        memory.fail(master)
    crowd = asyncio.create_task(refusals(memory, key))
    while not crowd.done():
        # The tasks queued ahead of this try are no evidence of a holder.
        with pytest.raises(quorumlock.NoQuorum):
            await memory.lock(key, wait=0).acquire_async()
        await asyncio.wait([crowd], timeout=0.05)
    assert {type(error) for error in crowd.result()} == {quorumlock.NoQuorum}


def test_wake_up_during_a_poll_is_not_lost(monkeypatch, redlock, key):
    """Under nest_asyncio, a signal handler can run the loop at that point."""

    def poll(self, operation, on_progress):
        ready = operation.poll(quorumlock._native.Notifier(), 0)
        on_progress()
        return ready

    monkeypatch.setattr(quorumlock._runtime._wait._LoopDispatcher, "poll", poll)
    asyncio.run(asyncio.wait_for(redlock.lock(key).acquire_async(), 20)).release()
