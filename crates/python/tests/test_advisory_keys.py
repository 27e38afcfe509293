"""PostgreSQL's advisory locks by number."""

import asyncio
import enum
import pickle
import random

import psycopg
import pytest

import servers
from quorumlock import (
    AdvisoryKey,
    AlreadyDone,
    InvalidArgument,
    LockHeld,
    LockLost,
    NoQuorum,
    Redlock,
    barriers,
    current,
)
from quorumlock.testing import InMemory


@pytest.fixture
def number():
    return random.getrandbits(31)


@pytest.fixture
def session(database):
    with psycopg.connect(database, autocommit=True) as db:
        yield db


@pytest.fixture
def postgres(database):
    with Redlock(database) as client:
        yield client


@pytest.fixture(params=["postgres", "memory"])
def client(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def dead_port():
    with servers.reserved_port() as port:
        yield port


def call(session, function, *numbers):
    arguments = "%s::int8" if len(numbers) == 1 else "%s::int4, %s::int4"
    return session.execute(f"SELECT {function}({arguments})", numbers).fetchone()[0]


@pytest.mark.parametrize(
    "numbers", [(100200,), (-(2**63),), (2**63 - 1,), (7, 42), (-(2**31), 2**31 - 1)], ids=str
)
def test_excludes_a_plain_session_in_both_directions_whatever_the_prefix(
    database, session, numbers
):
    with Redlock(database, prefix="app:") as redlock:
        with redlock.lock(AdvisoryKey(*numbers)) as held:
            assert held.resources == (AdvisoryKey(*numbers),)
            assert not call(session, "pg_try_advisory_lock", *numbers)

        assert call(session, "pg_try_advisory_lock", *numbers)
        with pytest.raises(LockHeld):
            redlock.lock(AdvisoryKey(*numbers), wait=0).acquire()
        assert call(session, "pg_advisory_unlock", *numbers)


def test_shared_lock_admits_only_plain_readers(postgres, session, number):
    with postgres.lock([AdvisoryKey(number)], shared=True):
        assert not call(session, "pg_try_advisory_lock", number)
        assert call(session, "pg_try_advisory_lock_shared", number)


def test_fence_is_recorded_under_the_number_as_in_rust(postgres, session, number):
    barriers.install(session)
    with postgres.lock(AdvisoryKey(number), fenced=True) as held, session.transaction():
        assert held.fences == {AdvisoryKey(number): held.fence}
        barriers.fence(session, held)

    with pytest.raises(psycopg.Error) as raised:
        session.execute("SELECT quorumlock.fence(%s, %s, 'stale')", [str(number), held.fence - 1])
    assert raised.value.sqlstate == "QL001"


def test_period_is_recorded_and_forgotten(client, number):
    job = client.lock(AdvisoryKey(number, 1), once_per=50 * 365 * 24 * 3600)
    with job:
        pass
    with pytest.raises(AlreadyDone), job:
        pass

    assert client.forget(AdvisoryKey(number, 1))
    assert asyncio.run(client.forget_async(AdvisoryKey(number, 1))) is None


def test_decorators_lock_the_key(client, number):
    key = AdvisoryKey(number)

    def work(number):
        return current().resources

    for decorator in [client.lock(key), client.locked(key), client.locked(AdvisoryKey)]:
        assert decorator(work)(number) == (key,)


def test_template_refuses_to_turn_a_key_into_a_name(memory):
    with pytest.raises(TypeError, match=r"AdvisoryKey\(7\) into a name"):
        memory.locked("{key}")(lambda key: None)(AdvisoryKey(7))


def test_nests_only_in_an_equal_key(client, number):
    key = AdvisoryKey(number)
    options = {"reentrant": True, "fenced": True, "wait": 30}

    with client.lock(key, **options) as outer, client.lock(AdvisoryKey(number), **options) as inner:
        assert (inner.token, inner.fences) == (outer.token, {key: outer.fence})

    for other in [str(number), repr(key), AdvisoryKey(0, number)]:
        with client.lock(other, **options) as outer, client.lock(key, **options) as inner:
            assert inner.token != outer.token


def test_holder_that_asks_again_is_refused_with_a_hint(client, number):
    with client.lock(AdvisoryKey(number)), pytest.raises(LockHeld, match="reentrant=True"):
        client.lock(AdvisoryKey(number), wait=0).acquire()


def test_messages_tell_a_key_from_a_name(postgres, session, number, logged):
    barriers.install(session)

    def messages(resource):
        held = postgres.lock(resource, fenced=True).acquire()
        with pytest.raises(LockHeld) as refused:
            postgres.lock(resource, wait=0).acquire()

        session.execute(
            "SELECT pg_terminate_backend(pid) FROM pg_locks"
            " WHERE locktype = 'advisory' AND pid <> pg_backend_pid()"
        )
        servers.wait_until(lambda: not held.is_held)
        with pytest.raises(LockLost) as lost:
            held.release()

        with postgres.lock(resource, fenced=True) as newer, session.transaction():
            barriers.fence(session, newer)
        with pytest.raises(barriers.StaleFence) as stale, session.transaction():
            barriers.fence(session, held)

        logged(str(lost.value))
        assert held.resources == (resource,)
        return [str(raised.value).splitlines()[0] for raised in (refused, lost, stale)]

    for resource, shown in [
        (AdvisoryKey(number), f"advisory key {number}"),
        (AdvisoryKey(-7, number), f"advisory key (-7, {number})"),
        (str(number + 1), f'"{number + 1}"'),
    ]:
        for message in messages(resource):
            assert shown in message
            assert '"' not in message.replace(shown, "")


def test_in_memory_replaces_postgres_and_steals_the_key(dead_port):
    redlock = Redlock(f"postgres://app@127.0.0.1:{dead_port}/app", prefix="app:")

    with InMemory(replacing=redlock) as masters:
        with pytest.raises(LockLost), redlock.lock(AdvisoryKey(7, 42)) as held:
            masters.steal(AdvisoryKey(7, 42))
            held.check()


def test_pickled_request_locks_the_same_number(postgres, session, number):
    copy = pickle.loads(pickle.dumps(postgres.lock(AdvisoryKey(5, number))))
    with copy:
        assert not call(session, "pg_try_advisory_lock", 5, number)


def test_key_is_a_value_with_a_public_name():
    key = AdvisoryKey(enum.IntEnum("Locks", {"IMPORT": 7}).IMPORT)

    assert repr(key) == "AdvisoryKey(7)"
    assert len({key, AdvisoryKey(7), AdvisoryKey(0, 7), 7, (7,), "7"}) == 5
    assert pickle.loads(pickle.dumps(key)) == key
    assert b"_advisory" not in pickle.dumps(key)


@pytest.mark.parametrize(
    ("numbers", "error", "message"),
    [
        ((2**63,), InvalidArgument, "and 9223372036854775807, not 9223372036854775808"),
        ((-(2**63) - 1,), InvalidArgument, "between -9223372036854775808 and"),
        ((1, 2**31), InvalidArgument, "pair must be between -2147483648 and 2147483647"),
        ((-(2**31) - 1, 1), InvalidArgument, "not -2147483649"),
        (("7",), TypeError, "must be an int, not str"),
        ((True,), TypeError, "must be an int, not bool"),
        ((7, None), TypeError, "must be an int, not NoneType"),
        ((), TypeError, "one or two numbers, not 0"),
        ((1, 2, 3), TypeError, "one or two numbers, not 3"),
    ],
)
def test_bad_numbers_are_refused(numbers, error, message):
    with pytest.raises(error, match=message):
        AdvisoryKey(*numbers)


def test_bare_integer_is_a_type_error_that_names_the_class(memory):
    for use in [memory.lock, memory.locked, memory.forget, memory.steal]:
        with pytest.raises(TypeError, match=r"not int\n  hint: .*quorumlock\.AdvisoryKey"):
            use(100200)
    with pytest.raises(TypeError, match="AdvisoryKey"):
        memory.lock((7, 42))


def test_redis_refuses_the_key_without_connecting(dead_port):
    redlock = Redlock(f"redis://127.0.0.1:{dead_port}")

    for use in ["lock", "locked", "forget", "status", "holder", "election"]:
        with pytest.raises(InvalidArgument, match=r"AdvisoryKey\(7\) needs PostgreSQL"):
            getattr(redlock, use)(AdvisoryKey(7))

    # Otherwise a test would pass, and its program would fail in production.
    with InMemory(replacing=redlock), pytest.raises(InvalidArgument, match="needs PostgreSQL"):
        redlock.lock(AdvisoryKey(7))


def test_set_with_a_key_is_refused(client):
    with pytest.raises(InvalidArgument, match="several resources"):
        client.lock(["name", AdvisoryKey(7)])


def test_server_that_is_down_is_no_quorum(dead_port):
    with Redlock(f"postgres://app@127.0.0.1:{dead_port}/app") as redlock:
        with pytest.raises(NoQuorum, match=str(dead_port)):
            redlock.lock(AdvisoryKey(7), wait=0).acquire()


@pytest.mark.timeout(300)
@pytest.mark.parametrize("tasks", [20, pytest.param(1000, marks=pytest.mark.wide)])
def test_tasks_on_one_key_lose_no_update(postgres, number, tasks):
    balance = 0

    async def deposit():
        nonlocal balance
        async with postgres.lock(AdvisoryKey(number)):
            seen = balance
            await asyncio.sleep(0.001)
            balance = seen + 1

    async def main():
        await asyncio.gather(*(deposit() for _ in range(tasks)))

    asyncio.run(main())
    assert balance == tasks
