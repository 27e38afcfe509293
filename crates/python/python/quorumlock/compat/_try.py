"""One try for a lock on a plain redis-py client.

The client sets the key, so retries, key prefixes and errors are redis-py's. The library then says
whether that grant counts, and the key is deleted again if not. Three things can show that it does:

1. The script's sighting is that of a recent grant. This costs no round trip.
2. The handle finds the key, on a server that it has admitted. Only this enters it in the ledger.
3. The handle cannot tell, and the client relays a reading.
"""

import contextlib
import os
import weakref
from contextvars import ContextVar
from dataclasses import dataclass
from types import FunctionType
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar
from urllib.parse import unquote_to_bytes

from redis.exceptions import LockNotOwnedError, ResponseError

from .._backend._connection import Connection
from .._diagnostics._monitor import log
from .._errors import Error
from .._native import MAX_KEY_BYTES, ExternalLock, Operation, Recollection
from .._options._arguments import check_length
from .._runtime import _clock
from . import _mirror, _script
from ._relay import Judge
from ._server import AGAIN, BUSY, GRANTED, UNWATCHED, Cleared, Ruling, Server

T = TypeVar("T")

_UUID_FIXED_BITS, _UUID_VERSION_4 = 0xF000_C000 << 48, 0x4000_8000 << 48
# A judgement may itself change the marker, and so may other clients.
_MAX_ROUNDS = 8
_SHORT_MS = 1000

_MISDIRECTED = (
    "it does not find the client's key, so it has reached another server, or the client has used"
    " SELECT instead of `db`"
)
_FAILING = (
    "%s is checked for restarts only by acquisitions, and a lock without a timeout has no watchdog"
    " and never expires; its native client fails: %s"
)
_UNJUDGED = "%s is checked for restarts only by acquisitions; its native client fails: %s"
_UNNOTICED = "a restart of %s would go unnoticed, without a quarantine: %s"
_EVICTABLE = (
    "%s may evict keys that expire, and allows no ledger; a lock without a timeout therefore"
    " has no watchdog and never expires, as in redis-py"
)


@dataclass(slots=True)
class Attempt:
    """The state of one `acquire` that passes through `do_acquire`, which subclasses override."""

    lock: object
    server: Server
    # The token that `do_acquire` is given, and the one that it stores. A subclass may change it.
    offered: bytes
    token: bytes
    # Whether the token is ours, so that no other holder can have it.
    is_unique: bool
    milliseconds: int | None
    is_watched: bool
    is_listed: bool
    # Whether to leave a free lock to those who are waiting for it.
    yields: bool
    # The value under which this attempt has the key already, if it does.
    claim: bytes | None = None
    # The key as it is stored, if the library can confirm it or wait for it.
    key: bytes | None = None
    # What the script has seen, and an earlier sighting that may vouch for it.
    sighting: str = ""
    cleared: Cleared | None = None
    # Whether the script's latest call has found the key gone, and set it again.
    was_gone: bool = False
    # Whether the checks have used up much of the key's TTL, which is then reset, once.
    is_late: bool = False
    # Whether the server may have the token.
    is_pending: bool = False
    # The library's side of the key, and the handle that has it.
    external: ExternalLock | None = None
    via: Connection | None = None

    @property
    def needs_handle(self) -> bool:
        """Whether it has more to do than an earlier sighting can vouch for."""
        server = self.server
        needs_ledger = server.has_ledger and (self.is_listed or server.is_ledger_evictable)
        return self.is_watched or bool(needs_ledger)


current: ContextVar[Attempt | None] = ContextVar("quorumlock.attempt", default=None)


