"""Lets the blocks of one owner share a lock, by the rules of the Rust library's `Owner`.

The first block acquires as usual. The others send nothing, and only take a share.

Invariants:
1. The lock is released when its last share is given up, and no block joins it afterwards.
2. Only shares keep the lock's tether, and only its block keeps a share. So a block whose exit a
   signal handler has interrupted stops counting, and releases if it was the last; see `_statement`.
3. Nothing nests in a lost lock.
4. Outside a task, a block nests only in a lock that was entered in its context, or in one from
   which that was copied. A pool's thread goes on to other jobs while a generator is suspended
   inside a block, and only their contexts tell those jobs apart.
"""

import threading
import weakref
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import timedelta
from typing import NamedTuple, cast

from .._backend._settings import Settings
from .._diagnostics._monitor import Monitor, Watch, monitor
from .._errors import Failure, InvalidArgument, NoQuorum, from_native
from .._native import Client, Operation, Tether
from .._options._advisory import Key
from .._options._arguments import Duration
from .._options._request import Request
from .._stack._owner import Owner, current_owner
from ._held import Cancellation, Fence, Held, HeldResource

# The library's default, unless the maximum TTL is shorter.
_DEFAULT_TTL = timedelta(seconds=30)


class Scope(NamedTuple):
    """What the blocks that nest have in common."""

    client: Client
    # Unlike its ID, a process's monitor is unique.
    process: Monitor
    owner: Owner


# By scope and resource.
_nests = weakref.WeakValueDictionary[tuple[Scope, Key], "Nest"]()
# The locks that were entered outside a task. A block may end in another context, which cannot
# reset this one, so each new entry drops those that have ended.
_entered: ContextVar[tuple[weakref.ref["Nest"], ...]] = ContextVar("quorumlock.entered", default=())


def scope_of(client: Client) -> Scope:
    return Scope(client, monitor(), current_owner())


def find(scope: Scope, request: Request) -> "Nest | None":
    """Returns the lock in which the request can nest, or `None` if it must acquire.

    Raises if the scope has one of the resources, but in a way that does not satisfy the request.
    """
    for resource in request.resources:
        if (nest := _nests.get((scope, resource))) and nest.is_open():
            if scope.owner.task or weakref.ref(nest) in _entered.get():
                nest.check(request)
                return nest
    return None


@dataclass(eq=False)
class _Share:
    """One open block's part in the lock."""

    tether: Tether | None


class Nest:
    """A lock, and the shares of the blocks that are inside it."""

    def __init__(self, watch: Watch, settings: Settings) -> None:
        self.watch = watch
        self.cancellation = Cancellation()
        limits = (_DEFAULT_TTL, settings.max_ttl, settings.next_max_ttl)
        self._ttl = timedelta(0, watch.request.ttl or 0) or min(filter(None, limits))
        self._keys: list[tuple[Scope, Key]] = []
        self._shares: list[weakref.ref[_Share]] = []
        # Any thread can leave a block, and so can a signal handler or a destructor on this one.
        self._mutex = threading.RLock()

        watch.on_loss.clear()  # Each block adds its own.
        watch.start(self, in_block=True)

    def register(self, scope: Scope) -> None:
        if not scope.owner.task:
            others = [entry for entry in _entered.get() if (nest := entry()) and nest._shares]
            _entered.set((*others, weakref.ref(self)))

        self._keys = [(scope, resource) for resource in self.watch.request.resources]
        for key in self._keys:
            _nests[key] = self

    def is_open(self) -> bool:
        """Whether a block is inside the lock, which is either held or lost."""
        guard = self.watch.guard
        return bool(self._open_shares() and (guard.is_held() or guard.loss()))

    def _open_shares(self) -> list[_Share]:
        return [share for reference in self._shares.copy() if (share := reference())]

    def check(self, request: Request) -> None:
        """Raises unless the lock gives all that a nested request asks for."""
        guard, outer = self.watch.guard, self.watch.request
        if not guard.is_held() and (loss := guard.loss()):
            error = from_native(loss)
            error.add_note("quorumlock: leave all of its blocks before you take the lock again")
            raise error

        least = timedelta(0, request.min_validity or 0)
        if not set(request.resources) <= set(outer.resources):
            problem = "is held only in part, or as several locks; lock the whole set first"
        elif outer.shared and not request.shared:
            problem = "cannot upgrade a shared lock; leave that first"
        elif request.fenced and not outer.fenced:
            problem = "needs a fencing token, but the outer lock is not fenced"
        elif least >= self._ttl or timedelta(0, request.ttl or 0) > self._ttl:
            seconds = self._ttl.total_seconds()
            problem = f"needs a longer TTL than that of the outer lock, {seconds:g} s"
        elif least and guard.remaining() <= least.total_seconds():
            raise NoQuorum(f"the lock on {request} has less than min_validity until it is extended")
        else:
            return
        raise InvalidArgument(f"the nested request for {request} {problem}")

    def add(self, share: _Share) -> bool:
        """Returns `False` if another thread has just ended the last block."""
        with self._mutex:
            if share.tether is None:
                if not (others := self._open_shares()):
                    return False
                share.tether = others[0].tether
            self._shares.append(weakref.ref(share))
        return True

    def remove(self, share: _Share | None) -> bool:
        """Returns whether no block is left, so that the caller must release the lock."""
        with self._mutex:
            if share and weakref.ref(share) in self._shares:
                self._shares.remove(weakref.ref(share))
            has_others = bool(self._open_shares())
        if has_others:
            if share:
                share.tether = None
            return False

        for key in self._keys:
            if _nests.get(key) is self:
                _nests.pop(key, None)
        return True


