"""Chooses the advice for a request that is refused because its own client holds the lock."""

from collections.abc import Sequence
from typing import Protocol

from .._options._request import Request
from .._stack._callers import TaskRef

_BLOCKED_LOOP = (
    "use `async with` or `acquire_async`: another task of this event loop took the lock, and"
    " cannot run while a synchronous call waits"
)
_OTHER_OWNER = (
    "the holder's block is in another task, thread or context, and reentrant blocks nest only"
    " within one; if the holder waits for this work, let it call the work directly, or take no"
    " lock here"
)
_KEPT = (
    "a block has written through a transaction that is still open, and the lock is kept until that"
    " commits or closes"
)
_NOT_REENTRANT = (
    "if this same thread or task holds it, use two blocks that both have reentrant=True"
)


class Hold(Protocol):
    """A held lock: its request, and the task that acquired it."""

    request: Request
    task: TaskRef | None
    is_kept: bool


def for_own_lock(request: Request, blocked: TaskRef | None, holds: Sequence[Hold]) -> list[str]:
    """`blocked` is the task that waits synchronously, if any. `holds` are all of its client."""
    wanted = set(request.resources)
    rivals = [hold for hold in holds if not wanted.isdisjoint(hold.request.resources)]

    hints = []
    if any(is_other_task_of_loop(rival.task, blocked) for rival in rivals):
        hints.append(_BLOCKED_LOOP)

    if rivals and all(rival.is_kept for rival in rivals):
        hints.append(_KEPT)
    elif request.reentrant and all(rival.request.reentrant for rival in rivals):
        hints.append(_OTHER_OWNER)
    elif request.could_nest and not hints:
        hints.append(_NOT_REENTRANT)
    return hints


def is_other_task_of_loop(holder: TaskRef | None, waiter: TaskRef | None) -> bool:
    holding = holder() if holder else None
    waiting = waiter() if waiter else None
    if holding is None or waiting is None or holding.done():
        return False
    return holding is not waiting and holding.get_loop() is waiting.get_loop()
