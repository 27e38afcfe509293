"""Has the library judge a server that its handle cannot, from what the redis-py client reads there.

That keeps the quarantine at `maxclients`, after a change of password, and with TLS that only Python
completes. It decides nothing itself.
"""

import contextlib
import itertools
from datetime import timedelta
from typing import Any

from redis.exceptions import NoPermissionError, NoScriptError, ResponseError

from .._native import judge, roll_call_names
from . import _script
from ._server import AGAIN, UNWATCHED, Ruling, Server

_MARKER = "quorumlock:member"
_RECORDS = _MARKER, "quorumlock:lineage", "quorumlock:cause"
_NO_INFO = Ruling(UNWATCHED, "INFO is forbidden, or does not identify its process")


class Judge:
    """The base of `_Tries`."""

    redis: Any
    name: Any

    async def _reply(self, call: Any) -> Any:
        """Returns the result of a call to redis-py."""
        raise NotImplementedError

    async def _relay(self, server: Server, sighting: str) -> tuple[Ruling, timedelta | None]:
        """Judges the server of `sighting`. Also returns the maximum TTL that it records."""
        history = server.history
        run_id, _, _, marker = sighting.split(" ", 3)
        if history.is_proxy:
            return Ruling(UNWATCHED, "it is a proxy whose INFO is not about a key's server"), None

        # An ACL or a proxy can allow single sections. Some services refuse INFO only in scripts.
        if run_id in ("", "!"):
            return _NO_INFO, None
        if "run_id" not in (info := await self._info("all")):
            info = await self._info("server") | await self._info("replication")
        if "run_id" not in info:
            return _NO_INFO, None

        # After a restart between the two readings, the script would not see that process again.
        if run_id not in ("?", str(info["run_id"])):
            history.is_proxy, history.undescribed = history.undescribed == run_id, run_id
            return AGAIN, None

        if not isinstance(replies := await self._call_relay(marker), list):
            return Ruling(UNWATCHED, _text(replies) or ""), None
        if not replies:
            return AGAIN, None
        seconds, micros, *values = map(_text, replies)

        # Where the marker cannot be replaced, this process keeps the records for itself.
        state = " ".join([str(info["run_id"]), str(info.get("master_replid")), marker])
        unwritten = history.unwritten[1] if history.unwritten[0] == state else {}
        stored = dict(zip(_RECORDS, values, strict=True)) | unwritten
        counts = await self._count_holders(server, marker)
        try:
            arguments = [_unparse(info), seconds, micros, *stored.values()]
            judged = judge(server.policy, arguments, counts, history.recollection)
            fields, records, known, max_ttl = judged
        except ValueError:
            return _NO_INFO, None
        ruling = Ruling(*fields)
        if ruling.kind == "unjudged" and not unwritten:  # An operator has to look at that marker.
            history.unwritten = state, {_MARKER: ""}
            return AGAIN, None

        written = unwritten or not records or await self._call_relay(marker, *_flat(records))
        if not written:
            return AGAIN, None
        if records and written != 1:
            history.unwritten = state, unwritten | {key: value for key, value in records}
        history.recollection, history.witness = known, None

        # The sighting is out of date once the marker has changed.
        return AGAIN if ruling.kind == "granted" and records else ruling, max_ttl

    async def _count_holders(self, server: Server, marker: str) -> tuple[int, int, bool]:
        """Returns how many are present, how many have answered, and whether a lock is detached."""
        database = int(self.redis.connection_pool.connection_kwargs.get("db") or 0)
        if marker.startswith("fresh"):
            with contextlib.suppress(ResponseError):  # The client may have used SELECT.
                database = int((await self._reply(self.redis.client_info()))["db"])
        if names := roll_call_names(server.policy, database, marker):
            channels, hashes = names
            with contextlib.suppress(ResponseError):  # Such a user ends a roll call by time.
                (_, present), (_, answered) = await self._reply(self.redis.pubsub_numsub(*channels))
                return present, answered, any(await self._reply(self.redis.script_exists(*hashes)))
        return 0, 0, False

    async def _call_relay(self, *arguments: str) -> Any:
        # The lock's key leads a proxy to the right server.
        return await self._evaluate(_script.RELAY, 1, self.name, *arguments)

    async def _info(self, section: str) -> dict[str, object]:
        with contextlib.suppress(ResponseError):
            return dict(await self._reply(self.redis.info(section)))
        return {}

    async def _evaluate(self, script: _script.Script, *arguments: Any) -> Any:
        try:
            try:
                return await self._reply(self.redis.evalsha(script.sha, *arguments))
            except NoScriptError:
                await self._reply(self.redis.script_load(script.text))
            return await self._reply(self.redis.evalsha(script.sha, *arguments))
        except NoPermissionError as error:
            if "'evalsha'" not in str(error) and "'script" not in str(error):
                raise
            # The library's ACL user has only EVAL, which some clients do not prefix.
            return await self._reply(self.redis.eval(script.text, *arguments))


_flat = itertools.chain.from_iterable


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
