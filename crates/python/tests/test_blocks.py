"""The edges of `with` and the decorator: any exception, at any moment."""

import asyncio
import contextlib
import dataclasses
import gc
import itertools
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorumlock
from quorumlock import LockLost, compat
from quorumlock._diagnostics import _monitor
from servers import wait_until


class Interrupted(BaseException):
    pass


@dataclasses.dataclass(frozen=True)
class Frozen(Exception):
    pass


class Falsy(Exception):
    def __bool__(self):
        return False


def assert_free(redlock, name="k"):
    with redlock.lock(name, wait=10) as held:
        assert held.is_held


def use_with(lock):
    with lock:
        pass


async def use_async_with(lock):
    async with lock:
        pass


@contextlib.contextmanager
def interrupted_at(step):
    """Raises where a signal handler could: as a function starts, or a built-in one returns."""
    steps, fired = itertools.count(), []

    def profile(frame, event, _):
        if event in ("call", "c_return") and quorumlock.__path__[0] in frame.f_code.co_filename:
            if next(steps) == step:
                fired.append(Interrupted())
                raise fired[0]

    sys.setprofile(profile)
    try:
        yield fired
    finally:
        sys.setprofile(None)


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize("options", [{}, {"once_per": 0.001}], ids=["plain", "periodic"])
@pytest.mark.parametrize("form", ["with", "decorator", "async with"])
def test_interruption_at_any_point_leaves_no_lock(memory, form, options):
    assert_free(memory)
    gc.collect()  # An interruption would be ignored in a destructor of earlier tests' objects.
    kept = []  # Tracebacks and lock objects stay alive, so no destructor can do the clean-up.
    for step in itertools.count():
        lock = memory.lock(f"k{step}", **options)
        call = lock(lambda: 0) if form == "decorator" else lambda lock=lock: use_with(lock)
        caught = None
        with interrupted_at(step) as fired:
            try:
                asyncio.run(use_async_with(lock)) if form == "async with" else call()
            except Interrupted as error:
                caught = error
        kept.append((lock, fired))
        assert_free(memory, f"k{step}")
        if not fired:
            break
        # The event loop logs what its own callbacks raise.
        assert caught is fired[0] or form == "async with"
    assert step > 20
    watches, health = _monitor.monitor().watches, memory._connection.health
    wait_until(lambda: all(watch.health is not health for watch in watches.copy()))


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("kind", [compat.Lock, compat.AsyncLock])
def test_interruption_at_any_point_leaves_no_compatible_lock(memory, kind):
    assert_free(memory)
    kept = []
    for step in itertools.count():
        lock = kind(memory, f"k{step}")
        with interrupted_at(step) as fired, contextlib.suppress(Interrupted):
            use_with(lock) if kind is compat.Lock else asyncio.run(use_async_with(lock))
        kept.append((lock, fired))
        assert_free(memory, f"k{step}")
        if not fired:
            break
    assert step > 20
    kept.clear()
    gc.collect()  # While the warning about interrupted coroutines is ignored.


@pytest.mark.parametrize(
    "call",
    [
        lambda lock: lock.acquire(),
        lambda lock: asyncio.run(lock.acquire_async()),
        lambda lock: asyncio.run(lock.run_in_thread(int)),
        use_with,
    ],
    ids=["acquire", "acquire_async", "run_in_thread", "with"],
)
def test_interruption_just_after_the_grant_leaves_no_lock(memory, monkeypatch, call):
    def interrupt(*_):
        raise Interrupted

    # The traceback stays alive, so no destructor can do the clean-up.
    with monkeypatch.context() as patch, pytest.raises(Interrupted) as _kept:
        patch.setattr(_monitor.Watch, "__init__", interrupt)
        call(memory.lock("k"))
    assert_free(memory)


def test_compatible_lock_is_held_until_its_release_method_runs(memory):
    seen = []

    class Subclass(compat.AsyncLock):
        async def release(self):
            seen.append((self.local.held.is_held, await self.owned()))
            await super().release()

    asyncio.run(use_async_with(Subclass(memory, "k")))
    assert seen == [(True, True)]


@pytest.mark.parametrize("kind", [Frozen, Falsy, StopIteration, KeyboardInterrupt])
@pytest.mark.parametrize("lost", [False, True])
def test_caller_gets_its_own_exception(memory, kind, lost):
    error = kind()

    @memory.lock("k")
    def work():
        if lost:
            memory.steal("k")
        raise error

    try:
        work()
    except BaseException as raised:
        assert raised is error
    else:
        pytest.fail("nothing was raised")
    if not lost:
        assert_free(memory)


