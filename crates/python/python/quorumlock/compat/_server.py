"""What this process knows about the server of a plain redis-py client.

Invariant: nothing here refers to the client or keeps a native handle, so a closed client costs no
thread and no descriptor.
"""

import os
import re
import weakref
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, NamedTuple

from .._backend import _settings
from .._backend._connection import Connection
from .._diagnostics._monitor import log
from .._errors import Error
from .._native import ExternalLock, Recollection
from .._runtime import _clock
from . import _mirror

# The library's defaults: the TTL that a lock has while the watchdog extends it, and the maximum.
_WATCHED_TTL, _DEFAULT_MAX_TTL = timedelta(seconds=30), timedelta(seconds=60)
# How long a sighting vouches for later grants, and how often a failing handle is replaced.
_CLEARED_SECONDS, _RETRY_SECONDS = 10, 60
# How the library says that a certificate or a cipher rules out TLS. rustls gives it only texts.
_TLS_REFUSAL = re.compile(
    "certificate not trusted|the (client certificate|client key|certificates?) "
    "|requires a client certificate|no TLS cipher"
)


class Ruling(NamedTuple):
    """What becomes of a key. `Ruling` in the library's `external.rs` explains the kinds."""

    kind: str
    reason: str = ""
    # What is left of a roll call, or of the quarantine that has refused it.
    seconds: float = 0


# A grant on a server that hides what would show a restart.
UNWATCHED = "unwatched"
GRANTED, BUSY, AGAIN = Ruling("granted"), Ruling("busy"), Ruling("again")


class Cleared(NamedTuple):
    """While the script reports this sighting, the server has lost nothing since a grant counted."""

    # Empty if there is nothing to compare.
    sighting: str
    # Whether the handle has confirmed that grant, and so has the client's server.
    is_confirmed: bool
    pid: int
    until: float


@dataclass(slots=True)
class History:
    """Shared by all clients of one database, so that it outlasts a change of password."""

    recollection: Recollection | None = None
    # The marker of the latest confirmed grant, and the handle that has confirmed it.
    marker: str = ""
    witness: weakref.ref[Connection] | None = None
    # A sighting in which the marker cannot be replaced, and the records that stand in for it.
    unwritten: tuple[str, dict[str, str]] = ("", {})
    # The maximum TTL that the server records, if it is not the configured one.
    max_ttl: timedelta | None = None
    # The last process that INFO did not describe, and whether that has shown a proxy.
    undescribed: str = ""
    is_proxy: bool = False
    # For applications that create a client per request.
    latest: "Server | None" = None
    warnings: set[str] = field(default_factory=set)


class Server:
    """What is known of the server, for one combination of a client's settings."""

    def __init__(self, url: str, settings: object) -> None:
        self.address = _mirror.without_login(url)
        self.mode = _settings.restarts(None)
        current, upcoming = (_settings.duration(name, None) for name in ("max_ttl", "next_max_ttl"))
        self._limits = [limit for limit in (current, upcoming) if limit]
        self.policy = self.mode, current, upcoming
        self.settings = url, settings, self.policy
        self.history = _histories.setdefault(self.address, History())
        # Whether the handle keeps a ledger there; `None` until it has been asked.
        self.has_ledger: bool | None = None
        self.is_ledger_evictable = False
        # Whether the handle has reached another server or database than the client.
        self.is_misdirected = False
        # Why there is no handle, until it is due to be built again.
        self.fault = ""
        self._cleared: Cleared | None = None
        self._handle: weakref.ref[Connection] | None = None
        self._build_at = self._replace_at = 0.0

    @property
    def watched_ms(self) -> int:
        limit = min(_WATCHED_TTL, self.history.max_ttl or _WATCHED_TTL, *self._limits)
        return int(limit.total_seconds() * 1000)

    def cleared(self) -> Cleared | None:
        known = self._cleared
        is_current = known and known.pid == os.getpid() and _clock.monotonic() < known.until
        return known if is_current else None

    def clear(self, sighting: str, *, is_confirmed: bool) -> None:
        until = _clock.monotonic() + _CLEARED_SECONDS
        self._cleared = Cleared(sighting, is_confirmed, os.getpid(), until)

    def handle(self, client: Any) -> Connection | None:
        """Returns the native client, which connects at its first use and watches for restarts."""
        if self._handle and (via := self._handle()):
            return via
        if _clock.monotonic() < self._build_at:
            return None

        settings: dict[str, Any] = {"restarts": self.mode}
        if recorded := self.history.max_ttl:
            settings |= {"max_ttl": recorded, "next_max_ttl": max(self._limits, default=None)}
        try:
            via = _mirror.single_for(client, **settings)
        except (Error, OSError) as error:
            self._pause(str(error))
            return None
        self._handle, self.fault = weakref.ref(via), ""
        return via

    def external(
        self, client: Any, key: bytes, token: bytes, *options: Any
    ) -> tuple[Connection | None, ExternalLock | None]:
        """Returns the handle, and its side of a key. `Client.external` has the options."""
        if via := self.handle(client):
            try:
                return via, via.client.external(key, token, *options)
            except ValueError as error:  # Its settings are invalid, or no thread can be started.
                _mirror.discard(via)
                self._pause(str(error))
        return None, None

    def handle_failure(self, via: Connection, reason: str) -> None:
        """A handle that TLS rules out would fill the server's log with its retries."""
        if _TLS_REFUSAL.search(reason):
            _mirror.discard(via)
            self._pause(reason)

    def replace_handle(self) -> bool:
        """A new one resolves the host and reads the certificates again. That may not help."""
        via = self._handle and self._handle()
        if not via or _clock.monotonic() < self._replace_at:
            return False
        _mirror.replace(via)
        self._handle, self._replace_at = None, _clock.monotonic() + _RETRY_SECONDS
        return True

    def use_max_ttl(self, recorded: timedelta) -> bool:
        """Returns whether that takes another handle."""
        via = self._handle and self._handle()
        if not via or recorded == (via.settings.max_ttl or _DEFAULT_MAX_TTL):
            return False
        self.history.max_ttl, self._handle = recorded, None
        return True

    def _pause(self, fault: str) -> None:
        if _TLS_REFUSAL.search(fault):
            fault = f"it needs a certificate or cipher that only redis-py accepts: {fault}"
        self.fault, self._handle = fault, None
        self._build_at = _clock.monotonic() + _RETRY_SECONDS

    def warn_once(self, message: str, *details: str) -> None:
        if message not in self.history.warnings:
            self.history.warnings.add(message)
            log.warning(message, self.address, *details)

    def handle_recovery(self, *messages: str) -> None:
        """Says once that the faults behind these warnings have ended."""
        if not self.history.warnings.isdisjoint(messages):
            self.history.warnings.difference_update(messages)
            log.info("%s is watched for restarts again", self.address)


_histories: dict[str, History] = {}
_servers = weakref.WeakKeyDictionary[object, Server]()


def server_of(client: Any) -> Server | None:
    """Returns `None` if only redis-py can reach that server."""
    try:
        return _servers[client.connection_pool]
    except (AttributeError, KeyError, TypeError):
        if not (plain := _mirror.plain_settings(client)):
            return None
    server = Server(*plain)
    if (latest := server.history.latest) and latest.settings == server.settings:
        server = latest
    server.history.latest = server
    return _servers.setdefault(client.connection_pool, server)
