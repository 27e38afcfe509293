"""`reentrant=True`: what nests, and above all what does not."""

import ast
import asyncio
import contextlib
import contextvars
import gc
import itertools
import operator
import pickle
import queue
import threading
from concurrent.futures import ThreadPoolExecutor

import anyio.to_thread
import pytest
from asgiref.sync import async_to_sync, sync_to_async
from fastapi import FastAPI
from fastapi.responses import StreamingResponse
from sqlalchemy.util import greenlet_spawn

import quorumlock
import servers
from quorumlock import InvalidArgument, LockHeld, LockLost, NoQuorum, Redlock
from quorumlock._diagnostics import _monitor
from quorumlock._locks import _nesting
from quorumlock.testing import InMemory
from test_blocks import Interrupted, assert_free, interrupted_at
from test_greenlets import EVENTLET, GEVENT
from test_recipes import app_with, post


def nesting(redlock, name="k", **options):
    """A request that fails at once where a wrong owner would deadlock."""
    return redlock.lock(name, **{"reentrant": True, "wait": 0} | options)


def can_enter(redlock, name="k"):
    with contextlib.suppress(LockHeld), nesting(redlock, name):
        return True
    return False


def elsewhere(function, *arguments):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function, *arguments).result()


def test_blocks_and_decorators_share_one_lock(either, key):
    @either.locked("{name}", reentrant=True, fenced=True, wait=5)
    def descend(name, depth):
        held = quorumlock.current()
        return [held] + (descend(name, depth - 1) if depth else [])

    with nesting(either, key, fenced=True, wait=None) as outer:
        inner = descend(key, 2)
        assert len({id(held) for held in inner}) == 3
        assert {(held.token, held.fence) for held in inner} == {(outer.token, outer.fence)}
        assert outer.fence and outer.is_held and not any(held.is_held for held in inner)
        assert not elsewhere(can_enter, either, key)
    assert either.stats().acquired == 1 and not outer.is_held
    assert_free(either, key)
    assert not [nest for nest in _nesting._nests.values() if nest.watch is outer._watch]


@pytest.mark.parametrize("order", list(itertools.permutations(range(3))))
def test_last_to_leave_releases(memory, order):
    stacks = [contextlib.ExitStack() for _ in order]
    holds = [stack.enter_context(nesting(memory)) for stack in stacks]
    for count, index in enumerate(order):
        assert not elsewhere(can_enter, memory)
        stacks[index].close()
        assert [held.is_held for held in holds] == [n in order[count + 1 :] for n in range(3)]
    assert elsewhere(can_enter, memory)


def test_early_release_ends_only_its_own_block(memory):
    with nesting(memory) as outer, nesting(memory) as inner:
        for _ in range(2):
            elsewhere(outer.release)
        assert (outer.remaining, inner.extend(40) > 30) == (0, True)
        for call in (outer.check, lambda: outer.extend(40)):
            with pytest.raises(LockLost, match="already released"):
                call()
        assert can_enter(memory) and not elsewhere(can_enter, memory)

        inner.release()
        with nesting(memory) as new:
            assert new.token != inner.token


def test_end_of_a_released_block_leaves_its_successor_open(memory):
    with contextlib.ExitStack() as stack:
        with nesting(memory) as first:
            first.release()
            stack.enter_context(nesting(memory))
        first.release()
        assert can_enter(memory) and not elsewhere(can_enter, memory)


def test_block_acquires_if_the_outer_one_ends_as_it_enters(memory, monkeypatch):
    with nesting(memory) as outer:
        monkeypatch.setattr(_nesting.Nest, "check", lambda *_: elsewhere(outer.release))
        with nesting(memory, wait=10) as inner:
            assert inner.is_held and inner.token != outer.token


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_dropped_block_releases_once_the_others_have_left(memory):
    with contextlib.ExitStack() as stack:
        outer = stack.enter_context(nesting(memory))
        inner = nesting(memory).__enter__()
    assert inner.is_held and not outer.is_held

    del inner
    assert_free(memory)


