"""The table of mistakes in `docs/python.md`: each row's fault, and its cure.

The mistakes that the package refuses are here too, each with the harmless code that resembles it.
"""

import asyncio
import contextlib
import functools
import socket
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import asyncpg
import celery
import click
import dramatiq
import huey
import psycopg
import pytest
import taskiq
import typer
from dramatiq.brokers.stub import StubBroker
from fastapi import BackgroundTasks, FastAPI
from fastapi.responses import StreamingResponse

import quorumlock
import servers
from test_recipes import post, snippet

PAGE = (Path(__file__).parents[3] / "docs/python.md").read_text()
MONTHLY = {"once_per": "month"}

# `test_applications.py` has this row, which needs an application.
tested_rows = {"a session's query before the lock"}


def row(mistake):
    """Names the row that a test shows."""
    tested_rows.add(mistake)
    return lambda test: test


def test_every_row_has_a_test():
    table = PAGE.partition("| mistake | result | instead |\n|---|---|---|\n")[2]
    rows = table.partition("\n\n")[0].splitlines()
    assert {line.split("|")[1].strip() for line in rows} == tested_rows


@pytest.fixture
def state(memory):
    """Returns the state of the lock `k`."""
    return lambda: memory.status("k").state


# Each queue returns its decorator, and a function that runs the registered task as a worker would.
def celery_queue():
    app = celery.Celery(set_as_current=False)
    return app.task(name="job", shared=False), lambda: app.tasks["job"].apply().get()


def dramatiq_queue():
    broker = StubBroker()
    return dramatiq.actor(actor_name="job", broker=broker), lambda: broker.get_actor("job")()


def huey_queue():
    queue, tasks = huey.MemoryHuey(), []

    def register(function):
        tasks.append(queue.task(name="job")(function))
        return tasks[0]

    def work():
        tasks[0]()
        return queue.execute(queue.dequeue())

    return register, work


def taskiq_queue():
    broker = taskiq.InMemoryBroker()

    async def work():
        result = await (await broker.find_task("job").kiq()).wait_result()
        await broker.shutdown()
        return result.return_value

    return broker.task(task_name="job"), lambda: asyncio.run(work())


@pytest.mark.parametrize("queue", [celery_queue, dramatiq_queue, huey_queue, taskiq_queue])
def test_decorator_above_a_task_is_refused(memory, state, queue):
    def make_job():
        def job():
            return state()

        return job

    task, work = queue()
    task(memory.locked("k")(make_job()))
    assert work() == "held"

    for decorator in (memory.locked("k"), memory.lock("k")):
        task, _ = queue()
        with pytest.raises(TypeError, match=r"job.* without its lock.* below the task's"):
            decorator(task(make_job()))


def test_task_is_found_beneath_another_decorator_but_a_caller_may_be_locked(memory, state):
    task, _ = celery_queue()

    @task
    def beneath():
        return state()

    def caller():
        return beneath()

    assert memory.lock("k")(caller)() == "held"
    with pytest.raises(TypeError, match="beneath without its lock"):
        memory.lock("k")(functools.wraps(beneath)(caller))


def test_celerys_workflow_is_no_task(memory, state):
    task, _ = celery_queue()

    @task
    def step(*_):
        return state()

    assert memory.lock("k")(step.s())() == "held"
    assert callable(memory.lock("k")(step.s() | step.s()))


@row("`@redlock.locked` above a route's `@app.post`")
def test_decorator_above_a_route_locks_nothing(memory, state):
    app, seen = FastAPI(), []

    @memory.locked("k")
    @app.post("/above")
    def above():
        seen.append(state())

    @app.post("/below")
    @memory.locked("k")
    def below():
        seen.append(state())

    assert [asyncio.run(post(app, path)) for path in ("/above", "/below")] == [200, 200]
    assert seen == ["free", "held"]


def test_decorated_class_is_refused_but_not_its_methods_or_instances(memory, state):
    class Job:
        @memory.locked("k")
        def work(self):
            return state()

        __call__ = work

    assert Job().work() == memory.lock("other")(Job())() == "held"

    for decorator in (memory.locked("k"), memory.lock("k")):
        with pytest.raises(TypeError, match=r"Job is a class.* decorate its methods"):
            decorator(Job)


@row("`with Redlock():`")
def test_only_entering_a_lock_takes_it(fleet, redlock, key):
    with quorumlock.Redlock(fleet.urls) as client:
        assert client.stats().acquired == 0

    with redlock.lock(key):
        assert redlock.status(key).state == "held"


def test_a_request_or_a_decorator_is_no_condition(memory):
    for wrong in [
        memory.lock("k"),
        memory.lock("k", wait=0),
        memory.election("k").campaign("me"),
        memory.locked("k"),
        memory.locked(lambda: "k"),
    ]:
        with pytest.raises(TypeError, match=r"`with redlock\.lock\(name"):
            if wrong:
                pytest.fail("the body runs without the lock")


