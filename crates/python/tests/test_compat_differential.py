"""Runs the same seeded calls and faults against redis-py's lock and ours, and compares each step.

Each side has its own database on one server. The documented differences are left out: a restart,
a flush unless the restart mode is `off`, the ledger, the expiry of a lock without a timeout, and
the deletes that ours sends after a failure.
"""

import asyncio
import collections
import contextlib
import inspect
import os
import random
from unittest import mock

import pytest
import redis
import redis.asyncio
import redis.asyncio.lock
import redis.lock
from redis.backoff import NoBackoff

import quorumlock
import servers
from quorumlock import compat

STEPS = 120
# Without HSCAN, a native client that connects while INFO is forbidden keeps no ledger.
ALLOW = "ACL SETUSER app +@all -hscan"
# Far apart, and far longer than a run, so that an expiry can be compared in hundreds of seconds.
TIMEOUTS = [1000, 1000, 3000.5, 10**6, 0, None, None, -1]


class Prefixing:
    """Prefixes keys as kombu's client does, and can lose the reply to a write."""

    prefix, loses_reply = "", False

    def prefixed(self, args):
        args = list(args)
        if position := {"SET": 1, "GET": 1, "PTTL": 1, "EVALSHA": 3}.get(args[0]):
            args[position] = self.prefix + args[position]
        if args[0] in ("SET", "EVALSHA"):
            self.last_write = args
        return args

    def delivered(self, command, reply):
        if self.loses_reply and command in ("SET", "EVALSHA"):
            raise redis.ConnectionError("the reply was lost")
        return reply


class Client(Prefixing, redis.Redis):
    retry_class = redis.retry.Retry

    def execute_command(self, *args, **options):
        return self.delivered(args[0], super().execute_command(*self.prefixed(args), **options))


class AsyncClient(Prefixing, redis.asyncio.Redis):
    retry_class = redis.asyncio.retry.Retry

    async def execute_command(self, *args, **options):
        reply = await super().execute_command(*self.prefixed(args), **options)
        return self.delivered(args[0], reply)


async def result_of(call):
    return await call if inspect.isawaitable(call) else call


async def use(lock):
    if hasattr(lock, "__aenter__"):
        async with lock:
            return await lock.owned()
    with lock:
        return lock.owned()


class Side:
    def __init__(self, kind, client, admin, key):
        self.kind, self.client, self.admin, self.key = kind, client, admin, key
        self.stored_key, self.locks, self.watched = client.prefix + key, {}, set()
        self.grants = {}

    def create(self, index, options):
        self.locks[index] = self.client.lock(self.key, lock_class=self.kind, **options)

    async def call(self, index, method, arguments):
        lock, self.message = self.locks[index], None
        try:
            if method == "with":
                return await use(lock)
            result = await result_of(getattr(lock, method)(**arguments))
            if method == "acquire" and result:
                self.grants[lock.local.token] = self.client.last_write
            return result
        except Exception as error:
            self.message = isinstance(error, redis.exceptions.LockError) and str(error)
            return type(error)
        finally:
            self.watched.add(getattr(lock.local, "held", None))

    def repeat_grant(self):
        """A copy of the holder's request arrives late."""
        if self.is_string() and (grant := self.grants.get(self.admin.get(self.stored_key))):
            with contextlib.suppress(redis.exceptions.NoScriptError):
                self.admin.execute_command(*grant)

    def stop_watchdogs(self):
        """They would log their losses during later tests."""
        for held in filter(None, self.watched):
            with contextlib.suppress(quorumlock.Error):
                held.release()

    def state(self, compares_expiry):
        """The key's type, which locks have a token and which has the key's, its TTL, the error."""
        value = self.admin.get(self.stored_key) if self.is_string() else None
        tokens = [lock.local.token for lock in self.locks.values()]
        owners = [token and token == value for token in tokens]
        expiry = (self.admin.ttl(self.stored_key) + 90) // 100 if compares_expiry else None
        return self.admin.type(self.stored_key), owners, expiry, self.message

    def is_string(self):
        return self.admin.type(self.stored_key) == b"string"


