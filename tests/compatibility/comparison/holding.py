"""Holds a lock of each kind through an event, while a rival in another process tries to get in.

A rival is *beside the holder* if it is granted within the validity that the holder was first given,
or while the holder still says that it holds the lock. How soon a holder learns of a loss is a
race, which the first condition does not depend on.

Invariant: a result that a slow host could have caused is left out.
"""

import itertools
import time

from .deployment import Deployment, Event
from .programs import Outcome, Service

EXTENDED = ["python lock", "compat without a timeout"]
KINDS = ["compat with a timeout", *EXTENDED]
# The share of a TTL that is certainly valid, after the allowance for drift.
VALID_SHARE = 0.95
# In seconds. It is the longest pause before a client reconnects.
PAUSE = 0.3
# The first tries may fail only because the event has closed a connection.
TRIES = 4

_BESIDE = "gets in beside the holder"


class Holding:
    def __init__(
        self, deployment: Deployment, holder: Service, rival: Service, ttl: int, wait: int
    ) -> None:
        self._deployment = deployment
        self._holder = holder
        self._rival = rival
        self._ttl = ttl
        self._wait = wait
        self._numbers = itertools.count()

    def through(self, event: Event) -> dict[str, Outcome]:
        """Returns what is known of the holder and the rival of each lock."""
        # Both processes connect and wait for quarantines now, which would use up a validity later.
        working = list(self._take(self._holder, KINDS, self._wait))
        working = list(self._take(self._rival, working, self._wait))

        valid_until = time.monotonic() + self._ttl * VALID_SHARE
        names = self._take(self._holder, working, 0)
        with self._deployment.event(event):
            expired_at = time.monotonic() + self._ttl + PAUSE
            found = self._contend(names, valid_until)
            if not self._is_survival_a_race(event):
                time.sleep(max(0, expired_at - time.monotonic()))
                found |= self._check_survivors(names)
        return found

    def _take(self, service: Service, kinds: list[str], wait: int) -> dict[str, str]:
        """Locks a new name for each kind, and returns those that were granted."""
        names = {}
        for kind in kinds:
            is_compat = kind.startswith("compat")
            name_of = self._deployment.compat_name if is_compat else self._deployment.name
            name = name_of(f"held-{next(self._numbers)}")
            if service.call("keep", name=name, wait=wait, kind=kind).result == "granted":
                names[kind] = name
        return names

    def _contend(self, names: dict[str, str], valid_until: float) -> dict[str, Outcome]:
        found: dict[str, Outcome] = {}
        for attempt in range(1, TRIES + 1):
            time.sleep(PAUSE)
            for kind, name in names.items():
                if (step := f"{kind}, rival") in found:
                    continue

                outcome = self._rival.call("keep", name=name, wait=0, kind=kind)
                if time.monotonic() >= valid_until:
                    return found
                if outcome.result == "granted":
                    found[step] = Outcome(_BESIDE)
                elif attempt == TRIES:
                    found[step] = Outcome("stays out", text=outcome.text)
        return found

    def _is_survival_a_race(self, event: Event) -> bool:
        """A holder survives the restart of a quorum only if that ends before its validity does."""
        is_minority = len(self._deployment.masters) > 1 and event.affected == "first"
        return event.kind in ("restart", "empty-restart") and not is_minority

    def _check_survivors(self, names: dict[str, str]) -> dict[str, Outcome]:
        """By now, a lock is held only if it was extended after the event."""
        found = {}
        for kind in (kind for kind in EXTENDED if kind in names):
            rival = self._rival.call("keep", name=names[kind], wait=0, kind=kind)
            holder = self._holder.call("check", name=names[kind])
            found[f"{kind}, holder"] = holder
            if (holder.result, rival.result) == ("held", "granted"):
                found[f"{kind}, rival"] = Outcome(_BESIDE)
        return found