class _Tries(Judge):
    """The base of `_PlainLock`."""

    # The redis-py class that the subclass replaces.
    _replaced: ClassVar[Any]
    timeout: float | None

    if TYPE_CHECKING:

        def do_acquire(self, token: Any) -> Any: ...

    async def _wait(self, operation: Operation[T]) -> T:
        raise NotImplementedError

    async def _try(self, attempt: Attempt) -> Ruling:
        """Returns a grant, or why there is none: the lock is busy, a roll call, or a refusal."""
        attempt.key, attempt.is_pending = None, True
        if not await self._reply(self.do_acquire(attempt.offered)):
            attempt.is_pending = False
            return BUSY
        if attempt.key is None:  # A subclass has set the key itself, or scripts are refused.
            return GRANTED

        for _ in range(_MAX_ROUNDS):
            if (cleared := attempt.cleared) and cleared.sighting in ("", attempt.sighting):
                if cleared.is_confirmed and (external := self._external_for(attempt)):
                    external.track()
                return GRANTED
            if (ruling := await self._rule(attempt)) is not AGAIN:
                break
            await self._withdraw(attempt)
            if not await self._run_script(attempt):
                attempt.is_pending = False
                return BUSY
        else:
            ruling = Ruling("refused", "it changes whenever it is checked")

        if ruling.kind != "granted":
            await self._withdraw(attempt)
            with contextlib.suppress(LockNotOwnedError, ResponseError):
                await self._reply(self._replaced.do_release(self, attempt.token))
            attempt.is_pending, attempt.claim = False, None
        return ruling

    async def _rule(self, attempt: Attempt) -> Ruling:
        """Asks the handle, or relays a reading."""
        began = _clock.monotonic()
        ruling = await self._rule_anew(attempt)
        spent_ms = (_clock.monotonic() - began) * 1000
        is_late = attempt.milliseconds and spent_ms > attempt.milliseconds / 10
        if ruling is GRANTED and is_late and not attempt.is_late and not attempt.is_watched:
            attempt.is_late = True
            return AGAIN
        return ruling

    async def _rule_anew(self, attempt: Attempt) -> Ruling:
        server, history = attempt.server, attempt.server.history
        ruling, marker, known = await self._confirm(attempt)
        if ruling.kind == "evictable":
            if server.replace_handle():  # The ACL may allow more by now.
                return AGAIN
            server.warn_once(_EVICTABLE)
            return self._without_watchdog(attempt)
        if ruling.kind in ("unjudged", "missing", "failed"):
            return await self._rule_without_handle(attempt, ruling)
        if ruling.kind != "granted":
            return ruling

        # A new handle would take a server for new that this process has known before a restart.
        is_other_handle = (history.witness and history.witness()) is not attempt.via
        if known and history.recollection and marker != history.marker and is_other_handle:
            if (ruling := await self._look_and_relay(attempt)).kind not in ("granted", UNWATCHED):
                return ruling
        history.recollection, history.marker = known or history.recollection, marker
        history.witness = weakref.ref(attempt.via) if attempt.via else None
        server.handle_recovery(_FAILING, _UNJUDGED, _UNNOTICED)

        # A sighting from before the handle's admission would vouch for the next loss too.
        run_id, *_, seen = attempt.sighting.split(" ", 3) if attempt.sighting else ("", "")
        is_admitted = server.mode == "off" or (run_id not in ("", "?", "!") and seen == marker)
        if is_admitted:
            server.clear(attempt.sighting, is_confirmed=True)
        return GRANTED

    async def _confirm(self, attempt: Attempt) -> tuple[Ruling, str, Recollection | None]:
        """Asks the handle. For a grant, also returns the marker and what it knows of the server."""
        server = attempt.server
        if not (external := self._external_for(attempt)) or not attempt.via:
            return Ruling("failed", server.fault), "", None

        is_patient = attempt.needs_handle or server.has_ledger is None
        try:
            fields, marker, known, ledger, notices = await self._wait(external.confirm(is_patient))
        except Error as error:
            return Ruling("failed", str(error)), "", None
        for notice in notices:
            log.warning("%s: %s", server.address, notice.removeprefix("warning: "))

        ruling = Ruling(*fields)
        if ruling.kind == "failed":
            server.handle_failure(attempt.via, ruling.reason)
        elif ruling.kind != "missing":
            (server.has_ledger, server.is_ledger_evictable), server.is_misdirected = ledger, False
        return ruling, marker, known

    async def _rule_without_handle(self, attempt: Attempt, failure: Ruling) -> Ruling:
        server, has_handle = attempt.server, failure.kind == "unjudged"
        if (ruling := await self._look_and_relay(attempt)).kind not in ("granted", UNWATCHED):
            return ruling

        # The key has expired, or was evicted. A very short lock may never last until it is found.
        if failure.kind == "missing" and attempt.was_gone:
            is_short = not attempt.is_watched and 0 < (attempt.milliseconds or 0) < _SHORT_MS
            is_hopeless, attempt.is_late = is_short and attempt.is_late, True
            return GRANTED if is_hopeless else AGAIN

        # Only now, when the server has its marker: a new handle could treat an empty one as new.
        if not has_handle:
            server.has_ledger = bool(server.has_ledger)
            server.is_misdirected = failure.kind == "missing"
            if server.replace_handle():
                return AGAIN
            if attempt.is_watched:
                return self._without_watchdog(attempt)

        if ruling.kind == UNWATCHED:
            server.warn_once(_UNNOTICED, ruling.reason)
        if not has_handle:
            reason = _MISDIRECTED if server.is_misdirected else server.fault or failure.reason
            server.warn_once(_FAILING, reason)
        elif ruling.kind != UNWATCHED:
            server.warn_once(_UNJUDGED, failure.reason)

        # A script that is refused INFO cannot notice a restart, and would fill the ACL's log.
        is_hidden = "?" in attempt.sighting
        if ruling.kind == UNWATCHED or not is_hidden:
            server.clear("" if is_hidden else attempt.sighting, is_confirmed=False)
        return GRANTED

    async def _look_and_relay(self, attempt: Attempt) -> Ruling:
        """Also makes sure that the client's server still has the key."""
        if not await self._run_script(attempt, looks=True):
            return BUSY
        if attempt.server.mode == "off":
            return GRANTED

        ruling, max_ttl = await self._relay(attempt.server, attempt.sighting)
        if max_ttl and attempt.server.use_max_ttl(max_ttl):
            if attempt.is_watched:
                attempt.milliseconds = attempt.server.watched_ms
            return AGAIN
        return ruling

    def _without_watchdog(self, attempt: Attempt) -> Ruling:
        """A late extension would make the key expire after all, so the token changes too."""
        attempt.is_watched, attempt.milliseconds = False, None
        if attempt.is_unique:
            attempt.offered = attempt.token = new_token()
        return AGAIN

    def _external_for(self, attempt: Attempt) -> ExternalLock | None:
        options = attempt.milliseconds, attempt.is_watched, attempt.is_listed
        found = attempt.server.external(self.redis, attempt.key or b"", attempt.token, *options)
        attempt.via, attempt.external = found
        return attempt.external

    async def _withdraw(self, attempt: Attempt) -> None:
        """Has the library forget a key that will not become a lock in this form."""
        external, attempt.external = attempt.external, None
        if external:
            external.end()
            await self._wait_quietly(external.unlist(False))

    async def _wait_quietly(self, operation: Operation[object] | None) -> None:
        """An entry in the ledger that is not corrected soon expires."""
        if operation:
            with contextlib.suppress(Error):
                await self._wait(operation)

    async def _do_acquire(self, token: Any) -> bool:
        attempt = current.get()
        if attempt is None or attempt.lock is not self:
            self._check_name()
            return await self._set(token)
        if token != attempt.offered:
            attempt.token, attempt.is_unique, attempt.is_listed = self._encode(token), False, False
        with contextlib.suppress(ResponseError):
            return await self._run_script(attempt)

        # A plain SET raises the server's error as redis-py does, or works where scripts do not.
        if not await self._set(token):
            return False
        attempt.claim = attempt.token
        with contextlib.suppress(ResponseError):  # The error may just have ended.
            return await self._run_script(attempt)
        _mirror.warn_of_fallback("a server that refuses scripts")
        return True

    async def _set(self, token: Any) -> bool:
        """As redis-py's `do_acquire`, which would hide the reply from `_reply`."""
        if not _is_stock(self._replaced.do_acquire):
            return bool(await self._reply(self._replaced.do_acquire(self, token)))

        milliseconds = int(self.timeout * 1000) if self.timeout else None
        return bool(await self._reply(self.redis.set(self.name, token, nx=True, px=milliseconds)))

    async def _run_script(self, attempt: Attempt, *, looks: bool = False) -> bool:
        """Returns whether the attempt has the key."""
        server = attempt.server
        attempt.cleared = None
        if not (looks or attempt.needs_handle):
            attempt.cleared = server.cleared()
            looks = not attempt.cleared or bool(attempt.cleared.sighting)
        flags = "s" if looks and server.mode != "off" else ""
        flags += "q" * attempt.yields + "r" * attempt.is_late + "u" * attempt.is_unique

        ttl = "" if attempt.milliseconds is None else attempt.milliseconds
        claim = () if attempt.claim is None else (attempt.claim,)
        reply = await self._evaluate(
            _script.ACQUIRE, 1, self.name, attempt.token, ttl, flags, *claim
        )
        text = reply if isinstance(reply, str) else reply.decode()
        key, _, attempt.sighting = text[1:].partition(" ")
        attempt.key, attempt.was_gone = unquote_to_bytes(key), text[0] == "+"
        if text[0] == "-":
            return False
        attempt.claim = attempt.token
        return True

    def _check_name(self) -> None:
        # Encoding takes time, and no character becomes more than four bytes.
        if isinstance(self.name, (str, bytes, memoryview)) and len(self.name) >= MAX_KEY_BYTES // 4:
            check_length("the lock's name", self._encode(self.name))

    def _encode(self, value: object) -> bytes:
        source = getattr(self.redis, "connection_pool", self.redis)  # A cluster has no pool.
        return bytes(source.get_encoder().encode(value))


def _is_stock(method: object) -> bool:
    """Whether it is redis-py's own. A wrapper can imitate its `__module__`, class and equality."""
    module = method.__globals__.get("__name__") if type(method) is FunctionType else None
    return module in ("redis.lock", "redis.asyncio.lock")


def new_token() -> bytes:
    """Returns a version 4 UUID in hexadecimal, several times faster than the module `uuid`."""
    return b"%032x" % (int.from_bytes(os.urandom(16)) & ~_UUID_FIXED_BITS | _UUID_VERSION_4)
