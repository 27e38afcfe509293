"""The Python program of a story. It runs with the package of the version under test.

Its argument holds its settings. Each line of its input calls one method, and it answers with a
line that says what happened. All three are JSON.
"""

import functools
import json
import logging
import sys
from collections.abc import Callable
from typing import Any

import redis

import quorumlock
from quorumlock import compat


class Warnings(logging.Handler):
    """Collects the format strings, which are the same whichever lock a warning names."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self._formats: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self._formats.append(str(record.msg))

    def take(self) -> list[str]:
        formats, self._formats = self._formats, []
        return formats


class Service:
    """Connects at its first use of each client, so that the story decides who comes first."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self._settings = settings
        # For each lock that is kept, a function that says whether it is still held.
        self._kept: dict[str, Callable[[], bool]] = {}

    @functools.cached_property
    def _redlock(self) -> quorumlock.Redlock:
        return quorumlock.Redlock()

    @functools.cached_property
    def _redis(self) -> redis.Redis:
        return redis.Redis(**self._settings["redis"])

    def lock(self, name: str, wait: float) -> dict[str, object]:
        ttl = self._settings["ttl"]
        with self._redlock.lock(name, ttl=ttl, wait=wait, fenced=True) as held:
            try:
                with self._redlock.lock(name, ttl=ttl, wait=0):
                    rival = "granted"
            except quorumlock.LockHeld:
                rival = "refused"
        return {
            "result": f"granted, rival {rival}",
            "fence": held.fence,
            "fence_may_repeat": held.fence_may_repeat,
        }

    def compat_lock(self, name: str, wait: float, has_timeout: bool) -> dict[str, object]:
        is_plain = self._settings["masters"] == "one"
        new_lock = functools.partial(self._new_compat_lock, name, has_timeout)

        lock = new_lock()
        if not lock.acquire(blocking=wait > 0, blocking_timeout=wait or None):
            return {"result": "not granted", "is_refusal": True}
        try:
            rival = "granted" if new_lock().acquire(blocking=False) else "refused"
            never_expires = is_plain and self._redis.pttl(name) == -1
        finally:
            lock.release()
        return {"result": f"granted{' without expiry' if never_expires else ''}, rival {rival}"}

    def keep(self, name: str, wait: float, kind: str) -> dict[str, object]:
        """Takes a lock, and never releases it."""
        if kind == "python lock":
            held = self._redlock.lock(name, ttl=self._settings["ttl"], wait=wait).acquire()
            self._kept[name] = lambda: held.is_held
            return {"result": "granted"}

        lock = self._new_compat_lock(name, has_timeout=kind == "compat with a timeout")
        if not lock.acquire(blocking=wait > 0, blocking_timeout=wait or None):
            return {"result": "not granted", "is_refusal": True}
        self._kept[name] = lock.owned
        return {"result": "granted"}

    def check(self, name: str) -> dict[str, object]:
        return {"result": "held" if self._kept[name]() else "lost"}

    def _new_compat_lock(self, name: str, has_timeout: bool) -> compat.Lock:
        client = self._redlock if self._settings["masters"] == "three" else self._redis
        timeout = self._settings["ttl"] if has_timeout else None
        return compat.Lock(client, name, timeout, replicas=self._settings["replicas"])


def main() -> None:
    service = Service(json.loads(sys.argv[1]))
    warnings = Warnings()
    logging.getLogger("quorumlock").addHandler(warnings)

    for line in sys.stdin:
        method, arguments = json.loads(line)
        try:
            answer = getattr(service, method)(**arguments)
        except Exception as error:
            is_refusal = isinstance(error, quorumlock.Unavailable | redis.ConnectionError)
            answer = {"result": type(error).__name__, "is_refusal": is_refusal, "text": str(error)}
        print(json.dumps(answer | {"warnings": warnings.take()}), flush=True)


if __name__ == "__main__":
    main()
