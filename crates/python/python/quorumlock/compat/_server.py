"""What this process knows about the server of a plain redis-py client.

Invariant: nothing here refers to the client or keeps a native handle, so a closed client costs no
thread and no descriptor.
"""

import os
import weakref
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, NamedTuple

from .. import _clock, _settings
from .._connection import Connection
from .._errors import Error
from .._monitor import log
from .._native import Clearance
from . import _mirror, _script

# The library's default TTL, which a lock has while the watchdog extends it.
_WATCHED_TTL = timedelta(seconds=30)
_MILLISECOND = timedelta(milliseconds=1)
# How long a verdict lasts, and one that refuses.
RECHECK_SECONDS, _PROVISIONAL_SECONDS = 60, 1
OTHER_SERVER, OTHER_DATABASE = "another server", "another database"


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
    # Why the server may not grant, if so.
    refusal: str = ""
    # Whether the server may have the token.
    is_pending: bool = False


@dataclass(frozen=True, slots=True)
class Verdict:
    """The library's judgement of one sighting."""

    sighting: str = _script.NONE
    # What INFO said outside the script, if that hides the process.
    process: str = ""
    refusal: str = ""
    pid: int = 0
    due_at: float = 0
    # Whether the server hides what would show a restart.
    is_unwatched: bool = False

    def is_current(self) -> bool:
        return self.pid == os.getpid() and _clock.monotonic() < self.due_at


class Fault(NamedTuple):
    """Why the observer cannot judge the server."""

    # The name of a `FaultKind` or an exception, or one of the constants above.
    kind: str
    text: str


@dataclass(slots=True)
class History:
    """Shared by all clients of one database, so that it outlasts a change of password."""

    clearance: Clearance | None = None
    # The maximum TTL that the server records, if it is not the configured one.
    max_ttl: float | None = None
    # For applications that create a client per request.
    latest: "Server | None" = None
    policy_due_at: float = 0
    warnings: set[str] = field(default_factory=set)


class Server:
    def __init__(self, url: str, settings: object) -> None:
        self.address = _mirror.without_login(url)
        self.mode = _settings.restarts(None)
        current, upcoming = (_settings.duration(name, None) for name in ("max_ttl", "next_max_ttl"))
        self._limits = [limit for limit in (current, upcoming) if limit]
        self.policy = self.mode, current, upcoming
        self.settings = url, settings, self.mode, self._limits
        self.watched_ms = min([_WATCHED_TTL, *self._limits]) // _MILLISECOND
        self.history = _histories.setdefault(self.address, History())
        self.verdict = Verdict()
        # Whether only redis-py accepts the server's certificate.
        self.is_untrusted = False
        # Whether the native clients reach another server or database.
        self.is_misdirected = False
        # How often they were discarded.
        self.generation = 0
        self._was_observed = False
        # The keys in `history.warnings` of the faults that have not ended.
        self._faults: set[str] = set()
        # For each role, the process that its latest reconnect was to reach, and the next time.
        self._reconnects: dict[str, tuple[str, float]] = {}
        self._observer: weakref.ref[Connection] | None = None
        self._worker: weakref.ref[Connection] | None = None

    def observer(self, client: Any) -> Connection:
        """Returns the client that judges the server, and records a restart even while idle."""
        settings: dict[str, Any] = {"restarts": self.mode}
        if recorded := self.history.max_ttl:
            settings |= {"max_ttl": recorded, "next_max_ttl": max(self._limits, default=None)}
        try:
            via = _mirror.single_for("observer", client, **settings)
        except Error:  # The client's settings have changed. The earlier observer still judges.
            if self._observer and (earlier := self._observer()):
                return earlier
            raise
        self._observer = weakref.ref(via)
        return via

    def worker(self, client: Any, *, instead_of: Connection | None = None) -> Connection:
        """Returns the client that waits and extends. It leaves the quarantine to the script."""
        if instead_of:
            _mirror.discard(instead_of)
        via = self._worker() if self._worker else None
        if via is None or via is instead_of:
            via = _mirror.single_for("worker", client, restarts="off")
            self._worker = weakref.ref(via)
        return via

    def may_reconnect(self, role: str, run_id: str = "") -> bool:
        """Allows it once a minute for each server process, since it may not help."""
        target, due_at = self._reconnects.get(role, ("", 0))
        if is_due := target != run_id or due_at <= _clock.monotonic():
            self._reconnects[role] = run_id, _clock.monotonic() + RECHECK_SECONDS
        return is_due

    def discard_clients(self) -> None:
        _mirror.discard_all(self.address)
        self._worker = None
        self.generation += 1

    def handle_clearance(
        self, sighting: str, process: str, clearance: Clearance, fault: Fault | None
    ) -> Verdict:
        self.history.clearance, self.is_untrusted = clearance, False
        self.is_misdirected = fault is not None and fault.kind in (OTHER_SERVER, OTHER_DATABASE)
        left, refusal = clearance.quarantine(), ""
        if not fault:
            self._handle_recovery()
        elif not left:  # Just after a restart, it may only be waiting to reconnect.
            message = "%s is checked for restarts only by acquisitions; its native client fails: %s"
            self._report(fault, message)
        if left:
            refusal = (
                f"{self.address} may have lost locks, as in a restart or failover,"
                f" and is quarantined for another {left:.1f} s"
            ) + (f"; its native client fails: {fault.text}" if fault else "")
        elif clearance.is_waived():
            self.warn_once(
                "%s has lost its restart marker, as in a flush or an eviction, and may have lost"
                " locks too; they are granted all the same, unless QUORUMLOCK_RESTARTS is watchful"
            )
        span = min(left, _PROVISIONAL_SECONDS) if left else RECHECK_SECONDS
        return Verdict(sighting, process, refusal, os.getpid(), _clock.monotonic() + span)

    def handle_unwatched(self, sighting: str, cause: str) -> Verdict:
        """The script notices when the ACL allows more, unless asking would cause an error."""
        self.is_untrusted = self.is_misdirected = False
        message = "a restart of %s would go unnoticed, without a quarantine: %s"
        self._report(Fault("unwatched", cause), message)
        return _unwatched(_script.ANY if sighting.startswith(_script.HIDDEN) else sighting)

    def never_trusted(self, fault: Fault) -> bool:
        """A later failure, as while certificates rotate, must not end the quarantines."""
        return fault.kind == "Untrusted" and not self._was_observed

    def handle_untrusted(self) -> Verdict:
        self.is_untrusted = True
        self._faults.add("Untrusted")
        self.discard_clients()
        _mirror.warn_of_fallback("a certificate that only redis-py accepts")
        return _unwatched(_script.ANY)

    def _report(self, fault: Fault, message: str) -> None:
        self._faults.add(fault.kind)
        self.warn_once(message, fault.text, key=fault.kind)

    def _handle_recovery(self) -> None:
        ended, self._faults, self._was_observed = self._faults, set(), True
        if ended:
            self.history.warnings -= ended
            self.history.policy_due_at = 0
            log.info("%s is watched for restarts again", self.address)

    def warn_once(self, message: str, *details: str, key: str = "") -> None:
        if (key or message) not in self.history.warnings:
            self.history.warnings.add(key or message)
            log.warning(message, self.address, *details)


def _unwatched(sighting: str) -> Verdict:
    due_at = _clock.monotonic() + RECHECK_SECONDS
    return Verdict(sighting, pid=os.getpid(), due_at=due_at, is_unwatched=True)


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
