"""`Redlock.transaction` charges once, with each library and through each fault."""

import asyncio
import contextlib
import inspect
import re
import signal
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import asyncpg
import psycopg
import psycopg2.pool
import psycopg_pool
import pytest
import redis
import sqlalchemy
from sqlalchemy import event, orm
from sqlalchemy.ext import asyncio as sqlalchemy_async

import quorumlock
import servers
from databases import Bank, engine_for
from quorumlock import InvalidArgument, barriers
from test_kept_locks import Account, async_engine_for, is_free

ROOT = Path(__file__).parents[3]
CHARGE = "UPDATE accounts SET balance = balance + 1 WHERE id = 0"


@pytest.fixture
def bank(database):
    bank = Bank(database, accounts=2)
    with psycopg.connect(bank.url) as db:
        barriers.install(db)
    return bank


@pytest.fixture
def db(bank):
    with psycopg.connect(bank.url, autocommit=True) as db:
        yield db


@pytest.fixture
def engine(bank):
    with engine_for(bank.url) as engine:
        yield engine


def pay(client, db, payment="p", **options):
    with client.transaction(db, "account:0", once=payment, **options) as tx:
        if tx.first:
            tx.db.execute(CHARGE)
    return tx.first


# ---- Libraries


async def open_driver(stack, name, bank):
    """Returns what to pass as `db`, and whether it is asynchronous."""
    url, (library, _, kind) = bank.url, name.partition(" ")
    if library == "sqlalchemy":
        engine = stack.enter_context(engine_for(url))
        sessions = orm.sessionmaker(engine)
        made = dict(connection=engine.connect, session=sessions)
        given = dict(engine=engine, maker=sessions, scoped=orm.scoped_session(sessions))
        return stack.enter_context(made[kind]()) if kind in made else given[kind], False

    if library == "async_sqlalchemy":
        engine = await stack.enter_async_context(async_engine_for(bank))
        sessions = sqlalchemy_async.async_sessionmaker(engine)
        scoped = sqlalchemy_async.async_scoped_session(sessions, asyncio.current_task)
        made = dict(connection=engine.connect, session=sessions)
        given = dict(engine=engine, maker=sessions, scoped=scoped)
        return await stack.enter_async_context(made[kind]()) if kind in made else given[kind], True

    if library == "psycopg2":
        pool = psycopg2.pool.SimpleConnectionPool(1, 1, url)
        stack.callback(pool.closeall)
        if kind == "pool":
            return pool, False
        db = pool.getconn()
        db.autocommit = kind == "autocommit"
        return db, False

    if library == "psycopg":
        pool = stack.enter_context(psycopg_pool.ConnectionPool(url, min_size=1, open=False))
        return pool if kind == "pool" else stack.enter_context(pool.connection()), False

    is_asyncpg = library == "asyncpg"
    create = asyncpg.create_pool if is_asyncpg else psycopg_pool.AsyncConnectionPool
    options = {} if is_asyncpg else {"open": False}
    pool = await stack.enter_async_context(create(url, min_size=1, **options))
    if kind == "pool":
        return pool, True
    return await stack.enter_async_context(
        pool.acquire() if is_asyncpg else pool.connection()
    ), True


async def execute(db, statement):
    if "psycopg2" in type(db).__module__:
        db = db.cursor()
    result = db.execute(sqlalchemy.text(statement) if "sqlalchemy" in str(type(db)) else statement)
    if inspect.isawaitable(result):
        await result


DRIVERS = [
    *(
        f"{name} {kind}"
        for name in ("psycopg", "async_psycopg", "asyncpg")
        for kind in ("", "pool")
    ),
    *(f"psycopg2 {kind}" for kind in ("", "autocommit", "pool")),
    *(
        f"{name} {kind}"
        for name in ("sqlalchemy", "async_sqlalchemy")
        for kind in ("connection", "session", "scoped", "engine", "maker")
    ),
]


@pytest.mark.parametrize("driver", DRIVERS)
def test_failure_rolls_back_and_a_repeat_gets_the_result(memory, bank, driver):
    async def attempt(db, is_async, payload=b"\xff", error=None):
        async with contextlib.AsyncExitStack() as stack:
            request = memory.transaction(db, ["a", "b"], once=7, payload=payload, wait=0)
            tx = (
                await stack.enter_async_context(request)
                if is_async
                else stack.enter_context(request)
            )
            if tx.first:
                await execute(tx.db, CHARGE)
                tx.result = None if error else "receipt"
            if error == "caught":
                with contextlib.suppress(Exception):
                    await execute(tx.db, "SELECT 1 / 0")
            elif error:
                raise error
        return tx.first, tx.result

    async def main():
        async with contextlib.AsyncExitStack() as stack:
            opened = await open_driver(stack, driver, bank)
            with pytest.raises(ValueError):
                await attempt(*opened, error=ValueError)
            with pytest.raises(Exception, match="transaction is aborted"):
                await attempt(*opened, error="caught")
            assert await attempt(*opened) == (True, "receipt")
            assert bank.total() == 1

            with pytest.raises(barriers.KeyConflict):
                await attempt(*opened, payload="another")
            assert await attempt(*opened) == (False, "receipt")

    asyncio.run(main())
    assert bank.total() == 1 and bank.count("quorumlock.fences") == 2 and is_free(memory, "a")


