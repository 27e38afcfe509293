import asyncio
import pickle
import subprocess

import psycopg
import pytest
from psycopg.rows import dict_row

import servers
from quorumlock import ConfigurationError, Redlock, barriers


@pytest.fixture
def db(database):
    with psycopg.connect(database, autocommit=True, row_factory=dict_row) as connection:
        barriers.install(connection)
        yield connection


def test_fence_rejects_the_older_holder(db, either, key):
    with either.lock(key, fenced=True) as old, db.transaction():
        barriers.fence(db, old)
    with either.lock(key, fenced=True) as new, db.transaction():
        barriers.fence(db, new)
    with pytest.raises(barriers.StaleFence) as raised, db.transaction():
        barriers.fence(db, old)
    assert pickle.loads(pickle.dumps(raised.value)).seen == new.fence


def test_recreated_masters_get_a_hint_that_cures_them(db, command, key):
    def write(master):
        with Redlock(master.url, timeout=20) as client, client.lock(key, fenced=True) as held:
            with db.transaction():
                barriers.fence(db, held)

    def raise_fence(master, seen):
        words = [command, "raise-fence", key, "--seen", str(seen), "--masters", master.url]
        subprocess.run([*words, "--timeout", "20s", "--connect-timeout", "20s"], check=True)

    with servers.master() as old:
        raise_fence(old, 4 * 10**15)  # Ahead of the clock, at which new masters may start.
        write(old)

    with servers.master() as new:
        with pytest.raises(barriers.StaleFence, match="raise-fence NAME --seen") as raised:
            write(new)
        raise_fence(new, raised.value.seen)
        write(new)


def test_namespaces_keep_two_prefixes_apart(db, fleet, key):
    def write(held, **options):
        with db.transaction():
            barriers.fence(db, held, **options)

    with Redlock(fleet.urls, prefix="a:") as a, Redlock(fleet.urls, prefix="b:") as b:
        for _ in range(3):
            with a.lock(key, fenced=True) as first_service:
                write(first_service)
        with b.lock(key, fenced=True) as old:
            with pytest.raises(barriers.StaleFence, match="namespace="):
                write(old)
            write(old, namespace="b")
        with b.lock(key, fenced=True) as new:
            write(new, namespace="b")
    with pytest.raises(barriers.StaleFence) as raised:
        write(old, namespace="b")
    assert raised.value.seen == new.fence
    write(first_service)
    with pytest.raises(barriers.StaleFence), db.transaction():
        barriers.fence(db, new, namespace="")
    with pytest.raises(psycopg.Error, match="stale"), db.transaction():
        db.execute("SELECT quorumlock.fence(%s, 1, 't', 'b')", [key])


def test_names_are_spelled_as_in_rust(db, memory):
    names = {"ü'%s": "ü'%s", b"a\0b": r"\x610062", b"\xff": r"\xff", r"\xff": r"\x5c786666"}
    with memory.lock(names, fenced=True) as held, db.transaction():
        barriers.fence(db, held)
    rows = db.execute("SELECT resource FROM quorumlock.fences WHERE token = %s", [held.token])
    assert {row["resource"] for row in rows} == set(names.values())


def test_repeat_gets_the_committed_result(db, key):
    with db.transaction(force_rollback=True):
        assert barriers.once(db, key, "100").first
    with db.transaction():
        assert barriers.once(db, key, "100")
        barriers.store(db, key, "receipt")
    with db.transaction():
        repeat = barriers.once(db, key, "100")
    assert not repeat
    assert repeat == (False, "receipt")
    for call in (barriers.once, barriers.store):
        with pytest.raises(barriers.KeyConflict), db.transaction():
            call(db, key, "200")


def test_async_connection(db, database, memory, key):
    async def pay(held):
        async with await psycopg.AsyncConnection.connect(database) as connection:
            with pytest.raises(TypeError, match="_async"):
                barriers.fence(connection, held)
            await barriers.fence_async(connection, held)
            if claim := await barriers.once_async(connection, key, "100"):
                await barriers.store_async(connection, key, "receipt")
            return claim

    with memory.lock(key, fenced=True) as old:
        assert asyncio.run(pay(old)) == (True, None)
    with memory.lock(key, fenced=True) as new:
        assert asyncio.run(pay(new)) == (False, "receipt")
    with pytest.raises(barriers.StaleFence):
        asyncio.run(pay(old))


def test_use_that_would_protect_nothing_is_refused(db, memory):
    with pytest.raises(ValueError, match="transaction"):
        barriers.once(db, "k", "100")
    with pytest.raises(ValueError, match="fenced=True"), memory.lock("k") as held:
        barriers.fence(db, held)
    with pytest.raises(ConfigurationError, match="install"), db.transaction():
        db.execute("DROP SCHEMA quorumlock CASCADE")
        barriers.once(db, "k", "100")


def test_calls_are_marked_for_the_primary(db, database, memory, key):
    """Pgpool-II may send a `SELECT` without the comment to a standby."""
    latest = "SELECT query FROM pg_stat_activity WHERE pid = %s"
    with (
        psycopg.connect(database, autocommit=True) as observer,
        memory.lock(key, fenced=True) as held,
        db.transaction(),
    ):
        for call in (
            lambda: barriers.fence(db, held),
            lambda: barriers.fence(db, held, namespace="b"),
            lambda: barriers.once(db, key, "100"),
            lambda: barriers.store(db, key, "receipt"),
        ):
            call()
            (statement,) = observer.execute(latest, [db.info.backend_pid]).fetchone()
            assert statement.startswith("/*NO LOAD BALANCE*/")


def test_resources_are_checked_in_one_order(db, memory, key):
    """Two transactions could otherwise deadlock on their rows."""
    names = [f"{key}:b", f"{key}:a"]
    with memory.lock(names, fenced=True) as old:
        pass
    with memory.lock(names, fenced=True) as new, db.transaction():
        barriers.fence(db, new)
    with pytest.raises(barriers.StaleFence, match=f"{key}:a"), db.transaction():
        barriers.fence(db, old)


def test_fence_needs_no_namespaces_in_an_older_installation(db, memory, key):
    with memory.lock(key, fenced=True) as held, db.transaction(force_rollback=True):
        db.execute("DROP SCHEMA quorumlock CASCADE; CREATE SCHEMA quorumlock")
        db.execute(
            "CREATE FUNCTION quorumlock.fence(text, bigint, text) RETURNS text"
            " AS $$ SELECT set_config('test.token', $3, true) $$ LANGUAGE sql"
        )
        barriers.fence(db, held)
        assert db.execute("SHOW test.token").fetchone() == {"test.token": held.token}


def test_connection_without_autocommit_commits_only_the_installation(db, database, key):
    db.execute("DROP SCHEMA quorumlock CASCADE")
    with psycopg.connect(database) as connection:
        barriers.install(connection)
        for _ in range(2):
            connection.rollback()
            assert barriers.once(connection, key, "100").first