def test_a_held_lock_is_a_condition_and_a_request_can_be_optional(memory, state):
    request = memory.lock("k")
    if held := request.acquire():
        assert state() == "held"
    held.release()

    with contextlib.ExitStack() as stack:
        for optional in (None, request):
            if optional is not None:
                stack.enter_context(optional)
        assert state() == "held"


@row("`asyncio.gather` in the block, and one part raises")
def test_parts_outlive_the_lock_unless_they_are_in_a_task_group(memory, state):
    async def fail():
        raise ValueError

    async def with_gather(part):
        await asyncio.gather(part, fail())

    async def with_task_group(part):
        async with asyncio.TaskGroup() as group:
            group.create_task(part)
            group.create_task(fail())

    async def state_when_the_part_ends(run):
        block_ended, seen = asyncio.Event(), asyncio.Queue()

        async def part():
            try:
                await block_ended.wait()
            finally:
                seen.put_nowait(state())

        with pytest.raises((ValueError, ExceptionGroup)):
            async with memory.lock("k"):
                await run(part())
        block_ended.set()
        return await seen.get()

    assert asyncio.run(state_when_the_part_ends(with_gather)) == "free"
    assert asyncio.run(state_when_the_part_ends(with_task_group)) == "held"


async def time_out(work, has_begun):
    """Gives `work` a timeout that expires once it has begun."""
    task = asyncio.create_task(work)
    await asyncio.to_thread(servers.wait_until, has_begun)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(task, 0)


@row("`asyncio.to_thread` in the block, and a timeout or cancellation")
@pytest.mark.parametrize(("is_cured", "expected"), [(False, "free"), (True, "held")])
def test_thread_outlives_the_lock_unless_it_releases(memory, state, is_cured, expected):
    began, may_end = threading.Event(), threading.Event()

    def work():
        began.set()
        may_end.wait()

    async def with_to_thread():
        async with memory.lock("k"):
            await asyncio.to_thread(work)

    async def main():
        try:
            call = memory.lock("k").run_in_thread(work) if is_cured else with_to_thread()
            await time_out(call, began.is_set)
            assert state() == expected
        finally:
            may_end.set()
        async with memory.lock("k"):  # The thread does release.
            pass

    asyncio.run(main())


@row("an awaited child process, and a timeout or cancellation")
@pytest.mark.parametrize("is_cured", [False, True])
def test_child_outlives_the_lock_unless_it_is_killed(memory, state, is_cured):
    children = []

    async def work():
        async with memory.lock("k"):
            child = await asyncio.create_subprocess_exec("cat", stdin=subprocess.PIPE)
            children.append(child)
            try:
                await child.wait()
            finally:
                if is_cured:
                    child.kill()
                    await child.wait()

    async def main():
        await time_out(work(), lambda: children)
        assert state() == "free"

        children[0].stdin.close()
        assert await children[0].wait() == (-9 if is_cured else 0)

    asyncio.run(main())


def test_child_of_run_in_thread_keeps_the_lock_after_a_timeout(memory, state, tmp_path):
    script = "touch began; until [ -e may_end ]; do sleep 0.01; done; touch ended"

    async def main():
        call = memory.lock("k").run_in_thread(subprocess.run, ["sh", "-c", script], cwd=tmp_path)
        try:
            await time_out(call, (tmp_path / "began").exists)
            assert state() == "held"
        finally:
            (tmp_path / "may_end").touch()
        async with memory.lock("k"):
            assert (tmp_path / "ended").exists()

    asyncio.run(main())


@contextlib.asynccontextmanager
async def connect_with_late_cancellation(database):
    """Yields a connection of asyncpg. A cancellation needs another one, which gets no answer."""
    with tempfile.TemporaryDirectory() as folder, socket.socket(socket.AF_UNIX) as silent:
        address = Path(folder, ".s.PGSQL.5432")
        address.symlink_to(Path(database.partition("host=")[2], address.name))
        db = await asyncpg.connect(host=folder, port=5432, user="postgres")

        address.unlink()
        silent.bind(str(address))
        silent.listen()
        try:
            yield db
        finally:
            db.terminate()


@row("an asyncpg statement in the block, and a timeout or cancellation")
@pytest.mark.parametrize(("is_cured", "expected"), [(False, "free"), (True, "held")])
def test_statement_outlives_the_lock_unless_it_is_shielded(
    memory, state, database, key, is_cured, expected
):
    table = f"charges_{key}"
    waiting = "SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = 7 AND NOT granted"

    async def charge(db):
        async with memory.lock("k"):
            await db.execute(f"INSERT INTO {table} SELECT FROM pg_advisory_xact_lock(7)")

    async def shielded(db):
        await asyncio.shield(charge(db))

    async def main(gate):
        async with connect_with_late_cancellation(database) as db:
            call = shielded(db) if is_cured else charge(db)
            await time_out(call, lambda: gate.execute(waiting).rowcount)
            assert state() == expected

            gate.execute("SELECT pg_advisory_unlock(7)")
            async with memory.lock("k"):
                servers.wait_until(lambda: gate.execute(f"SELECT FROM {table}").rowcount, "a row")

    with psycopg.connect(database, autocommit=True) as gate:
        gate.execute(f"CREATE TABLE {table} (); SELECT pg_advisory_lock(7)")
        asyncio.run(main(gate))
        gate.execute(f"DROP TABLE {table}")


