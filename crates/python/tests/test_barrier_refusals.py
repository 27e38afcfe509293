"""A refusal is raised by its own call, and nothing reports its transaction as committed."""

import asyncio
import contextlib

import django.db.transaction
import psycopg
import psycopg2.extras
import pytest
import sqlalchemy
from sqlalchemy import orm

from quorumlock import InvalidArgument, barriers
from test_barrier_drivers import ASYNC, SYNC, engine_of

REFUSALS = (barriers.StaleFence, barriers.KeyConflict)


@pytest.fixture
def db(database):
    with psycopg.connect(database, autocommit=True) as connection:
        barriers.install(connection)
        yield connection


@pytest.fixture(params=["fence", "once", "store"])
def refused(request, db, memory, key, monkeypatch):
    """The name and the arguments of a call that the database refuses."""
    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "true")
    with memory.lock(key, fenced=True) as old:
        pass
    with memory.lock(key, fenced=True) as new, db.transaction():
        barriers.fence(db, new)
        barriers.once(db, key, "100")
        barriers.store(db, key, "receipt")
    return request.param, [old] if request.param == "fence" else [key, "200"]


def is_claimed(db, key):
    return bool(db.execute("SELECT 1 FROM quorumlock.keys WHERE key = %s", [key]).fetchone())


@pytest.mark.parametrize("savepoint", [None, "around the handler", "inside the handler"])
@pytest.mark.parametrize(
    "driver", ["django", "sqlalchemy session", "sqlalchemy scoped", "async session", "async scoped"]
)
def test_commit_hooks_run_only_if_rows_were_written(driver, savepoint, refused, db, database, key):
    committed = []

    def work(connection):
        barriers.once(connection, f"row:{key}", "")
        if driver == "django":
            nested = django.db.transaction.atomic
            django.db.transaction.on_commit(lambda: committed.append(True))
        else:
            session = connection() if callable(connection) else connection
            nested = session.begin_nested
            sqlalchemy.event.listen(session, "after_commit", lambda _: committed.append(True))
        with (
            nested() if savepoint == "around the handler" else contextlib.nullcontext(),
            pytest.raises(REFUSALS),
            nested() if savepoint == "inside the handler" else contextlib.nullcontext(),
        ):
            getattr(barriers, refused[0])(connection, *refused[1])

    async def main():
        async with (SYNC | ASYNC)[driver](database, False) as connection:
            if driver in SYNC:
                work(connection)
            else:
                await (connection() if callable(connection) else connection).run_sync(work)

    asyncio.run(main())
    assert bool(committed) == is_claimed(db, f"row:{key}") == bool(savepoint)


def test_session_refuses_more_work_until_it_is_rolled_back(refused, database, key):
    engine = engine_of(sqlalchemy.create_engine, "psycopg", database, False)
    with orm.Session(engine) as session:
        with pytest.raises(REFUSALS):
            getattr(barriers, refused[0])(session, *refused[1])
        for step in (session.commit, lambda: session.execute(sqlalchemy.text("SELECT 1"))):
            with pytest.raises(sqlalchemy.exc.PendingRollbackError):
                step()
        session.rollback()
        assert barriers.once(session, key, "100") == (False, "receipt")


def test_pipeline_mode_waits_for_the_answer(refused, db, key):
    with db.pipeline():
        with db.transaction():
            assert barriers.once(db, key, "100") == (False, "receipt")
        with db.transaction(force_rollback=True), pytest.raises(REFUSALS):
            getattr(barriers, refused[0])(db, *refused[1])
        db.execute("SELECT 1")  # While it is pending, the connection does not look idle.
        with pytest.raises(InvalidArgument, match="transaction"):
            getattr(barriers, refused[0])(db, *refused[1])


def test_async_pipeline_mode_waits_for_the_answer(refused, database, key):
    barrier = getattr(barriers, refused[0] + "_async")

    async def main():
        db = await psycopg.AsyncConnection.connect(database, autocommit=True)
        async with db, db.pipeline():
            async with db.transaction(force_rollback=True):
                assert await barriers.once_async(db, key, "100") == (False, "receipt")
                with pytest.raises(REFUSALS):
                    await barrier(db, *refused[1])
            await db.execute("SELECT 1")
            with pytest.raises(InvalidArgument, match="transaction"):
                await barrier(db, *refused[1])

    asyncio.run(main())


def test_pipeline_error_of_the_caller_is_not_taken_for_ours(db, key):
    with pytest.raises(psycopg.errors.UndefinedTable), db.pipeline(), db.transaction():
        db.execute("SELECT pg_sleep(0.05)")
        db.execute("SELECT * FROM no_such_table")
        barriers.once(db, key, "100")


def test_pipeline_mode_under_django(refused, database):
    async def main():
        async with SYNC["django"](database, False) as db:
            with db.connection.pipeline(), pytest.raises(REFUSALS):
                getattr(barriers, refused[0])(db, *refused[1])

    asyncio.run(main())


def test_connections_that_would_not_wait_are_refused(refused, database):
    barrier = getattr(barriers, refused[0])
    with engine_of(sqlalchemy.create_engine, "psycopg", database, False).begin() as db:
        with db.connection.driver_connection.pipeline():
            with pytest.raises(InvalidArgument, match="pipeline"):
                barrier(db, *refused[1])
    with contextlib.closing(psycopg2.connect(database, async_=True)) as db:
        psycopg2.extras.wait_select(db)
        cursor = db.cursor()
        cursor.execute("BEGIN")
        psycopg2.extras.wait_select(db)
        with pytest.raises(InvalidArgument, match="asynchronous"):
            barrier(db, *refused[1])


def test_refusal_under_django_without_autocommit(refused, database):
    async def main():
        async with SYNC["django"](database, True):
            db = django.db.connections["default"]
            db.set_autocommit(False)
            with pytest.raises(REFUSALS):
                getattr(barriers, refused[0])(db, *refused[1])
            db.rollback()
            db.set_autocommit(True)

    asyncio.run(main())
