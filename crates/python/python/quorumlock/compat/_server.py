"""What this process knows about the server of a plain redis-py client.

Invariant: nothing here refers to the client or keeps a native handle, so a closed client costs no
thread and no descriptor.
"""

import contextlib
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
from .._native import Clearance
from .._runtime import _clock
from . import _mirror, _script

# The library's default TTL, which a lock has while the watchdog extends it.
_WATCHED_TTL = timedelta(seconds=30)
_MILLISECOND = timedelta(milliseconds=1)
# How long a verdict lasts, and one that refuses.
RECHECK_SECONDS, _PROVISIONAL_SECONDS = 60, 1
OTHER_SERVER, OTHER_DATABASE = "another server", "another database"
_NO_TLS = "no TLS"
_RELAYED = "%s is checked for restarts only by acquisitions; its native client fails: %s"
_RELAYED_TLS = (
    "%s needs a certificate or cipher that only redis-py accepts, so locks have no watchdog, and"
    " only acquisitions check for restarts: %s"
)
_UNNOTICED = "a restart of %s would go unnoticed, without a quarantine: %s"
# How the library says that a certificate or a cipher rules out TLS. rustls gives it only texts.
_TLS_REFUSAL = re.compile(
    "certificate not trusted|the (client certificate|client key|certificates?) "
    "|requires a client certificate|no TLS cipher"
)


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
    # Which worker can extend that key.
    shard: str = ""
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
    # What the latest reading of the eviction policy has shown, and when the next is due.
    evicts_expiring_keys: bool = False
    policy_due_at: float = 0
    # Whether INFO describes another server than the one that has a lock's key, or none.
    is_proxy: bool = False
    # The first process that `Server.shard_of` was given.
    first_run_id: str | None = None
    warnings: set[str] = field(default_factory=set)