@pytest.mark.parametrize("page", ["README.md", "docs/basics.md"])
def test_manuals_example_charges_once(either, db, bank, page):
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    [code] = [each for each in blocks if "redlock.transaction" in each]
    names = dict(db=db, account=uuid.uuid4(), payment=uuid.uuid4(), body=b"100")
    for _ in range(2):
        exec(code, dict(names, redlock=either, charge=lambda db: db.execute(CHARGE)))
    assert bank.total() == 1


def test_without_a_key_every_block_is_the_first(memory, db):
    assert pay(memory, db, None) and pay(memory, db, None)


def test_key_belongs_to_its_names_in_any_order(memory, db):
    with memory.transaction(db, ["b", "a"], once="p", payload="100"):
        pass
    with pytest.raises(barriers.KeyConflict), memory.transaction(db, "a", once="p", payload="100"):
        pass
    with db.transaction():
        assert not barriers.once(db, "p", "a\nb\n100").first


@pytest.mark.parametrize("kind", ["session", "no expiry", "async"])
def test_rows_from_before_the_lock_are_not_stale(memory, db, engine, bank, kind):
    def load_and_wait(session):
        rows = session.get_one(Account, 0), session.get_one(Account, 1)
        pay(memory, db, "previous holder's")
        db.execute("DELETE FROM accounts WHERE id = 1")
        return rows

    async def main():
        async with (
            async_engine_for(bank) as engine,
            sqlalchemy_async.AsyncSession(engine) as session,
        ):
            rows = await session.run_sync(load_and_wait)
            async with memory.transaction(session, "account:0"):
                rows[0].balance += 1

    if kind == "async":
        asyncio.run(main())
    else:
        with orm.Session(engine, expire_on_commit=kind == "session") as session:
            rows = load_and_wait(session)
            with memory.transaction(session, "account:0"):
                session.get_one(Account, 0).balance += 1
        assert kind == "session" or rows[0].balance == 2
    assert bank.total() == 2


def test_pool_gives_its_connection_only_once_the_lock_is_held(redlock, fleet, engine, key):
    def work():
        with redlock.transaction(engine, key):
            return engine.pool.checkedout()

    with ThreadPoolExecutor(1) as thread:
        with quorumlock.Redlock(fleet.urls, timeout=20) as rival, rival.lock(key):
            inside = thread.submit(work)
            fleet.wait_for_waiter(key)
            assert engine.pool.checkedout() == 0
        assert inside.result() == 1


# ---- Transactions that are open already


def test_explicit_transaction_is_joined_and_keeps_the_lock(memory, engine, bank):
    with orm.Session(engine) as session, session.begin():
        for payment in "ppq":
            with memory.transaction(session, "k", once=payment, wait=0) as tx:
                if tx.first:
                    session.execute(sqlalchemy.text(CHARGE))
        with pytest.raises(barriers.KeyConflict):
            with memory.transaction(session, "k", once="p", payload="other", wait=0):
                pass
        assert bank.total() == 0 and not is_free(memory, "k")
    assert bank.total() == 2 and is_free(memory, "k")


def test_transaction_that_a_query_has_begun_is_committed(memory, engine, bank):
    with orm.Session(engine) as session:
        session.execute(sqlalchemy.text(CHARGE))
        with pytest.raises(ValueError), memory.transaction(session, "k"):
            session.execute(sqlalchemy.text(CHARGE))
            raise ValueError
        with memory.transaction(session, "k", wait=0):
            session.execute(sqlalchemy.text(CHARGE))
    assert bank.total() == 2


def test_block_may_commit_its_session(memory, engine, bank):
    with orm.Session(engine) as session, memory.transaction(session, "k", once="p") as tx:
        session.execute(sqlalchemy.text(CHARGE))
        session.commit()
        assert not is_free(memory, "k")
        tx.result = str(session.scalar(sqlalchemy.text("SELECT 7")))
    assert bank.total() == 1