@row("`with pool, lock:` and `pool.submit`")
def test_pool_must_end_before_the_lock(memory, state):
    class Pool(ThreadPoolExecutor):
        """Its job lasts until the pool's block begins to end."""

        def __init__(self):
            super().__init__()
            self.ending = threading.Event()

        def job(self):
            self.ending.wait()
            return state()

        def shutdown(self, **options):
            self.ending.set()
            super().shutdown(**options)

    with Pool() as pool, memory.lock("k"):
        wrong = pool.submit(pool.job)
    with memory.lock("k"), Pool() as pool:
        right = pool.submit(pool.job)

    assert (wrong.result(), right.result()) == ("free", "held")


@row("FastAPI's `BackgroundTasks` under a decorated route")
def test_background_task_needs_its_own_lock(memory, state):
    app, seen = FastAPI(), []

    def task():
        seen.append(state())

    @app.post("/")
    @memory.locked("k")
    def route(background: BackgroundTasks):
        background.add_task(task)
        background.add_task(memory.locked("k")(task))

    assert asyncio.run(post(app, "/")) == 200
    assert seen == ["free", "held"]


@row("the lock inside a transaction of psycopg or asyncpg")
def test_drivers_transaction_does_not_keep_the_lock(memory, state, database):
    with psycopg.connect(database) as db, db.transaction(force_rollback=True):
        with memory.lock("k"):
            db.execute("CREATE TABLE uncommitted ()")
        assert state() == "free"


@row("a decorated route that returns a stream")
def test_stream_needs_the_recipe(memory):
    app, seen = FastAPI(), []

    async def answer(chat):
        seen.append(memory.status(f"chat:{chat}").state)
        yield "word"

    @app.post("/decorated/{chat}")
    @memory.locked("chat:{chat}")
    async def decorated(chat: int):
        return StreamingResponse(answer(chat))

    names = dict(app=app, quorumlock=quorumlock, redlock=memory, answer=answer)
    exec(snippet("class LockedStream"), names)

    assert [asyncio.run(post(app, path)) for path in ("/decorated/7", "/chats/7")] == [200, 200]
    assert seen == ["free", "held"]


def is_recorded(memory, name, job):
    """Runs a periodic job, whatever it raises."""
    with contextlib.suppress(Exception, SystemExit), memory.lock(name, **MONTHLY):
        job()
    return memory.status(name).last_period is not None


@row("`once_per` around `subprocess.run(…)`, or around an unread `pool.map(…)`")
def test_failure_that_does_not_raise_is_recorded_as_done(memory):
    assert is_recorded(memory, "unchecked", lambda: subprocess.run(["false"]))
    assert not is_recorded(memory, "checked", lambda: subprocess.run(["false"], check=True))
    assert is_recorded(memory, "checked", lambda: subprocess.run(["true"], check=True))

    with ThreadPoolExecutor() as pool:
        assert is_recorded(memory, "unread", lambda: pool.map(int, ["x"]))
        assert not is_recorded(memory, "read", lambda: list(pool.map(int, ["x"])))
        assert is_recorded(memory, "read", lambda: list(pool.map(int, ["7"])))


def test_exits_of_typer_and_click_count_as_failures(memory):
    def exit_with_typer():
        raise typer.Exit()

    context = click.Context(click.Command("job"))
    assert not is_recorded(memory, "typer", exit_with_typer)
    assert not is_recorded(memory, "click", lambda: context.exit(0))
    assert is_recorded(memory, "sys", lambda: sys.exit(0))


def test_early_release_is_refused_and_keeps_other_clients_out(memory):
    with memory.lock("kept", **MONTHLY) as held:
        with pytest.raises(RuntimeError, match="leave the release to the block"):
            held.release()
        with pytest.raises(quorumlock.LockHeld), memory.lock("kept", wait=0, **MONTHLY):
            pass
    with pytest.raises(quorumlock.AlreadyDone), memory.lock("kept", **MONTHLY):
        pass


@row("`except LockHeld` around work that takes inner locks")
def test_inner_refusal_passes_for_a_skip_unless_it_is_caught_there(memory):
    def run_batch(around_each):
        sent = []
        try:
            with memory.lock("batch", wait=0):
                for invoice in range(10):
                    with around_each, memory.lock(f"invoice:{invoice}", wait=0):
                        sent.append(invoice)
        except quorumlock.LockHeld:
            return "skipped", len(sent)
        return "done", len(sent)

    with memory.lock("invoice:3"):
        assert run_batch(contextlib.nullcontext()) == ("skipped", 3)
        assert run_batch(contextlib.suppress(quorumlock.LockHeld)) == ("done", 9)