def test_lost_lock_whose_exit_was_interrupted_can_be_taken_again(memory):
    with pytest.raises(Interrupted) as _kept, contextlib.ExitStack() as stack:
        with nesting(memory, ttl=0.3, watchdog=False, wait=None) as lost:
            servers.wait_until(lambda: not lost.is_held)
            stack.enter_context(interrupted_at(0))

    with nesting(memory, wait=10) as held:
        assert held.is_held


def test_clients_and_names_do_not_mix(fleet, redlock, key):
    with nesting(redlock, key, wait=None) as held, Redlock(fleet.urls) as other:
        with pytest.raises(LockHeld), nesting(other, key, wait=0.5):
            pass
        with nesting(redlock, key + "2") as second, nesting(redlock, key.encode()) as same:
            assert second.token != held.token == same.token
        with InMemory(replacing=redlock) as masters, nesting(redlock, key) as fake:
            assert fake.token != held.token and can_enter(masters, key)


@pytest.mark.parametrize(("outer", "inner"), [(False, False), (True, False), (False, True)])
def test_both_blocks_need_the_option(either, key, outer, inner):
    with either.lock(key, reentrant=outer):
        with pytest.raises(LockHeld, match=r"hint: .* both have reentrant=True"):
            with either.lock(key, reentrant=inner, wait=0):
                pass


def test_hint_is_logged_and_given_only_where_it_can_help(memory, logged, monkeypatch):
    monkeypatch.setattr(_monitor, "LONG_WAIT_SECONDS", 1)
    with ThreadPoolExecutor(1) as pool, memory.lock("k"):
        pool.submit(memory.lock("k")(lambda: 0))
        logged("still waiting", "reentrant=True")
    memory.steal("stolen")
    with memory.lock("permit", permits=1):
        for lock in (memory.lock("stolen", wait=0), memory.lock("permit", permits=1, wait=0)):
            with pytest.raises(LockHeld) as raised:
                lock.acquire()
            assert "reentrant" not in str(raised.value)


def test_threads_exclude_each_other(redlock, key):
    inside, lock = threading.Lock(), redlock.lock(key, reentrant=True)

    def work(_):
        with lock:
            assert inside.acquire(blocking=False)
            with lock, lock:
                threading.Event().wait(0.001)
            inside.release()

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(work, range(80)))
    assert redlock.stats().acquired == 80


def test_new_thread_does_not_inherit_from_one_with_the_same_id(memory):
    with contextlib.ExitStack() as stack:
        elsewhere(lambda: stack.enter_context(nesting(memory)))
        assert not any(elsewhere(can_enter, memory) for _ in range(20))


def test_a_thousand_tasks_exclude_each_other(memory):
    inside, lock = [], memory.lock("k", reentrant=True)

    @lock
    def synchronous():
        assert inside == [asyncio.current_task()]

    @lock
    async def work():
        inside.append(asyncio.current_task())
        async with lock:
            await asyncio.sleep(0)
            synchronous()
        inside.pop()

    async def main():
        await asyncio.gather(*(work() for _ in range(1000)))

    asyncio.run(main())
    assert memory.stats().acquired == 1000


def test_only_the_tasks_own_code_nests(memory):
    async def child():
        return can_enter(memory)

    async def main():
        async with nesting(memory):
            assert await child() and await greenlet_spawn(can_enter, memory)
            assert not await asyncio.create_task(child())
            assert not await asyncio.to_thread(can_enter, memory)
            assert not await sync_to_async(can_enter)(memory)
            with pytest.raises(LockHeld):
                await nesting(memory).run_in_thread(int)

    asyncio.run(main())
    with nesting(memory):
        assert not asyncio.run(child())


def test_function_nests_in_the_lock_of_run_in_thread(memory):
    def work():
        return can_enter(memory), elsewhere(can_enter, memory), quorumlock.current().is_held

    assert asyncio.run(nesting(memory).run_in_thread(work)) == (True, False, True)
    assert_free(memory)


