"""Obtains the library's judgement of the server of a plain redis-py client.

The observer reads the server itself. If it cannot, or finds another, the redis-py client relays
the reads and writes. A stall of the server within that client's `socket_timeout` is no failure. Nor
is a short one of the observer alone. If the observer cannot complete TLS at all, it is discarded
and tried again once a minute. The relay continues, unless it is the server that is not trusted.

Invariant: no fault outlasts the verdict that it led to, so each is examined again after a minute.
Only a proxy is remembered, since some of its keys may look as if there were none.
"""

import contextlib
import itertools
from datetime import timedelta
from typing import Any, NamedTuple, TypeVar

from redis.exceptions import NoPermissionError, NoScriptError, ResponseError

from .._errors import Error
from .._native import Clearance, Operation
from .._runtime import _clock
from . import _mirror, _script
from ._server import OTHER_DATABASE, OTHER_SERVER, Fault, Server, Verdict

T = TypeVar("T")

# The faults that may last for as long as the observer keeps its socket and its certificates.
_NEED_NEW_CLIENT = (OTHER_SERVER, "Untrusted", "Auth")
# The faults that a stalled server or network causes.
_SILENCES = ("NoQuorum", "Timeout", "Unresponsive", "NotConnected", "NotAdmitted")
# How often to ask during a stall, and the time for a new connection once the old one has timed out.
_STALL_POLL_SECONDS, _RECONNECT_SECONDS = 0.1, 2
_IDENTITY = "run_id", "master_replid", "second_repl_offset"
_NO_INFO = "INFO is forbidden, or does not identify its process"


class _UnreadableError(Exception):
    """Says what the server hides from the redis-py client too."""


class _Relayed(NamedTuple):
    """A judgement that was made through the redis-py client."""

    clearance: Clearance
    # Whether it refuses only because strict mode lacks the observer's judgement.
    needs_observer: bool


