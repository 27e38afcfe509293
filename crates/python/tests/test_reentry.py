"""A transaction that keeps a lock never waits for itself, and lets no other request in."""

# ruff: noqa: F811 (the fixtures are imported)

import asyncio
import contextvars
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Annotated

import anyio
import pytest
from fastapi import BackgroundTasks, Depends, FastAPI
from fastapi.concurrency import run_in_threadpool
from sqlalchemy import orm

import quorumlock
import servers
from quorumlock import barriers
from test_kept_locks import READ, WRITE, Account, bank, change, engine, is_free, session  # noqa: F401
from test_recipes import post


def keep(client, name, session, **options):
    with client.lock(name, wait=0, **options) as held:
        session.add(Account(balance=0, id=100 + len(session.new)))
    return held


@pytest.mark.parametrize(
    "options", [{}, {"fenced": True}, {"shared": True}, {"reentrant": True}, {"ttl": 50}]
)
def test_same_transaction_enters_again(either, session, key, options):
    first = keep(either, key, session, fenced=True)
    with either.lock(key, wait=0, **options) as held:
        assert held.is_held and held.token == first.token
        assert held.fence == (first.fence if options.get("fenced") else None)
    either.lock(key, wait=0).acquire().release()

    assert not held.is_held and not is_free(either, key)
    session.rollback()
    assert is_free(either, key)


def test_rounding_error_makes_no_other_ttl(memory, session):
    first = keep(memory, "k", session, ttl=33.3)
    assert keep(memory, "k", session, ttl=11.1 * 3 + 1e-12, min_validity=1).token == first.token


def test_another_client_of_the_same_servers_enters(redlock, fleet, session, key):
    keep(redlock, key, session)
    with quorumlock.Redlock(fleet.urls, timeout=20) as second:
        keep(second, key, session)
    with quorumlock.Redlock(fleet.urls, timeout=20, prefix="other:") as unrelated:
        with unrelated.lock(key):
            assert fleet.count(f"other:{key}") >= 2


def test_commit_inside_the_second_block_does_not_release(memory, session):
    with memory.lock("k"):
        change(session)
    with memory.lock("k", wait=0):
        session.commit()
        assert not is_free(memory, "k")
    assert is_free(memory, "k")


def test_set_acquires_only_the_rest(memory, session):
    barriers.install(session)
    with memory.lock(["a", "b"], fenced=True) as ab, memory.lock("c", fenced=True) as c:
        barriers.fence(session, ab)
        barriers.fence(session, c)

    with memory.lock(["d", "c", "a"], fenced=True, wait=0) as held:
        assert list(held.fences) == ["d", "c", "a"]
        assert (held.fences["a"], held.fences["c"]) == (ab.fences["a"], c.fence)
        barriers.fence(session, held)
        assert held.extend(40) > 35

    assert not any(is_free(memory, name) for name in "abcd")
    session.rollback()
    assert all(is_free(memory, name) for name in "abcd")


def test_refused_set_leaves_the_kept_lock(memory, session):
    keep(memory, "a", session)
    memory.steal("b")
    with pytest.raises(quorumlock.LockHeld):
        keep(memory, ["a", "b"], session)

    keep(memory, "a", session)
    session.rollback()
    assert is_free(memory, "a")


def test_renewal_resumes_with_the_new_options(either, session, key):
    keep(either, key, session, ttl=3, max_hold=2)
    with either.lock(key, wait=0) as held:
        time.sleep(6)
        held.check()


def test_lost_lock_is_acquired_anew(redlock, fleet, session, key, logged):
    first = keep(redlock, key, session)
    servers.wait_until(lambda: fleet.count(key) == 3)
    for client in fleet.clients:
        client.delete(key)

    with redlock.lock([key, key + "2"], wait=20) as held:
        assert held.token != first.token
    logged(key, "kept for a transaction")


def test_loss_cancels_the_second_block(memory, session):
    async def main():
        keep(memory, "k", session)
        async with memory.lock(["k", "other"], wait=0):
            memory.steal("k")
            await asyncio.Event().wait()

    with pytest.raises(quorumlock.LockLost):
        asyncio.run(main())
    assert is_free(memory, "other")


@pytest.mark.parametrize(
    "options",
    [{"fenced": True}, {"once_per": "month"}, {"permits": 1}, {"watchdog": False, "ttl": 50}],
)
def test_request_that_needs_more_gets_a_new_lock(memory, session, options, logged):
    first = keep(memory, "k", session)
    assert keep(memory, "k", session, **options).token != first.token
    logged("released before its transaction ends")


def test_transactions_that_await_each_other_both_finish(memory, engine):
    both_keep_one = threading.Barrier(2)

    def work(first, second):
        with orm.Session(engine) as session:
            keep(memory, first, session, ttl=3)
            both_keep_one.wait()
            with memory.lock([first, second], wait=60):
                return True

    with ThreadPoolExecutor(2) as threads:
        assert all(threads.map(work, "ab", "ba"))