def test_fastapi_requests_exclude_each_other(memory):
    inside, app, lock = threading.Lock(), FastAPI(), memory.lock("k", reentrant=True)

    @app.post("/threads")
    @lock
    def in_a_thread():
        assert inside.acquire(blocking=False)
        lock(threading.Event().wait)(0.001)
        inside.release()

    @app.post("/tasks")
    @lock
    async def in_a_task():
        assert inside.acquire(blocking=False)
        await lock(asyncio.sleep)(0.001)
        inside.release()

    async def main():
        return await asyncio.gather(*(post(app, path) for path in ["/threads", "/tasks"] * 50))

    assert asyncio.run(main()) == [200] * 100


@pytest.mark.parametrize("path", ["/response", "/generator"])
def test_streaming_requests_exclude_each_other(redlock, key, path):
    app, rivals = FastAPI(), []

    @app.post("/generator", response_class=StreamingResponse)
    def chunks():
        with nesting(redlock, key, wait=None):
            assert can_enter(redlock, key)
            yield b"chunk"

    @app.post("/response")
    def response():
        return StreamingResponse(chunks())

    @app.post("/rival")
    def rival():
        rivals.append(can_enter(redlock, key))

    async def send(message):
        if message.get("body"):  # The generator is suspended, and its thread is idle.
            await post(app, "/rival")

    with nesting(redlock, key, wait=None):  # As at import time: every request inherits from this.
        pass
    scope = {"type": "http", "method": "POST", "path": path, "headers": [], "query_string": b""}
    asyncio.run(app(scope, asyncio.Queue().get, send))
    assert rivals == [False]


@pytest.mark.parametrize(
    "run",
    [
        asyncio.to_thread,
        anyio.to_thread.run_sync,
        lambda *call: sync_to_async(operator.call)(*call),
    ],
    ids=["asyncio", "anyio", "asgiref"],
)
def test_pool_threads_next_job_does_not_nest_in_a_suspended_generator(memory, run):
    def hold():
        with nesting(memory):
            yield threading.get_ident()

    def rival():
        return threading.get_ident(), can_enter(memory)

    async def main():
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        with contextlib.closing(hold()) as holder:
            thread = await asyncio.create_task(run(next, holder))
            assert await asyncio.create_task(run(rival)) == (thread, False)

    asyncio.run(main())


def test_copy_of_the_holders_context_nests(memory):
    with nesting(memory), nesting(memory, "later"):
        assert contextvars.copy_context().run(can_enter, memory)
        assert async_to_sync(sync_to_async(can_enter))(memory)  # It returns to this thread.


def test_django_view_nests_in_the_lock_of_its_middleware(memory):
    async def request(stack):
        await sync_to_async(lambda: stack.enter_context(nesting(memory)))()
        return await sync_to_async(can_enter)(memory)

    with contextlib.ExitStack() as stack:
        assert asyncio.run(request(stack))


def test_context_forgets_the_locks_that_have_ended(memory):
    def enter(name):
        with nesting(memory, name) as held:
            return held

    context = contextvars.Context()
    kept = [context.run(enter, f"k{number}") for number in range(20)]
    assert len(context[_nesting._entered]) == 1 and not any(held.is_held for held in kept)


@pytest.mark.parametrize("library", [GEVENT, EVENTLET], ids=["gevent", "eventlet"])
def test_greenlets_exclude_each_other(program, library):
    code = """
        lock = redlock.lock(key, reentrant=True)
        def work(_):
            with lock:
                print("in")
                with lock:
                    time.sleep(0.01)
                print("out")
        list(Pool(5).imap(work, range(5)))
    """
    program(code, before=library).finish("in\nout\n" * 5)


def test_gevent_that_is_imported_inside_the_lock(program):
    program("""
        lock = redlock.lock(key, reentrant=True, wait=0)
        def can_enter():
            try:
                return lock(lambda: True)()
            except quorumlock.LockHeld:
                return False

        async def main():
            async with lock:
                print(can_enter(), gevent.spawn(can_enter).get())

        with redlock.lock(key, reentrant=True):
            import gevent
            print(can_enter(), gevent.spawn(can_enter).get())
        asyncio.run(main())
    """).finish("True False\n" * 2)