class Judge:
    """The base of `_PlainLock`."""

    redis: Any
    name: Any

    async def _wait(self, operation: Operation[T]) -> T:
        raise NotImplementedError

    async def _reply(self, call: Any) -> Any:
        """Returns the result of a call to redis-py."""
        raise NotImplementedError

    async def _pause(self, seconds: float) -> None:
        raise NotImplementedError

    async def _judge(self, server: Server, sighting: str) -> Verdict:
        """Returns an empty verdict if the caller must look again."""
        process = await self._process() if sighting.startswith(_script.HIDDEN) else ""
        known = server.verdict
        if known.is_current() and (known.sighting, known.process) == (sighting, process):
            return known
        verdict = await self._new_verdict(server, sighting, process)
        if server.history.is_proxy:  # Perhaps another caller has just found that out.
            verdict = server.handle_proxy()
        if verdict:
            server.verdict = verdict
        return verdict or Verdict()

    async def _new_verdict(self, server: Server, sighting: str, process: str) -> Verdict | None:
        if server.history.is_proxy:
            return None

        seen = sighting.replace(_script.HIDDEN, process, 1).split(" ", 3)
        if (fault := server.tls_fault) and not server.may_reconnect("tls"):
            return await self._verdict_without_tls(server, sighting, process, seen, fault)

        generation, began = server.generation, _clock.monotonic()
        observed, fault = await self._observe(server, *seen)
        waited = _clock.monotonic() - began
        if fault and server.never_trusted(fault.text):
            if fault.kind == "Untrusted":  # The server's own certificate, as if it is self-signed.
                return server.handle_untrusted()
            fault = server.handle_tls_fault(fault.text)
            return await self._verdict_without_tls(server, sighting, process, seen, fault)

        server.tls_fault = None
        if observed and not fault and observed.quarantine() is not None:
            return server.handle_clearance(sighting, process, observed, None)

        try:
            relayed = await self._relay(server, seen[:3], seen[3])
        except _UnreadableError as cause:
            server.history.clearance = observed or server.history.clearance
            return server.handle_unwatched(sighting, str(cause))
        if relayed is None:
            return None

        # Strict mode may refuse just because the observer is silent, so be as patient as redis-py.
        is_stalled = fault is not None and fault.kind in _SILENCES and not server.is_relayed
        if is_stalled and relayed.needs_observer:
            if observed := await self._outwait_stall(server, seen, waited):
                return server.handle_clearance(sighting, process, observed, None)
        if generation != server.generation:
            return None

        verdict = server.handle_clearance(sighting, process, relayed.clearance, fault)
        # Only now, when the server has its marker: a new observer could treat an empty one as new.
        if fault and fault.kind in _NEED_NEW_CLIENT and server.may_reconnect("observer", seen[0]):
            server.replace_observer()
            return None
        return verdict

    async def _verdict_without_tls(
        self, server: Server, sighting: str, process: str, seen: list[str], fault: Fault
    ) -> Verdict | None:
        try:
            relayed = await self._relay(server, seen[:3], seen[3], expects_observer=False)
        except _UnreadableError:
            return server.handle_untrusted()
        if relayed is None:
            return None
        return server.handle_clearance(sighting, process, relayed.clearance, fault)

    async def _outwait_stall(
        self, server: Server, seen: list[str], waited: float
    ) -> Clearance | None:
        """Returns the observer's judgement, if it recovers within the client's timeout.

        The observer has had `waited` seconds of that already. The relay's time does not count,
        since it has outlasted any stall of the server itself.
        """
        left = max(0, _mirror.timeout_of(self.redis) - waited)
        deadline = _clock.monotonic() + left + _RECONNECT_SECONDS
        while _clock.monotonic() < deadline:
            observed, fault = await self._observe(server, *seen)
            if not fault:
                return observed if observed and observed.quarantine() is not None else None
            if fault.kind not in _SILENCES:
                break
            await self._pause(_STALL_POLL_SECONDS)
        return None

    async def _observe(
        self, server: Server, run_id: str, lineage: str, offset: str, marker: str
    ) -> tuple[Clearance | None, Fault | None]:
        history = server.history
        seen = run_id, None if offset == "-1" else lineage, marker, history.clearance
        try:
            clearance = await self._wait(server.observer(self.redis).client.clearance(*seen))
            if recorded := clearance.other_max_ttl():
                history.max_ttl = recorded
                clearance = await self._wait(server.observer(self.redis).client.clearance(*seen))
        except (Error, OSError) as error:
            return None, Fault(type(error).__name__, str(error))
        if not (kind := clearance.fault_kind()):
            history.clearance = clearance
        if kind in (None, "NoPermission", "Server") or clearance.is_misdirected():
            server.handle_connected()
        if clearance.is_misdirected():
            place = OTHER_SERVER if kind else OTHER_DATABASE
            return clearance, Fault(place, f"it has reached {place} than the redis-py client")
        return clearance, Fault(kind, clearance.fault() or "") if kind else None

    async def _relay(
        self, server: Server, process: list[str], marker: str, *, expects_observer: bool = True
    ) -> _Relayed | None:
        """Returns `None` if this process or this marker is gone, or if it finds a proxy."""
        earlier, began = server.history.clearance, _clock.monotonic()
        if not process[0]:
            raise _UnreadableError(_NO_INFO)

        info = await self._info("all")
        if "run_id" not in info:  # An ACL or a proxy can allow single sections.
            info = await self._info("server") | await self._info("replication")
        if not _describes(info, process):
            if await self._is_proxy():
                server.history.is_proxy = True
            return None

        if not (stored := await self._call_relay(marker)):
            return None
        if not isinstance(stored, list):
            raise _UnreadableError(_text(stored))
        replies = [_unparse(info), *map(_text, stored)]

        def judge(mode: str, *, may_write: bool) -> tuple[Clearance, list[list[str]]]:
            policy = mode, *server.policy[1:]
            age = timedelta(seconds=max(0, _clock.monotonic() - began))
            try:
                return Clearance.from_replies(policy, replies, age, may_write, earlier)
            except ValueError:
                raise _UnreadableError(_NO_INFO) from None

        clearance, records = judge(server.mode, may_write=True)
        may_write = True
        if records and (reply := await self._call_relay(marker, *itertools.chain(*records))) != 1:
            if not reply:
                return None
            may_write = False
            clearance, _ = judge(server.mode, may_write=False)

        if server.mode != "strict" or not clearance.quarantine():
            return _Relayed(clearance, needs_observer=False)

        # Without an observer, strict mode makes each process wait. If none will ever come, it goes
        # by the marker of an admission. With any other, a watchful client takes the server for new.
        if not expects_observer:
            if records and may_write:  # The marker has just been replaced.
                return None
            if marker.startswith("member "):
                clearance, _ = judge("watchful", may_write=False)
            return _Relayed(clearance, needs_observer=False)

        # If the records alone call for a quarantine, the observer would refuse too.
        by_records, _ = judge("watchful", may_write=True)
        return _Relayed(clearance, needs_observer=not by_records.quarantine())

    async def _is_proxy(self) -> bool:
        """Whether INFO disagrees with scripts that surround it on one connection.

        A restart or a failover cannot explain that: the second script would not agree with the
        first. Nor can an address that leads to several servers, which needs several connections.
        """
        with contextlib.suppress(ResponseError):  # A pipeline would not load the script.
            await self._evaluate(_script.RUN_ID_SHA, _script.RUN_ID_TEXT, (1, self.name))

        for command, script in ("evalsha", _script.RUN_ID_SHA), ("eval", _script.RUN_ID_TEXT):
            pipeline = self.redis.pipeline(transaction=False)
            getattr(pipeline, command)(script, 1, self.name)
            pipeline.info("server")
            getattr(pipeline, command)(script, 1, self.name)
            before, info, after = await self._reply(pipeline.execute(raise_on_error=False))
            if before and not isinstance(before, Exception):
                named = info.get("run_id") if isinstance(info, dict) else None
                return bool(before == after and _text(before) != str(named))
        return False

    async def _call_relay(self, *arguments: str) -> Any:
        # The lock's key leads a proxy to the right server.
        return await self._evaluate(
            _script.RELAY_SHA, _script.RELAY_TEXT, (1, self.name, *arguments)
        )

    async def _process(self) -> str:
        """Some services refuse INFO only in scripts."""
        return _identity(await self._info("default"))

    async def _info(self, section: str) -> dict[str, object]:
        with contextlib.suppress(ResponseError):
            return dict(await self._reply(self.redis.info(section)))
        return {}

    async def _evaluate(self, sha: str, text: str, arguments: tuple[Any, ...]) -> Any:
        try:
            try:
                return await self._reply(self.redis.evalsha(sha, *arguments))
            except NoScriptError:
                await self._reply(self.redis.script_load(text))
            return await self._reply(self.redis.evalsha(sha, *arguments))
        except NoPermissionError as error:
            if "'evalsha'" not in str(error) and "'script" not in str(error):
                raise
            # The library's ACL user has only EVAL, which some clients do not prefix.
            return await self._reply(self.redis.eval(text, *arguments))


def _identity(info: dict[str, object]) -> str:
    """Returns the start of a sighting."""
    return " ".join(str(info.get(name, "")) for name in _IDENTITY)


def _describes(info: dict[str, object], process: list[str]) -> bool:
    """Whether INFO is about this process. Envoy leaves out the fields about replication."""
    fields = zip(_IDENTITY, process, strict=True)
    return "run_id" in info and all(str(info.get(name, seen)) == seen for name, seen in fields)


def _unparse(info: dict[str, object]) -> str:
    """Restores the reply to INFO, which redis-py has parsed."""
    lines = []
    for name, value in info.items():
        if isinstance(value, dict):
            value = ",".join(f"{key}={item}" for key, item in value.items())
        lines.append(f"{name}:{value}")
    return "\n".join(lines)


def _text(reply: str | bytes | None) -> str | None:
    return reply.decode(errors="replace") if isinstance(reply, bytes) else reply