class Run:
    def __init__(self, seed, sides, port):
        self.random, self.sides, self.port = random.Random(seed), sides, port
        self.admin = sides[0].admin
        self.outcomes, self.history = collections.Counter(), []
        self.compares_expiry = True
        for index in range(3):
            self.create(index)

    def create(self, index):
        options = {
            "timeout": self.random.choice([TIMEOUTS, TIMEOUTS[:-1], [None]][index]),
            "sleep": 0.002,
            "blocking_timeout": 0.005,
            "thread_local": self.random.random() < 0.5,
        }
        self.history.append(("create", index, options))
        for side in self.sides:
            side.create(index, options)

    def disturb(self):
        """Makes a change that lasts."""
        erasures = [
            ["FLUSHDB"],
            ["SWAPDB DB 9", "SELECT 9", "FLUSHDB", "SELECT DB"],
            ["SET quorumlock:member nonsense"],
            ["SCRIPT FLUSH"],  # Without INFO, that looks like a restart.
        ]
        commands = self.random.choice(
            [
                *4 * [["DEL KEY"]],
                ["SET KEY thief EX 5000"],
                ["SET KEY thief"],
                ["DEL KEY", "RPUSH KEY item"],
                *(erasures if os.environ["QUORUMLOCK_RESTARTS"] == "off" else []),
                ["CLIENT KILL USER app"],
            ]
        )
        self.history.append(commands)
        for side in self.sides:
            for command in commands:
                names = {"KEY": side.stored_key, "DB": side.admin.get_connection_kwargs()["db"]}
                words = [names.get(word, word) for word in command.split()]
                side.admin.execute_command(*words)

    @contextlib.contextmanager
    def fault(self, name):
        """Lasts for one call."""
        begin, end = {
            "full": ("CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"),
            "no replicas": (
                "CONFIG SET min-replicas-to-write 1",
                "CONFIG SET min-replicas-to-write 0",
            ),
            "down": ("CONFIG SET port 0", f"CONFIG SET port {self.port}"),
            "no writes": ("ACL SETUSER app -set", ALLOW),
            "no scripts": ("ACL SETUSER app -@scripting", ALLOW),
            "no info": ("ACL SETUSER app -info -time", ALLOW),
            "nothing dangerous": ("ACL SETUSER app -@dangerous", ALLOW),
            "own key only": (
                f"ACL SETUSER app resetkeys ~{self.sides[0].stored_key} resetchannels",
                "ACL SETUSER app allkeys allchannels",
            ),
        }.get(name, ("PING", "PING"))
        self.admin.execute_command(*begin.split())
        if name == "down":
            self.admin.client_kill_filter(user="app")
        for side in self.sides:
            side.client.loses_reply = name == "lost reply"
        frozen = mock.patch("time.monotonic", return_value=2e9)
        try:
            with frozen if name == "frozen clock" else contextlib.nullcontext():
                yield
        finally:
            self.admin.execute_command(*end.split())

    def draw_call(self, step):
        token = self.random.choice([f"token {step}", b"\xff%d" % step])
        return self.random.choice(
            [
                *3 * [("acquire", {"blocking": False})],
                ("acquire", {"blocking": False, "token": token}),
                ("acquire", {}),
                ("with", {}),
                *4 * [("release", {})],
                ("extend", {"additional_time": 700}),
                ("extend", {"additional_time": 2000, "replace_ttl": True}),
                ("reacquire", {}),
                ("owned", {}),
                ("locked", {}),
            ]
        )

    async def step(self, number):
        if self.random.random() < 0.2:
            self.disturb()
        index, (method, arguments) = self.random.randrange(3), self.draw_call(number)
        faults = ["full", "no replicas", "down", "no writes", "no scripts", "no info"]
        faults += ["own key only", "nothing dangerous"]
        if arguments:  # A wait would never end.
            faults.append("frozen clock")
        # Only for a call that sends one valid write.
        if (arguments or method == "release") and self.sides[0].locks[index].timeout != -1:
            faults.append("lost reply")
        fault = self.random.choice(faults) if self.random.random() < 0.3 else None
        self.history.append((index, method, arguments, fault))
        with self.fault(fault):
            theirs, ours = [await side.call(index, method, arguments) for side in self.sides]
        assert ours == theirs, "\n".join(map(str, self.history[-12:]))
        self.outcomes[method, theirs] += 1

        if self.sides[0].locks[index].timeout is None:
            if method in ("acquire", "with"):
                self.compares_expiry = False
            if method in ("release", "with") and fault:  # Ours goes on trying in the background.
                self.create(index)
                for side in self.sides:
                    side.admin.delete(side.stored_key)
        if method == "acquire" and fault == "lost reply":  # Ours rolls back in the background.
            for side in self.sides:
                side.admin.delete(side.stored_key)
        for side in self.sides:
            side.repeat_grant()
        self.compares_expiry |= not self.admin.exists(self.sides[0].stored_key)
        theirs, ours = [side.state(self.compares_expiry) for side in self.sides]
        assert ours == theirs, "\n".join(map(str, self.history[-12:]))