def test_forked_child_neither_nests_nor_releases(program):
    program("""
        lock = redlock.lock(key, reentrant=True, wait=0.5)
        try:
            with redlock.lock(key, reentrant=True) as outer:
                with lock:
                    if child := os.fork():
                        os.waitpid(child, 0)
                    else:
                        try:
                            lock(print)("nested")
                        except quorumlock.LockHeld:
                            print("refused")
                print(outer.is_held, redlock.status(key).state)
        except quorumlock.LockLost:
            print("lost")
            os._exit(0)
    """).finish("refused\nlost\nTrue held\n")


def test_calls_without_a_block_and_other_kinds_are_refused(memory):
    with pytest.raises(InvalidArgument, match="blocks"):
        nesting(memory).acquire()
    with pytest.raises(InvalidArgument, match="blocks"):
        asyncio.run(nesting(memory).acquire_async())
    for options in ({"once_per": "day"}, {"permits": 1}):
        with pytest.raises(InvalidArgument, match="reentrant"):
            memory.locked("k", reentrant=True, **options)
    with pytest.raises(TypeError, match="reentrant"):
        memory.lock("k", reentrant=1)
    assert memory.stats().acquired == 0


def test_callers_without_an_owner_are_refused(memory):
    async def in_callback():
        loop = asyncio.get_running_loop()
        errors = loop.create_future()
        loop.set_exception_handler(lambda _, context: errors.set_exception(context["exception"]))
        loop.call_soon(can_enter, memory)
        await errors

    async def without_asyncio():
        can_enter(memory)

    async def entered_by(run):
        await run(nesting(memory).__enter__)

    with pytest.raises(RuntimeError, match="callback"):
        asyncio.run(in_callback())
    with pytest.raises(RuntimeError, match="outside asyncio"):
        without_asyncio().send(None)
    for run in (asyncio.to_thread, anyio.to_thread.run_sync, lambda call: sync_to_async(call)()):
        with pytest.raises(RuntimeError, match="thread pool"):
            asyncio.run(entered_by(run))
    assert memory.stats().acquired == 0


NESTED_CALLS = """
@redlock.locked(key, reentrant=True, wait=10)
def descend(depth):
    return descend(depth - 1) if depth else "nested"
"""


@pytest.mark.parametrize(
    "start",
    [
        "IPython.start_ipython([], user_ns=globals())",
        "settings.configure(); django.setup(); call_command('shell', interface='ipython')",
    ],
    ids=["ipython", "django"],
)
def test_function_nests_in_an_interactive_shell(program, start, tmp_path, monkeypatch):
    monkeypatch.setenv("IPYTHONDIR", str(tmp_path))
    imports = """
import django, IPython
from django.conf import settings
from django.core.management import call_command
sys.shared = descend
"""
    shell = program(NESTED_CALLS + imports + start)
    # Django would run input that is there already without IPython.
    assert any(line.startswith("IPython") for line in shell.stdout)
    with shell.stdin:
        shell.stdin.write("import sys; print(sys.shared(2).upper())\nexit\n")
    assert "NESTED" in shell.stdout.read()


def test_function_nests_in_a_worker_that_was_forked_from_async_code(program):
    code = """
import concurrent.futures, multiprocessing
async def main():
    with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        print(await asyncio.get_running_loop().run_in_executor(pool, descend, 2))
asyncio.run(main())
"""
    program(NESTED_CALLS + code).finish("nested\n")


