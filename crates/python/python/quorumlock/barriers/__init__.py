"""The fencing check and idempotency keys, in the transaction of a PostgreSQL connection.

`Redlock.transaction` makes both checks for you. By hand, they are:

    with redlock.lock("account:7", fenced=True) as held, db.transaction():
        barriers.fence(db, held)  # before anything is read
        if barriers.once(db, "payment:4821", "7 pays 100").first:
            db.execute("UPDATE accounts SET balance = balance - 100 WHERE id = 7")

`db` is a connection of psycopg, psycopg2, Django or SQLAlchemy, or a SQLAlchemy session. The
`_async` functions take those of psycopg, SQLAlchemy and asyncpg. Take the lock outside the
transaction, so that it outlasts the commit.

A refusal aborts the transaction, or its innermost savepoint, even if it is caught: nothing is
committed, and neither Django's `on_commit` nor a session's `after_commit` runs. Errors other than
refusals are the driver's own.
"""

import contextlib
from collections.abc import Iterator
from typing import NamedTuple

from .. import _native
from .._errors import ConfigurationError, Error, InvalidArgument, LockLost
from .._locks._held import Held
from .._options._advisory import AdvisoryKey
from .._options._arguments import wrong_type
from . import _drivers
from ._drivers import Row, Statement

__all__ = [
    "SQL",
    "KeyConflict",
    "Once",
    "StaleFence",
    "fence",
    "fence_async",
    "install",
    "install_async",
    "once",
    "once_async",
    "store",
    "store_async",
]

SQL = _native.BARRIERS_SQL
"""The tables and functions, for a migration."""

# One statement, which every driver accepts. It takes the same lock as the Rust library, so that
# concurrent installations take turns.
_INSTALL = Statement(
    "DO $install$ BEGIN PERFORM pg_advisory_xact_lock(7166402847317920529); "
    f"EXECUTE $script${SQL}$script$; END $install$",
    needs_transaction=False,
)
_FENCE = "/*NO LOAD BALANCE*/ SELECT quorumlock.fence({}, {}, {})"
_FENCE_IN = "/*NO LOAD BALANCE*/ SELECT quorumlock.fence({}, {}, {}, {})"
_ONCE = "/*NO LOAD BALANCE*/ SELECT first, result FROM quorumlock.once({}, {})"
_STORE = "/*NO LOAD BALANCE*/ SELECT quorumlock.store({}, {})"
_NOT_INSTALLED = "call barriers.install first, or in Django migrate the app quorumlock.django"
_STILL_HELD = (
    " (hint: the lock is still held. If a service with another prefix or other masters uses this"
    " name, pass namespace=. If the masters were recreated or have lost their counters, continue"
    " above the newer token with `quorumlock raise-fence NAME --seen TOKEN`)"
)


class StaleFence(LockLost):
    """A newer holder has passed the fence, with the token `seen`."""

    seen: int


class KeyConflict(Error):
    """The key was used for another payload, or `store` did not follow its first claim."""


class Once(NamedTuple):
    """Whether to perform the operation, or else its stored result. True only if `first`."""

    first: bool
    result: str | None

    def __bool__(self) -> bool:
        return self.first


def install(db: object) -> None:
    """Creates the schema `quorumlock` with its tables and functions. Idempotent.

    With psycopg2 and SQLAlchemy, commit afterwards.
    """
    _drivers.execute(db, _INSTALL)


async def install_async(db: object) -> None:
    """As `install`."""
    await _drivers.execute_async(db, _INSTALL)


def fence(db: object, held: Held, *, namespace: str = "") -> None:
    """Raises `StaleFence` if a later holder has passed. Blocks others until the transaction ends.

    Call it before you read what decides the write: until then, an earlier holder can change that.

    The check ignores the client's prefix. Services that share a database, and lock the same name
    under different prefixes or on different masters, each need a `namespace` of their own.
    """
    for statement in _fences(held, namespace):
        with _refusals(held):
            _drivers.execute(db, statement)