@pytest.mark.parametrize(("limit", "kept"), [(None, 4), (1, 1), (2, 2)])
def test_loop_on_postgres_keeps_only_a_few(database, session, key, caplog, limit, kept):
    names = [f"{key}{number}" for number in range(100)]
    with quorumlock.Redlock(database, connection_limit=limit) as client:
        for name in names:
            with client.lock(name, wait=20):
                session.add(Account())

    with quorumlock.Redlock(database) as rival:
        assert [name for name in names if not is_free(rival, name)] == names[-kept:]
    assert caplog.text.count("takes a PostgreSQL connection") == 1


def test_transactions_on_postgres_never_all_wait_for_a_connection(database, engine, key):
    all_keep_one = threading.Barrier(4)

    def work(number):
        with orm.Session(engine) as session:
            keep(client, f"{key}{number}", session)
            all_keep_one.wait()
            with client.lock(f"{key}{number}:next", wait=20):
                return True

    with quorumlock.Redlock(database, connection_limit=4) as client:
        with ThreadPoolExecutor(4) as threads:
            assert all(threads.map(work, range(4)))


# ---- Who counts as the same transaction


def in_new_context(main):
    """Runs a coroutine as a request does, without the sessions of the fixtures and other tests."""
    return contextvars.Context().run(asyncio.run, main)


async def keep_in_task(client, session):
    keep(client, "k", session)


def test_tasks_and_threads_that_the_owner_awaits_enter(memory, session):
    async def main():
        await memory.lock("k").run_in_thread(change, session)
        await memory.lock("k", wait=0).run_in_thread(change, session)
        await asyncio.create_task(keep_in_task(memory, session))

    in_new_context(main())


def test_tasks_and_threads_of_a_sessions_creator_enter_in_turn(memory, engine):
    async def main():
        with orm.Session(engine) as session:
            for _ in range(2):
                await asyncio.to_thread(keep, memory, "k", session)
                await asyncio.shield(keep_in_task(memory, session))

    in_new_context(main())


def test_next_job_of_an_executors_thread_waits(memory, engine, session):
    def twice(session):
        keep(memory, "k", session)
        keep(memory, "k", session)

    with ThreadPoolExecutor(1) as thread, orm.Session(engine) as other:
        thread.submit(twice, session).result()
        with pytest.raises(quorumlock.LockHeld):
            thread.submit(twice, other).result()


@pytest.mark.parametrize("order", [1, -1])
def test_tasks_whose_sessions_one_parent_has_created_exclude_each_other(memory, engine, order):
    async def main():
        with orm.Session(engine) as first, orm.Session(engine) as second:
            await asyncio.gather(*[keep_in_task(memory, each) for each in (first, second)[::order]])

    with pytest.raises(quorumlock.LockHeld):
        in_new_context(main())


@pytest.mark.parametrize("kind", ["session", "session from a thread", "connection"])
def test_request_that_has_inherited_anothers_context_waits(memory, engine, kind):
    """uvicorn does that after a large body."""

    async def request(has_successor):
        create = engine.connect if kind == "connection" else orm.sessionmaker(engine)
        with await run_in_threadpool(create) if "thread" in kind else create() as db:
            async with memory.lock("k", wait=0):
                db.execute(WRITE if has_successor else READ)
            if has_successor:
                await asyncio.create_task(request(False))

    with pytest.raises(quorumlock.LockHeld):
        in_new_context(request(True))


def test_every_part_of_a_fastapi_request_enters_but_no_other_request(memory, session):
    app = FastAPI()

    def dependency():
        keep(memory, "k", session)

    @app.post("/")
    def endpoint(_: Annotated[None, Depends(dependency)], tasks: BackgroundTasks):
        dependency()
        tasks.add_task(dependency)

    assert in_new_context(post(app, "/")) == 200
    with pytest.raises(quorumlock.LockHeld):
        in_new_context(post(app, "/"))


# ---- Other requests must let the transaction reach its commit


def test_waiters_leave_fastapi_a_thread_for_the_holder(memory, engine):
    app = FastAPI()

    def get_db():
        with orm.Session(engine) as session:
            yield session

    @app.post("/")
    def endpoint(session: Annotated[orm.Session, Depends(get_db)]) -> dict:  # Checked on a thread.
        with memory.lock("k", wait=25):
            session.add(Account())
        return {}

    async def main():
        assert set(await asyncio.gather(*(post(app, "/") for _ in range(100)))) == {200}
        assert anyio.to_thread.current_default_thread_limiter().total_tokens == 40

    in_new_context(main())


def test_wait_that_blocks_the_holders_loop_is_refused(memory, engine):
    async def request():
        with orm.Session(engine) as session:
            with memory.lock("k"):
                session.add(Account())
            await asyncio.sleep(0)

    async def main():
        await asyncio.gather(request(), request())

    with pytest.raises(quorumlock.LockHeld, match="use `async with`"):
        in_new_context(main())