async def compare(seed, kinds, port, socket):
    client_class = Client if kinds[0] is redis.lock.Lock else AsyncClient
    async with contextlib.AsyncExitStack() as stack:
        sides = []
        for db, kind in enumerate(kinds):
            client = client_class(
                host="127.0.0.1",
                port=port,
                db=db,
                username="app",
                password="secret",
                retry=client_class.retry_class(NoBackoff(), 1),
                decode_responses=seed % 4 == 1,
                protocol=2 + seed // 2 % 2,
            )
            client.prefix = "tenant:" * (seed % 2)
            close = client.close if client_class is Client else client.aclose
            stack.push_async_callback(lambda close=close: result_of(close()))
            admin = stack.enter_context(redis.Redis(unix_socket_path=socket, db=db))
            sides.append(Side(kind, client, admin, f"lock{seed}"))
            stack.callback(sides[-1].stop_watchdogs)
        run = Run(seed, sides, port)
        for number in range(STEPS):
            await run.step(number)
        run.outcomes["watchdog", any(sides[1].watched)] += 1
        return run.outcomes


@pytest.mark.parametrize(
    "seeds", [range(4), pytest.param(range(4, 60), marks=pytest.mark.wide)], ids=["few", "many"]
)
@pytest.mark.parametrize(
    "kinds",
    [(redis.lock.Lock, compat.Lock), (redis.asyncio.lock.Lock, compat.AsyncLock)],
    ids=["sync", "asyncio"],
)
@pytest.mark.parametrize("mode", ["default", "off"])
@pytest.mark.timeout(600)
def test_same_outcomes_as_redis_py(kinds, seeds, mode, tmp_path_factory, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", mode)
    socket, outcomes = str(tmp_path_factory.mktemp("s") / "r"), collections.Counter()
    user = "--user app on >secret ~* &* +@all -hscan".split()
    with servers.redis("--unixsocket", socket, *user) as server:
        for seed in seeds:
            print("seed", seed)
            outcomes += asyncio.run(compare(seed, kinds, server.port, socket))
    errors = redis.exceptions
    assert outcomes.keys() >= {
        *(("acquire", outcome) for outcome in (True, False, errors.ConnectionError)),
        *(("acquire", error) for error in (errors.OutOfMemoryError, errors.NoPermissionError)),
        *(("release", outcome) for outcome in (None, errors.LockError, errors.LockNotOwnedError)),
        ("extend", True),
        ("with", True),
        ("watchdog", True),
    }