async def fence_async(db: object, held: Held, *, namespace: str = "") -> None:
    """As `fence`."""
    for statement in _fences(held, namespace):
        with _refusals(held):
            await _drivers.execute_async(db, statement)


def once(db: object, key: str, payload: str) -> Once:
    """Claims an idempotency key, waiting for a concurrent claim to commit or roll back.

    `payload` is any deterministic description of the request; another one raises `KeyConflict`.
    """
    return Once(*_call(db, _ONCE, _texts(key=key, payload=payload)))


async def once_async(db: object, key: str, payload: str) -> Once:
    """As `once`."""
    return Once(*await _call_async(db, _ONCE, _texts(key=key, payload=payload)))


def store(db: object, key: str, result: str) -> None:
    """Stores the result that repeats of a claimed key will receive."""
    _call(db, _STORE, _texts(key=key, result=result))


async def store_async(db: object, key: str, result: str) -> None:
    """As `store`."""
    await _call_async(db, _STORE, _texts(key=key, result=result))


def _call(db: object, query: str, values: tuple[object, ...]) -> Row:
    with _refusals():
        return _drivers.execute(db, Statement(query, values))


async def _call_async(db: object, query: str, values: tuple[object, ...]) -> Row:
    with _refusals():
        return await _drivers.execute_async(db, Statement(query, values))


@contextlib.contextmanager
def _refusals(held: Held | None = None) -> Iterator[None]:
    """Translates the refusals of the SQL functions."""
    try:
        yield
    except Exception as error:
        match _drivers.refusal(error):
            # The QL codes are raised by the functions in `SQL`.
            case ("QL001", message, detail):
                message = _with_advisory_key(message, held) if held else message
                stale = StaleFence(message + (_STILL_HELD if held and held.is_held else ""))
                stale.seen = int(detail or 0)
                raise stale from error
            case ("QL002" | "QL003", message, _):
                raise KeyConflict(message) from error
            # No such schema, function or table. In a pipeline, it may be one of the caller's.
            case ("3F000" | "42883" | "42P01", message, _) if "quorumlock" in message:
                raise ConfigurationError(f"{message}: {_NOT_INSTALLED}") from error
        raise


def _with_advisory_key(message: str, held: Held) -> str:
    """The database has an advisory key's numbers as text, and quotes them like a name."""
    if not isinstance(key := held.resources[0], AdvisoryKey):
        return message
    numbers = ", ".join(map(str, key._numbers))
    shown = numbers if len(key._numbers) == 1 else f"({numbers})"
    return message.replace(f'"{numbers}"', f"advisory key {shown}", 1)


def _texts(**arguments: str) -> tuple[str, ...]:
    for argument, value in arguments.items():
        if not isinstance(value, str):
            raise wrong_type(argument, "str", value)
    return tuple(arguments.values())


def _fences(held: Held, namespace: str) -> list[Statement]:
    """Returns the check of each resource."""
    _texts(namespace=namespace)
    if not isinstance(held, Held):
        raise wrong_type("held", "a quorumlock.Held", held)
    fences = sorted(held._guard.fences())  # One order of row locks avoids deadlocks.
    if not fences:
        raise InvalidArgument("the lock has no fencing token; acquire it with fenced=True")
    # Older installations have only the function without a namespace.
    query, rest = (_FENCE_IN, [namespace]) if namespace else (_FENCE, [])
    return [Statement(query, (_text_of(name), *tokens, *rest)) for name, *tokens in fences]


def _text_of(resource: bytes) -> str:
    """Spells bytes as the Rust library does: as text if possible, or else as `bytea`."""
    if b"\0" not in resource and not resource.startswith(b"\\x"):
        with contextlib.suppress(UnicodeDecodeError):
            return resource.decode()
    return "\\x" + resource.hex()