def test_interleaved_generators_release_their_own_locks(memory):
    read = memory.lock("k", shared=True)

    def rows():
        with read as held:
            yield held

    first, second = rows(), rows()
    holds = next(first), next(second)
    first.close()
    assert [held.is_held for held in holds] == [False, True]
    second.close()


def test_collected_generator_cleans_up_under_its_lock(memory):
    seen = []

    def rows(cycle):
        with memory.lock("k") as held:
            try:
                yield
            finally:
                seen.append(held.is_held)

    cycle = []
    cycle.append(rows(cycle))
    next(cycle[0])
    with pytest.warns(ResourceWarning):
        del cycle
        gc.collect()
    assert seen == [True]
    assert_free(memory)


def test_block_that_is_never_left_is_released_with_a_warning(memory):
    with pytest.warns(ResourceWarning, match="it is released"):
        memory.lock("k").__enter__()
    assert_free(memory)


def test_stored_exit_method_is_not_a_statement(memory):
    lock = memory.lock("k")
    leave = lock.__exit__
    held = lock.__enter__()
    del leave
    assert held.is_held
    lock.__exit__(None, None, None)
    assert not held.is_held


def test_coroutine_closed_after_its_loop(memory):
    @memory.lock("k")
    async def work():
        inside.set_result(None)
        await loop.create_future()

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        inside, coroutine = loop.create_future(), work()
        task = loop.create_task(coroutine)
        task._log_destroy_pending = False
        loop.run_until_complete(inside)
    coroutine.close()
    assert_free(memory)


def test_loss_inside_an_async_generator_is_logged(memory, caplog):
    async def rows():
        async with memory.lock("k"):
            while True:
                yield

    async def consume():
        async for _ in rows():
            memory.steal("k")
            await asyncio.Future()

    async def main():
        async with asyncio.TaskGroup() as group:
            task = group.create_task(consume())
        with pytest.raises(asyncio.CancelledError, match="was lost"):
            await task

    asyncio.run(main())
    wait_until(lambda: "was lost" in caplog.text)


def test_loss_inside_an_async_context_manager_is_raised(memory):
    @contextlib.asynccontextmanager
    async def locked():
        async with memory.lock("k"):
            yield

    async def main():
        async with locked():
            memory.steal("k")
            await asyncio.Future()

    with pytest.raises(LockLost):
        asyncio.run(main())


def test_exit_stacks_that_share_a_request_leave_their_own_blocks(memory):
    read = memory.lock("k", shared=True)
    with ThreadPoolExecutor(1) as pool, contextlib.ExitStack() as theirs:
        with contextlib.ExitStack() as ours:
            first, second = ours.enter_context(read), ours.enter_context(read)
            other = pool.submit(theirs.enter_context, read).result()

            # A third thread cannot tell which block is meant.
            with ThreadPoolExecutor(1) as stranger, pytest.raises(RuntimeError, match="not enter"):
                stranger.submit(read.__exit__, None, None, None).result()

        assert [held.is_held for held in (first, second, other)] == [False, False, True]
    assert_free(memory)


def test_async_exit_stack_leaves_only_its_own_permit(memory):
    async def main():
        permit = memory.lock("k", permits=2)
        async with contextlib.AsyncExitStack() as stack:
            first = await stack.enter_async_context(permit)
            async with permit as second:
                await stack.aclose()
                assert (first.is_held, second.is_held) == (False, True)

    asyncio.run(main())


def test_lock_that_is_entered_by_the_enter_method_of_another_stays_apart(memory):
    class Subclass(compat.Lock):
        def __enter__(self):
            self.first = stack.enter_context(memory.lock("first"))
            return super().__enter__()

    with contextlib.ExitStack() as stack:
        with Subclass(memory, "k") as lock:
            pass
        assert lock.first.is_held
    assert_free(memory, "first")


def test_current_is_the_outer_lock_again_after_an_inner_call(memory):
    @memory.lock("outer")
    async def outer():
        held = quorumlock.current()
        memory.lock("inner")(lambda: 0)()
        assert quorumlock.current() is held
        await memory.lock("inner")(asyncio.sleep)(0)
        assert quorumlock.current() is held

    asyncio.run(outer())