class Server:
    """What is known of the server, for one combination of a client's settings.

    Two attributes say how far the native clients get with TLS:

    is_untrusted  tls_fault  meaning
    False         None       They connect, or have not failed because of TLS.
    False         set        They cannot; the redis-py client relays the checks for restarts.
    True          None       They cannot, and nothing checks: locks fall back to redis-py's.
    True          set        The same, after relaying was tried or in use.

    Either holds only while `verdict` is current. `handle_connected` and `handle_proxy` reset both.
    """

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
        # Whether only redis-py can complete TLS with the server, and nothing checks for restarts.
        self.is_untrusted = False
        # Why only redis-py can complete TLS, if it relays the checks.
        self.tls_fault: Fault | None = None
        # Whether the native clients reach another server or database.
        self.is_misdirected = False
        # Whether the redis-py client stands in for the observer.
        self.is_relayed = False
        # How often the observer was replaced.
        self.generation = 0
        self._was_connected = False
        # Whether the address has moved since the worker connected, as after a change in DNS.
        self._has_moved = False
        # The keys in `history.warnings` of the faults that have not ended.
        self._faults: set[str] = set()
        # For each role, the process that its latest reconnect was to reach, and the next time.
        self._reconnects: dict[str, tuple[str, float]] = {}
        self._observer: weakref.ref[Connection] | None = None
        # By the result of `shard_of`.
        self._workers = weakref.WeakValueDictionary[str, Connection]()
        self._has_started_observer = self._has_started_worker = False
        self._needs_observer = False

    def start_observer(self, client: Any) -> bool:
        """Lets the first observer log in while redis-py does. A later one needs the history."""
        is_first, self._has_started_observer = not self._has_started_observer, True
        if not is_first or self.may_have_shards() or self.history.clearance:
            return False

        with contextlib.suppress(Error, OSError):  # The judgement reports it.
            self._find_observer(client).client.connect()
        return True

    def discard_unused_observer(self) -> None:
        """After a failed login or a refused script, it would only keep failing."""
        if not self._needs_observer:
            self._discard_observer()

    def start_worker(self, client: Any) -> None:
        """Lets the first worker log in while the server is judged."""
        is_first, self._has_started_worker = not self._has_started_worker, True
        if is_first and not self.may_have_shards():
            with contextlib.suppress(Error, OSError):
                self.worker(client).client.connect()

    def observer(self, client: Any) -> Connection:
        """Returns the client that judges the server, and records a restart even while idle."""
        self._needs_observer = True
        return self._find_observer(client)

    def _find_observer(self, client: Any) -> Connection:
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

    def worker(
        self, client: Any, shard: str = "", *, instead_of: Connection | None = None
    ) -> Connection:
        """Returns the client that waits and extends. It leaves the quarantine to the script.

        Each shard has its own, because a client merges extensions into one script, which a proxy
        routes by its first key.
        """
        if instead_of:
            _mirror.replace(instead_of)
        via = self._workers.get(shard)
        if via is None or via is instead_of:
            via = self._workers[shard] = _mirror.single_for("worker", client, shard, restarts="off")
        return via

    def waiter(self, client: Any) -> Connection:
        """As `worker`, but with the current login, since a wait opens another connection."""
        via = self._workers[""] = _mirror.single_for("worker", client, restarts="off")
        return via

    def may_have_shards(self) -> bool:
        """Without restart protection, no judgement would find a proxy."""
        if self.history.first_run_id == _script.REFUSED:  # Asking again would fill the ACL's log.
            return False
        return self.history.is_proxy or self.mode == "off"

    def shard_of(self, run_id: str) -> str:
        """Without a known proxy the first process has no name, and needs no extra worker."""
        if self.history.is_proxy:
            return run_id
        if self.history.first_run_id is None:
            self.history.first_run_id = run_id
        return "" if run_id == self.history.first_run_id else run_id

    def falls_back(self) -> bool:
        """Whether locks are left to redis-py, until TLS is due to be tried again."""
        return self.is_untrusted and self.verdict.is_current()

    def lacks_tls(self) -> bool:
        """Whether no native client may connect, until a judgement has tried TLS again."""
        return (self.is_untrusted or self.tls_fault is not None) and self.verdict.is_current()

    def has_queue(self) -> bool:
        """Whether a native client can wait for this server's keys."""
        return not (self.is_misdirected or self.history.is_proxy or self.lacks_tls())

    def may_reconnect(self, role: str, run_id: str = "") -> bool:
        """Allows it once a minute for each server process, since it may not help."""
        target, due_at = self._reconnects.get(role, ("", 0))
        if is_due := target != run_id or due_at <= _clock.monotonic():
            self._reconnects[role] = run_id, _clock.monotonic() + RECHECK_SECONDS
        return is_due

    def replace_observer(self) -> None:
        """The worker is left alone: its socket may work, where a new one would fail."""
        if self._observer and (observer := self._observer()):
            _mirror.replace(observer)
        self.generation += 1

    def replace_waiter(self) -> None:
        if waiter := self._workers.get(""):
            _mirror.replace(waiter)

    def _discard_observer(self) -> None:
        if self._observer and (observer := self._observer()):
            _mirror.discard(observer)
        self.generation += 1

    def _discard_workers(self) -> None:
        for worker in list(self._workers.values()):
            _mirror.discard(worker)
        self._workers.clear()

    def _discard_clients(self) -> None:
        """For a refused handshake, whose retries would fill the server's log."""
        self._discard_observer()
        self._discard_workers()

    def handle_connected(self) -> None:
        """The server has answered a native client."""
        self._was_connected, self.is_untrusted = True, False
        self.tls_fault = None

    def handle_clearance(
        self, sighting: str, process: str, clearance: Clearance, fault: Fault | None
    ) -> Verdict:
        self.history.clearance, self.is_untrusted = clearance, False
        self.is_misdirected = fault is not None and fault.kind in (OTHER_SERVER, OTHER_DATABASE)
        self.is_relayed = fault is not None
        if fault and fault.kind == OTHER_SERVER:
            self._has_moved = True

        left, refusal = clearance.quarantine(), ""
        if not fault:
            self._handle_recovery()
        elif not left:  # Just after a restart, it may only be waiting to reconnect.
            self._report(fault, _RELAYED_TLS if fault.kind == _NO_TLS else _RELAYED)
        if clearance.lacks_lineage():
            left = _PROVISIONAL_SECONDS
            refusal = (
                f"{self.address} may have been promoted, and its failovers cannot be detected;"
                " grant the user ~quorumlock:lineage"
            )
            self.warn_once("%s grants no lock until the user has ~quorumlock:lineage")
        elif left:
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
        self._report(Fault("unwatched", cause), _UNNOTICED)
        return _unwatched(_script.ANY if sighting.startswith(_script.HIDDEN) else sighting)

    def handle_proxy(self) -> Verdict:
        self.is_untrusted = self.is_misdirected = False
        self.tls_fault = None  # No judgement will try TLS again, so the workers must.
        self._discard_observer()
        self.warn_once(_UNNOTICED, "it is a proxy whose INFO does not describe a key's server")
        return _unwatched(_script.ANY)

    def never_trusted(self, failure: str) -> bool:
        """A later failure, as while certificates rotate, must not end the quarantines."""
        return not self._was_connected and bool(_TLS_REFUSAL.search(failure))

    def handle_tls_fault(self, cause: str) -> Fault:
        """Leaves the checks to the redis-py client, until `may_reconnect` allows another try."""
        fault = self.tls_fault = Fault(_NO_TLS, cause)
        self._reconnects["tls"] = "", _clock.monotonic() + RECHECK_SECONDS
        self._discard_clients()
        return fault

    def handle_untrusted(self) -> Verdict:
        self.is_untrusted = True
        self._faults.add("Untrusted")
        self._discard_clients()
        _mirror.warn_of_fallback("a certificate or cipher that only redis-py accepts")
        return _unwatched(_script.ANY)

    def handle_error(self, error: Error | None) -> None:
        """Examines a failure outside a judgement."""
        if error is None:
            return
        # The whole message may contain the lock's name.
        details = [master.detail or "" for master in error.masters] or [str(error)]
        if not any(map(self.never_trusted, details)):
            return

        if self.mode == "off" or self.history.is_proxy:  # No observer will examine it.
            self.verdict = self.handle_untrusted()
        else:
            self._discard_clients()
            self.verdict = Verdict()

    def _report(self, fault: Fault, message: str) -> None:
        self._faults.add(fault.kind)
        self.warn_once(message, fault.text, key=fault.kind)

    def _handle_recovery(self) -> None:
        if self._has_moved:  # Only now is it known that a new connection finds the right server.
            self._has_moved = False
            self._discard_workers()

        ended, self._faults = self._faults, set()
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
