"""What this process knows about the server of a plain redis-py client.

Invariant: nothing here refers to the client or keeps a native handle, so a closed client costs no
thread and no descriptor.
"""

import os
import time
import weakref
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from .. import _settings
from .._connection import Connection
from .._monitor import log
from . import _mirror

# The library's default TTL, which a lock has while the watchdog extends it.
_WATCHED_TTL = timedelta(seconds=30)
_MILLISECOND = timedelta(milliseconds=1)


@dataclass(slots=True)
class Attempt:
    """The state of one `acquire` that passes through `do_acquire`, which subclasses override."""

    lock: object
    server: "Server"
    # The arguments of the script that `_script` describes.
    milliseconds: int | None
    flags: str
    claim: bytes = b""
    # The key as it is stored, if the library can extend it or wait for it.
    key: bytes = b""
    # The seconds of quarantine that are left.
    quarantine: float = 0
    # Whether the script could look for a restart.
    is_checked: bool = False
    # Whether the server may have the token.
    is_pending: bool = False


@dataclass(slots=True)
class History:
    """Shared by all clients of one database, so that it outlasts a change of password."""

    witness: str = ""
    fingerprint: bytes = b""
    seen_at: float = 0
    has_warned: bool = False


@dataclass(slots=True)
class Observation:
    """How the attempt to connect an observer ended."""

    pid: int = 0
    due_at: float = 0
    # Whether only redis-py accepts the server's certificate.
    is_untrusted: bool = False
    # Whether the server lacks or forbids what shows a restart, outside scripts too.
    is_unwatched: bool = False

    def is_due(self) -> bool:
        return self.pid != os.getpid() or time.monotonic() > self.due_at


class Server:
    def __init__(self, address: str) -> None:
        self.address = address
        self.mode = _settings.restarts(None)
        current, upcoming = (_settings.duration(name, None) for name in ("max_ttl", "next_max_ttl"))
        limits = [limit for limit in (current, upcoming) if limit]
        self.watched_ms = min([_WATCHED_TTL, *limits]) // _MILLISECOND
        self._policy = f" {self.mode} {max(limits, default=timedelta()) // _MILLISECOND} "
        self.history = _histories.setdefault(address, History())
        self.observation = Observation()

    def arguments(self, attempt: Attempt) -> tuple[int | bytes, str, bytes]:
        """Returns the arguments of the script's long form that follow the token."""
        history = self.history
        idle = int((time.monotonic() - history.seen_at) * 1000)
        options = f"{attempt.flags}{self._policy}{idle} ".encode() + attempt.claim
        ttl = b"" if attempt.milliseconds is None else attempt.milliseconds
        return ttl, history.witness, options

    def handle_reply(self, attempt: Attempt, reply: str | bytes) -> bool:
        """Returns whether the script's long form granted the lock."""
        history = self.history
        text = reply if isinstance(reply, str) else reply.decode()
        verdict, left, key, fingerprint, witness = text.split("\n")
        granted, attempt.is_checked, waived = (digit == "1" for digit in verdict)
        history.fingerprint = fingerprint.encode()
        if attempt.is_checked:
            history.witness, history.seen_at = witness, time.monotonic()
        attempt.key, attempt.quarantine = bytes.fromhex(key), int(left) / 1000
        if waived and not history.has_warned:
            history.has_warned = True
            log.warning(
                "%s has lost its restart marker, as in a flush or an eviction, and may have lost"
                " locks too; they are granted all the same, unless QUORUMLOCK_RESTARTS is watchful",
                self.address,
            )
        return granted


observations = weakref.WeakKeyDictionary[Connection, Observation]()
_histories: dict[str, History] = {}
_servers = weakref.WeakKeyDictionary[object, Server]()


def server_of(client: Any) -> Server | None:
    """Returns `None` if only redis-py can reach that server."""
    try:
        return _servers[client.connection_pool]
    except (AttributeError, KeyError, TypeError):
        if address := _mirror.plain_address(client):
            return _servers.setdefault(client.connection_pool, Server(address))
        return None