def test_block_that_rolls_back_commits_nothing_without_its_key(memory, engine, bank):
    with orm.Session(engine) as session:
        with memory.transaction(session, "k", once="p"):
            session.rollback()
        with pytest.raises(RuntimeError, match="rolled back"):
            with memory.transaction(session, "k", once="p"):
                session.rollback()
                session.execute(sqlalchemy.text(CHARGE))
        session.commit()
    assert bank.total() == bank.count("quorumlock.keys") == 0


def test_block_may_commit_the_transaction_that_it_has_joined(memory, engine, bank):
    with orm.Session(engine) as session, session.begin():
        with memory.transaction(session, "k", once="p"):
            session.execute(sqlalchemy.text(CHARGE))
            session.commit()
    assert bank.total() == 1


@pytest.mark.parametrize("driver", ["psycopg ", "psycopg2 ", "async_psycopg "])
def test_transaction_that_a_drivers_query_has_begun_is_committed(memory, bank, driver):
    async def main():
        async with contextlib.AsyncExitStack() as stack:
            db, is_async = await open_driver(stack, driver, bank)
            await execute(db, "SELECT 1")

            async with contextlib.AsyncExitStack() as block:
                request = memory.transaction(db, "k")
                await block.enter_async_context(request) if is_async else block.enter_context(
                    request
                )
                await execute(db, CHARGE)
            assert bank.total() == 1

    asyncio.run(main())


@pytest.mark.parametrize("driver", ["psycopg ", "psycopg2 ", "sqlalchemy session"])
def test_inner_call_does_not_commit_the_outer_one(memory, bank, driver):
    async def main():
        async with contextlib.AsyncExitStack() as stack:
            db, _ = await open_driver(stack, driver, bank)
            with pytest.raises(ValueError), memory.transaction(db, "outer", once="p"):
                with memory.transaction(db, "inner"):
                    await execute(db, CHARGE)
                raise ValueError

    asyncio.run(main())
    assert bank.total() == bank.count("quorumlock.keys") == 0


def test_connection_of_sqlalchemy_is_joined_only_in_a_block(memory, engine, bank):
    with engine.connect() as db:
        db.exec_driver_sql("SELECT 1")
        with pytest.raises(InvalidArgument, match="open transaction"), memory.transaction(db, "k"):
            pass
        db.rollback()

        with db.begin():
            with memory.transaction(db, "k"):
                db.exec_driver_sql(CHARGE)
            assert bank.total() == 0 and not is_free(memory, "k")
    assert bank.total() == 1


def test_drivers_block_is_joined_and_its_fence_keeps_others_out(memory, bank, db):
    with psycopg.connect(bank.url) as outer, outer.transaction():
        with pytest.raises(ValueError), memory.transaction(outer, "account:0", once="p"):
            raise ValueError
        assert pay(memory, outer)

        db.execute("SET lock_timeout = 1")
        with pytest.raises(psycopg.errors.LockNotAvailable):
            pay(memory, db, "q")
    assert not pay(memory, db) and bank.total() == 1


def test_after_commit_finds_the_lock_free(memory, engine):
    sessions, seen = orm.sessionmaker(engine), []
    event.listen(sessions, "after_commit", lambda _: seen.append(is_free(memory, "k")))
    with memory.transaction(sessions, "k"):
        pass
    assert seen == [True]


@pytest.mark.parametrize(("own", "inside"), [("0", "30s"), ("5min", "5min")])
def test_idle_timeout_is_set_unless_there_is_one(memory, db, own, inside):
    show = "SHOW idle_in_transaction_session_timeout"
    db.execute(f"SET idle_in_transaction_session_timeout = '{own}'")
    with memory.transaction(db, "k"):
        assert db.execute(show).fetchone() == (inside,)
    assert db.execute(show).fetchone() == (own,)


# ---- Faults


def test_loss_in_the_block_is_only_logged(memory, db, bank, logged):
    async def main():
        async with await psycopg.AsyncConnection.connect(bank.url) as db:
            async with memory.transaction(db, "async"):
                memory.steal("async")
                await asyncio.to_thread(logged, "async", "was lost")
                await db.execute(CHARGE)

    asyncio.run(main())
    with memory.transaction(db, "sync"):
        memory.steal("sync")
        db.execute(CHARGE)
    assert logged("sync", "was lost") and bank.total() == 2


WORKER = """
    import contextlib, logging, psycopg, psycopg_pool, signal
    logging.disable()

    def pause(place):
        if place == {place!r}:
            print("paused")
            os.kill(os.getpid(), signal.SIGSTOP)

    class Pool(psycopg_pool.ConnectionPool):
        def connection(self):
            pause("before the fence")
            return super().connection()

    with Pool({url!r}, min_size=1, open=False) as pool:
        try:
            with redlock.transaction(pool, key, once="p", ttl=3) as tx:
                tx.db.execute({charge!r})
                pause("in the block")
            print("charged")
        except quorumlock.barriers.StaleFence:
            print("stale")
"""


