"""A lock outlasts the SQLAlchemy transaction that its block has written through.

`test_django.py` has Django's transactions, and `test_reentry.py` further requests of the same one.
"""

import asyncio
import contextlib
import contextvars
import gc
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
import sqlalchemy
from sqlalchemy import event, orm, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

import quorumlock
import servers
from databases import Bank, engine_for
from quorumlock._transactions._writes import may_write

WRITE = text("UPDATE accounts SET balance = balance + 1 WHERE id = 0")
READ = text("SELECT balance FROM accounts WHERE id = 0")


class Base(orm.DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "accounts"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    balance: orm.Mapped[int]


@pytest.fixture(scope="module")
def bank(database):
    return Bank(database, accounts=2)


@pytest.fixture
def engine(bank):
    with engine_for(bank.url) as engine:
        yield engine


@pytest.fixture
def session(engine):
    with orm.Session(engine) as session:
        yield session


@contextlib.asynccontextmanager
async def async_engine_for(bank):
    engine = create_async_engine(bank.url.replace("postgresql:", "postgresql+asyncpg:"))
    try:
        yield engine
    finally:
        await engine.dispose()


def is_free(client, name):
    """Whether a request that has nothing to do with the test's transactions gets the lock."""

    def attempt():
        with contextlib.suppress(quorumlock.LockHeld), client.lock(name, wait=0):
            return True
        return False

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(contextvars.Context().run, attempt).result()


def change(session):
    session.get_one(Account, 0).balance += 1


WRITES = {
    "statement": lambda session: session.execute(WRITE),
    "connection": lambda session: session.connection().exec_driver_sql(WRITE.text),
    "unflushed change": change,
    "flushed change": lambda session: change(session) or session.flush(),
    "new row": lambda session: session.add(Account(id=9, balance=0)),
    "deleted row": lambda session: session.delete(session.get_one(Account, 1)),
}


@pytest.mark.parametrize("write", WRITES)
def test_every_kind_of_write_keeps_the_lock(memory, session, write):
    with memory.lock("k"):
        WRITES[write](session)
    assert not is_free(memory, "k")
    session.rollback()
    assert is_free(memory, "k")


@pytest.mark.parametrize("end", ["commit", "rollback", "close"])
def test_lock_ends_with_the_transaction(either, session, key, end, caplog):
    with either.lock(key):
        change(session)
    with pytest.raises(quorumlock.LockHeld, match="transaction that is still open"):
        contextvars.Context().run(either.lock(key, wait=0).acquire)

    getattr(session, end)()
    assert is_free(either, key) and "kept" not in caplog.text


def test_set_decorator_and_reentrant_block_are_kept(memory, session):
    with memory.lock(["a", "b"]):
        session.execute(WRITE)
    memory.locked("c")(session.execute)(WRITE)
    with memory.lock("d", reentrant=True), memory.lock("d", reentrant=True):
        session.execute(WRITE)
    with contextlib.suppress(ValueError), memory.lock("e"):
        session.execute(WRITE)
        raise ValueError  # The caller may commit all the same.

    assert not any(is_free(memory, name) for name in "abcde")
    session.commit()
    assert all(is_free(memory, name) for name in "abcde")


@pytest.mark.parametrize("options", [{"shared": True}, {"permits": 1}, {"once_per": "month"}])
def test_other_kinds_of_lock_end_with_their_block(memory, session, options):
    with memory.lock("k", **options):
        change(session)
    assert is_free(memory, "k")


def test_explicit_release_is_obeyed(memory, session):
    with memory.lock("k") as held:
        change(session)
        held.release()
    assert is_free(memory, "k")


def test_block_without_a_pending_write_releases(memory, engine, session):
    session.execute(WRITE)
    with memory.lock("written before"):
        session.execute(READ)
    assert is_free(memory, "written before")

    with memory.lock("committed"):
        change(session)
        session.commit()
        session.execute(READ)  # Another transaction.
    assert is_free(memory, "committed")

    with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as db:
        with memory.lock("autocommit"):
            db.execute(WRITE)
        assert is_free(memory, "autocommit")


def test_drivers_own_autocommit_leaves_nothing_to_wait_for(memory, bank):
    with engine_for(bank.url, connect_args={"autocommit": True}) as engine, engine.connect() as db:
        with memory.lock("k"):
            db.execute(WRITE)
        assert is_free(memory, "k")


def test_writes_of_another_request_do_not_count(memory, session):
    with memory.lock("k"):
        contextvars.Context().run(change, session)
    assert is_free(memory, "k")


@pytest.mark.parametrize(
    ("statement", "writes"),
    [
        ("SELECT count(*) FROM t WHERE note = 'update' FOR UPDATE", False),
        ("/* app */ -- line\n (select 1) union (select 2)", False),
        ("WITH a AS (SELECT updated FROM t FOR UPDATE) SELECT * FROM a", False),
        ('SAVEPOINT "s1"', False),
        ("SELECT now() AS now_1", False),
        ("SELECT set_config('app.tenant', '7', true)", False),
        ("SET LOCAL lock_timeout = 5", False),
        ("/* select */ INSERT INTO t SELECT 1", True),
        ("WITH a AS (DELETE FROM t RETURNING *) SELECT * FROM a", True),
        ("SELECT charge(7)", True),
        ("SELECT first FROM quorumlock.once('a', 'b')", True),
        ("CALL charge(7)", True),
        (psycopg.sql.SQL("UPDATE t SET a = 1"), True),
    ],
)
def test_statement_is_classified(statement, writes):
    assert may_write(statement) == writes


def test_lock_waits_for_every_database(memory, session, tmp_path):
    other = sqlalchemy.create_engine(f"sqlite:///{tmp_path}/db")
    with other.begin() as db:
        with memory.lock("k"):
            change(session)
            db.execute(text("CREATE TABLE t (a)"))
        session.commit()
        assert not is_free(memory, "k")
    other.dispose()
    assert is_free(memory, "k")


def test_end_of_a_savepoint_is_not_the_end(memory, session):
    with session.begin_nested(), memory.lock("k"):
        change(session)
    session.begin_nested().rollback()
    assert not is_free(memory, "k")


def test_connection_keeps_the_lock_through_its_commit(memory, engine):
    seen = []
    with engine.connect() as db:
        event.listen(db, "commit", lambda _: seen.append(is_free(memory, "k")))
        with memory.lock("k"):
            db.execute(WRITE)
        db.commit()
        assert seen == [False] and is_free(memory, "k")

        # With a reference to it, nothing shows the end of this one.
        transaction = db.begin()
        with memory.lock("k"):
            db.execute(WRITE)
        transaction.commit()
        servers.wait_until(lambda: is_free(memory, "k"))


def test_session_inside_the_transaction_of_a_test_releases_at_its_commit(memory, engine):
    with engine.connect() as db, db.begin() as around:
        with orm.Session(db, join_transaction_mode="create_savepoint") as session:
            with memory.lock("k"):
                session.execute(WRITE)
            session.commit()
            assert is_free(memory, "k")
        around.rollback()


def test_after_commit_finds_the_lock_free(memory, engine):
    sessions, seen = orm.sessionmaker(engine), []
    event.listen(sessions, "after_commit", lambda _: seen.append(is_free(memory, "k")))
    with sessions.begin() as session, memory.lock("k"):
        change(session)
    assert seen == [True]


def test_async_session_and_run_in_thread(memory, bank, session):
    async def main():
        async with async_engine_for(bank) as engine, AsyncSession(engine) as async_session:
            async with memory.lock("async"):
                await async_session.run_sync(change)
            assert not is_free(memory, "async")
            await async_session.commit()

        await memory.lock("thread").run_in_thread(change, session)
        assert not is_free(memory, "thread")
        session.commit()

    asyncio.run(main())
    assert is_free(memory, "async") and is_free(memory, "thread")


def test_leaving_the_block_asks_the_server(redlock, fleet, session, key):
    with pytest.raises(quorumlock.LockLost), redlock.lock(key):
        change(session)
        fleet.steal(key)


def test_leaving_the_block_asks_postgres(database, session, key):
    end = (
        "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name ~ %s"
    )
    with quorumlock.Redlock(database) as client, psycopg.connect(database) as admin:
        with pytest.raises(quorumlock.LockLost), client.lock(key):
            change(session)
            assert admin.execute(end, [key]).fetchall() == [(True,)]


def test_loss_after_the_block_is_only_logged(redlock, fleet, session, key, logged):
    with redlock.lock(key, on_loss=pytest.fail):
        change(session)
    fleet.steal(key)
    session.commit()
    logged(key, "was lost", "kept for a transaction")


def test_open_transaction_costs_one_ttl(either, session, key, logged):
    with either.lock(key, ttl=3):
        change(session)
    contextvars.Context().run(either.lock(key, wait=60).acquire).release()
    logged(key, "was lost", "kept for a transaction")
    session.commit()


def test_session_that_is_dropped_releases(memory, engine):
    session = orm.Session(engine)
    with memory.lock("k", ttl=60):
        session.add(Account(id=9, balance=0))
    del session
    gc.collect()
    assert is_free(memory, "k")


def test_servers_that_go_down_raise_nothing(memory, session):
    with memory.lock("k"):
        change(session)
        for master in range(3):
            memory.fail(master)
    session.commit()


def test_closed_client_still_releases(either, urls, session, key):
    with quorumlock.Redlock(urls, timeout=20 if len(urls) > 1 else None) as client:
        with client.lock(key):
            change(session)
    session.commit()
    assert is_free(either, key)


@pytest.mark.timeout(600)
def test_a_thousand_tasks_lose_no_update(redlock, database, key):
    bank = Bank(database, accounts=10)

    async def deposit(engine, account):
        async with AsyncSession(engine) as session, session.begin():
            async with redlock.lock(f"{key}{account}"):
                (await session.get_one(Account, account)).balance += 1
            await asyncio.sleep(0)

    async def main():
        async with async_engine_for(bank) as engine:
            await asyncio.gather(*(deposit(engine, number % 10) for number in range(1000)))

    asyncio.run(main())
    assert bank.total() == 1000


def test_fork_and_exit_are_silent(program, redlock, bank, key):
    child = program("""
        import sqlalchemy.orm
        session = sqlalchemy.orm.Session(sqlalchemy.create_engine("sqlite://"))
        with redlock.lock(key):
            session.execute(sqlalchemy.text("CREATE TABLE t (a)"))
        if not os.fork():
            session.commit()
            sys.exit()
        os.wait()
        print(redlock.status(key).state)
    """)
    child.finish("held\n")


def test_session_that_began_before_the_first_lock(program):
    program("""
        from sqlalchemy import create_engine, orm

        class Base(orm.DeclarativeBase):
            pass

        class Row(Base):
            __tablename__ = "t"
            id: orm.Mapped[int] = orm.mapped_column(primary_key=True)

        session = orm.Session(create_engine("sqlite://"))
        session.connection().exec_driver_sql("CREATE TABLE t AS SELECT 1 AS id")
        with redlock.lock(key):
            session.get_one(Row, 1).id = 2
        print(redlock.status(key).state)
    """).finish("held\n")


def test_neither_library_is_imported(program):
    program("""
        with redlock.lock(key):
            print({"django", "sqlalchemy"} & set(sys.modules))
    """).finish("set()\n")