@dataclass
class _Departure:
    """Stands in for the release of a block that leaves the lock to the others."""

    loss: Failure | None

    def poll(self, *_: object) -> tuple[None, Failure | None]:
        return None, self.loss

    wait = poll

    def close(self) -> None:
        pass


class NestedHeld(Held[Fence]):
    """One block's view of a reentrant lock. Its release ends the lock only if it is the last."""

    def __init__(self, nest: Nest, request: Request) -> None:
        self._guard, self._watch = nest.watch.guard, nest.watch
        self.resources = request.names
        self._nest, self._request = nest, request
        self._cancellation = nest.cancellation
        # This object keeps the share until a `with` statement takes it.
        self._tether = share = _Share(None)
        self._share = weakref.ref(share)
        self._departure: _Departure | None = None

    def _offer(self, scope: Scope) -> None:
        """Lets the blocks of `scope` nest in this one."""
        self._nest.register(scope)

    def _join(self, tether: Tether | None = None) -> bool:
        """The first block brings the tether. Returns `False` if the lock has just been released."""
        share = self._share()
        assert share
        share.tether = tether
        self._watch.on_loss.append(self._request.on_loss)
        return self._nest.add(share)

    @property
    def fences(self) -> dict[HeldResource, int]:
        numbers = (number for _, number, _ in self._guard.fences())
        held = dict(zip(self._watch.request.resources, numbers, strict=False))
        asked = zip(self.resources, self._request.resources, strict=True)
        return {name: held[resource] for name, resource in asked if resource in held}

    @property
    def remaining(self) -> float:
        return 0 if self._departure else super().remaining

    @property
    def is_held(self) -> bool:
        return not self._departure and super().is_held

    def _loss(self) -> Failure | None:
        return self._departure.loss if self._departure else super()._loss()

    def _is_inside(self) -> bool:
        return not self._departure and self._share() is not None

    def _start_extension(self, span: Duration) -> Operation[float]:
        if self._departure:
            self.check()
        return super()._start_extension(span)

    def _start_release(
        self, *, finished: bool = False, may_keep: bool = False
    ) -> Operation[str | None]:
        if self._leave():
            return super()._start_release(may_keep=may_keep)
        return cast(Operation[str | None], self._departure)

    def _abandon(self) -> None:
        if self._leave():
            super()._abandon()

    def _leave(self) -> bool:
        """Gives up the share, and returns whether it was the last. The call can be repeated."""
        if self._departure:
            return False
        # Asked first, since the last block may release as soon as this one has left.
        loss = None if self._guard.is_held() else self._guard.loss()
        if self._nest.remove(self._share()):
            return True

        self._departure = _Departure(loss)
        if not loss and self._request.on_loss in self._watch.on_loss:
            self._watch.on_loss.remove(self._request.on_loss)
        return False