def test_top_level_await_outside_asyncio_is_refused(memory):
    cell = compile("can_enter(memory); await None", "cell", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    with pytest.raises(RuntimeError, match="outside asyncio"):
        eval(cell, {"can_enter": can_enter, "memory": memory}).send(None)


def test_exec_in_a_coroutine_outside_asyncio_is_refused(memory):
    async def holder():
        with contextlib.ExitStack() as stack:
            exec("stack.enter_context(lock)", {"stack": stack, "lock": nesting(memory)})
            await asyncio.sleep(0)  # The next coroutine on this thread would nest.

    with contextlib.closing(holder()) as coroutine:
        with pytest.raises(RuntimeError, match="outside asyncio"):
            coroutine.send(None)


@pytest.mark.parametrize("wait", [None, 0])
def test_def_dependency_is_refused(memory, wait):
    def dependency():
        with nesting(memory, wait=wait):
            yield

    with pytest.raises(RuntimeError, match="`def` dependency"):
        asyncio.run(post(app_with(dependency), "/"))
    assert memory.stats().acquired == 0


def test_block_that_stays_on_its_pool_thread_is_not_refused(memory):
    @contextlib.contextmanager
    def wrapped():
        with nesting(memory):
            yield

    def job():
        with wrapped(), contextlib.ExitStack() as stack:
            assert stack.enter_context(nesting(memory)).is_held

    assert asyncio.run(post(app_with(job), "/")) == 200
    elsewhere(job)


@pytest.mark.parametrize(
    ("outer", "inner", "problem"),
    [
        ({}, {"fenced": True}, "not fenced"),
        ({"shared": True}, {}, "upgrade"),
        ({}, {"ttl": 31}, "30 s"),
        ({"ttl": 10}, {"min_validity": 10}, "10 s"),
        ({}, {"name": ["k", "other"]}, "in part"),
        ({}, {"shared": True, "ttl": 30, "min_validity": 1, "label": "mine"}, None),
        ({"shared": True}, {"shared": True}, None),
        ({"ttl": 50, "fenced": True}, {"max_hold": 0.001, "watchdog": False}, None),
    ],
)
def test_nested_options(memory, outer, inner, problem):
    with nesting(memory, **outer) as held:
        with pytest.raises(InvalidArgument, match=problem) if problem else contextlib.nullcontext():
            with nesting(memory, **inner) as nested:
                assert (nested.token, nested.fence) == (held.token, held.fence)
        assert held.is_held
    assert_free(memory)


def test_nested_request_for_more_validity_than_remains(memory):
    with nesting(memory, ttl=10, watchdog=False) as held:
        servers.wait_until(lambda: held.remaining < 9.8)
        with pytest.raises(NoQuorum, match="min_validity"), nesting(memory, min_validity=9.8):
            pass


def test_part_of_a_set_nests(memory):
    nesting(memory, "b", fenced=True)(lambda: 0)()
    with nesting(memory, ["a", "b"], fenced=True) as both, nesting(memory, b"b") as part:
        assert (part.resources, part.fences) == ((b"b",), {b"b": both.fences["b"]})
    with nesting(memory, "a"), nesting(memory, "b"), pytest.raises(InvalidArgument):
        nesting(memory, ["a", "b"])(lambda: 0)()


def test_loss_is_raised_by_each_block_and_reported_once(memory, caplog):
    losses, others, left = queue.Queue(), queue.Queue(), queue.Queue()
    with pytest.raises(LockLost), nesting(memory, on_loss=losses.put):
        nesting(memory, on_loss=left.put)(lambda: 0)()
        with pytest.raises(LockLost), nesting(memory, on_loss=losses.put):
            with pytest.raises(LockLost), nesting(memory, on_loss=others.put):
                memory.steal("k")
        with pytest.raises(LockLost, match="leave all"):
            nesting(memory)(pytest.fail)("nested in a lost lock")
    assert losses.get(timeout=60) is others.get(timeout=60)
    assert losses.empty() and left.empty() and caplog.text.count("was lost") == 1
    assert not can_enter(memory)  # The thief has it.


def test_loss_reaches_only_the_open_block_while_it_runs(memory):
    losses, left = queue.Queue(), queue.Queue()
    with pytest.raises(LockLost), nesting(memory, on_loss=left.put) as outer:
        with nesting(memory, on_loss=losses.put) as inner:
            outer.release()
            memory.steal("k")

            assert isinstance(losses.get(timeout=60), LockLost)
            with pytest.raises(LockLost, match="was lost"):
                inner.check()
            with pytest.raises(LockLost, match="already released"):
                outer.check()

    # Ends are reported in order, so a call of `left.put` would precede this report.
    with pytest.raises(LockLost), memory.lock("later", on_loss=losses.put):
        memory.steal("later")
        assert isinstance(losses.get(timeout=60), LockLost)
    assert left.empty()


def test_loss_cancels_once(memory):
    async def main():
        with pytest.raises(LockLost):
            async with nesting(memory):
                with pytest.raises(LockLost):
                    async with nesting(memory), nesting(memory):
                        memory.steal("k")
                        try:
                            await asyncio.Event().wait()
                        finally:
                            await asyncio.sleep(0.05)
                            counts.append(asyncio.current_task().cancelling())
                await asyncio.sleep(0.05)
                counts.append(asyncio.current_task().cancelling())

    counts = []
    asyncio.run(main())
    assert counts == [1, 0]


def test_loss_cancels_only_while_an_async_block_is_open(memory):
    async def main():
        with pytest.raises(LockLost), nesting(memory):
            async with nesting(memory) as inner:
                await inner.release_async()
                memory.steal("k")
                await asyncio.sleep(0.05)
            finished.append(True)

    finished = []
    asyncio.run(main())
    assert finished


def test_loss_does_not_cancel_after_an_interrupted_exit(memory):
    async def main():
        with pytest.raises(LockLost), nesting(memory):
            with pytest.raises(Interrupted) as _kept, contextlib.ExitStack() as stack:
                async with nesting(memory) as inner:
                    stack.enter_context(interrupted_at(0))
            memory.steal("k")
            await asyncio.sleep(0.05)
            inner.release()
        return asyncio.current_task().cancelling()

    assert asyncio.run(main()) == 0


def test_cancellation_leaves_the_blocks_that_it_reaches(memory):
    async def work(entered):
        async with nesting(memory) as outer:
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0), nesting(memory):
                    await asyncio.Event().wait()
            async with nesting(memory):
                entered.set_result(outer.is_held)
                await asyncio.Event().wait()

    async def main():
        entered = asyncio.get_running_loop().create_future()
        task = asyncio.create_task(work(entered))
        assert await entered
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(main())
    assert_free(memory)


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize("form", ["with", "async with"])
def test_interruption_at_any_point_ends_only_its_own_block(memory, form):
    def use(lock):
        with lock as outer:
            try:
                with lock:
                    pass
            except Interrupted:
                states.append(outer._guard.is_held())

    async def use_async(lock):
        async with lock as outer:
            try:
                async with lock:
                    pass
            except Interrupted:
                states.append(outer._guard.is_held())

    assert_free(memory)
    gc.collect()  # An interruption would be ignored in a destructor of earlier tests' objects.
    kept, states = [], []  # Tracebacks stay alive, so no destructor can do the clean-up.
    for step in itertools.count():
        lock = nesting(memory, f"k{step}", wait=10)
        with interrupted_at(step) as fired, contextlib.suppress(Interrupted):
            use(lock) if form == "with" else asyncio.run(use_async(lock))
        kept.append(fired)
        assert_free(memory, f"k{step}")
        with lock as held:
            assert held.is_held
        if not fired:
            break
    assert len(states) > 20 and all(states)
    kept.clear()
    gc.collect()  # While the warnings are ignored.


def test_servers_that_are_down_and_a_closed_client():
    with InMemory() as memory:
        with nesting(memory) as held:
            for master in range(3):
                memory.fail(master)
            assert can_enter(memory) and held.is_held  # Nothing is sent.
        with pytest.raises(NoQuorum):
            can_enter(memory)

    with InMemory() as memory, nesting(memory):
        memory.close()
        with pytest.raises(quorumlock.Closed):
            can_enter(memory)


def test_pickles(redlock, key):
    with pickle.loads(pickle.dumps(nesting(redlock, key, wait=5))) as held:
        assert held.is_held and isinstance(held, _nesting.NestedHeld)