@pytest.mark.parametrize(
    ("place", "then", "output", "is_first"),
    [
        ("before the fence", signal.SIGCONT, "stale\n", True),
        ("in the block", signal.SIGCONT, "charged\n", False),
        ("in the block", signal.SIGKILL, "", True),
    ],
)
def test_frozen_or_killed_worker(program, redlock, db, bank, key, place, then, output, is_first):
    def redelivery():
        with redlock.transaction(db, key, once="p") as tx:
            if tx.first:
                db.execute(CHARGE)
        return tx.first

    worker = program(WORKER.format(place=place, url=bank.url, charge=CHARGE))
    worker.expect("paused")
    with ThreadPoolExecutor(1) as thread:
        second = thread.submit(redelivery)
        servers.wait_until(lambda: second.done() or is_blocked(bank))
        worker.send_signal(then)
        assert (worker.stdout.read(), second.result()) == (output, is_first)
    assert bank.total() == 1


def is_blocked(bank):
    waits = "pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
    return bank.count(waits) > 0


def test_flush_in_the_block(bank, db):
    inside, may_end = threading.Event(), threading.Event()

    def first():
        with psycopg.connect(bank.url) as own, holder.transaction(own, "account:0", once="p"):
            own.execute(CHARGE)
            inside.set()
            may_end.wait()

    # In this mode, a flush lets the second client in at once.
    with servers.redis() as server, ThreadPoolExecutor(2) as threads:
        holder, rival = (quorumlock.Redlock(server.url, restarts="off", timeout=20) for _ in "ab")
        with holder, rival, contextlib.ExitStack() as stack:
            stack.callback(may_end.set)
            charged = threads.submit(first)
            inside.wait(60)
            with redis.Redis.from_url(server.url) as admin:
                admin.flushall()

            repeated = threads.submit(pay, rival, db)
            servers.wait_until(lambda: is_blocked(bank))
            may_end.set()
            assert (charged.result(), repeated.result()) == (None, False)
    assert bank.total() == 1


@pytest.mark.timeout(600)
def test_a_thousand_tasks_of_many_clients_charge_each_payment_once(fleet, bank, key):
    async def deliver(client, pool, number):
        async with client.transaction(pool, f"{key}{number % 2}", once=number % 500) as tx:
            if tx.first:
                account = f"WHERE id = {number % 2}"
                balance = await tx.db.fetchval(f"SELECT balance FROM accounts {account}")
                await tx.db.execute(f"UPDATE accounts SET balance = {balance + 1} {account}")

    async def main(clients):
        async with asyncpg.create_pool(bank.url, min_size=2, max_size=2) as pool:
            await asyncio.gather(*(deliver(clients[n % 7], pool, n) for n in range(1000)))

    with contextlib.ExitStack() as stack:
        clients = [
            stack.enter_context(quorumlock.Redlock(fleet.urls, timeout=20)) for _ in range(7)
        ]
        asyncio.run(main(clients))
    assert bank.total() == 500


def test_servers_that_are_down_leave_nothing_behind(memory, db, bank):
    with servers.reserved_port() as closed:
        with quorumlock.Redlock(f"redis://127.0.0.1:{closed}") as client:
            with pytest.raises(quorumlock.NoQuorum):
                pay(client, db, wait=0)

        with engine_for(f"postgresql://app@127.0.0.1:{closed}/db") as engine:
            with pytest.raises(sqlalchemy.exc.OperationalError):
                pay(memory, engine)
    assert is_free(memory, "account:0") and bank.count("quorumlock.keys") == 0


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"payment": ""}, InvalidArgument, "once is empty"),
        ({"payment": "x" * 65_537}, InvalidArgument, "64 KiB"),
        ({"payment": None, "payload": "100"}, InvalidArgument, "payload needs once"),
        ({"payment": True}, TypeError, "once must be"),
        ({"payload": {"amount": 1}}, TypeError, "payload must be"),
        ({"db": "postgresql://"}, TypeError, "db must be"),
    ],
)
def test_bad_input_is_refused_before_the_lock(memory, db, options, error, message):
    with pytest.raises(error, match=message):
        pay(memory, **{"db": db} | options)
    assert memory.stats().acquired == 0


def test_request_serves_one_block(memory, db):
    with (request := memory.transaction(db, "k")), pytest.raises(RuntimeError, match="anew"):
        request.__enter__()
