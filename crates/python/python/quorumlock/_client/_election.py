"""Leader election."""

from collections.abc import Callable
from typing import Self

from .._backend._connection import Connection
from .._errors import Holder, LockLost, holder_from_native
from .._locks._lock import Lock
from .._options._advisory import redis_name
from .._options._arguments import Duration, Name, wrong_type
from .._options._request import LockOptions, Request
from .._runtime._wait import wait, wait_async


class Observer:
    """Yields the current leader and then each change, with `for` or `async for`.

    `None` is a vacancy, and short terms can be skipped. An outage raises `NoQuorum` once, after
    which the iteration can be resumed.
    """

    def __init__(self, connection: Connection, resource: bytes) -> None:
        self._connection = connection
        self._changes = connection.client.observe(resource)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Holder | None:
        return holder_from_native(self._connection.wait(self._changes.next()))

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Holder | None:
        return holder_from_native(await wait_async(self._changes.next()))


class Election:
    """An election of one leader; created by `Redlock.election`."""

    def __init__(self, connection: Connection, resource: Name) -> None:
        self._connection = connection
        self._name = resource
        self._resource = redis_name(resource)

    def campaign(
        self,
        label: str,
        *,
        ttl: Duration | None = None,
        wait: Duration | None = None,
        on_loss: Callable[[LockLost], object] | None = None,
    ) -> Lock[int]:
        """Returns the lock whose holder leads. Its `fence` is the term, and releasing resigns."""
        options = LockOptions(label=label, ttl=ttl, wait=wait, on_loss=on_loss)
        request = Request(self._name, options)
        if request.label is None:
            raise wrong_type("label", "str", None)
        request.campaign = True
        return Lock(self._connection, request)

    def leader(self) -> Holder | None:
        """Reads the current leader. This is a hint: only a held lock entitles a process to lead.

        Raises `NoQuorum` if it depends on masters that are silent or may have lost the lock.
        """
        return holder_from_native(wait(self._connection.client.leader(self._resource)))

    async def leader_async(self) -> Holder | None:
        """As `leader`."""
        return holder_from_native(await wait_async(self._connection.client.leader(self._resource)))

    def observe(self) -> Observer:
        """Follows the leader as it changes."""
        return Observer(self._connection, self._resource)
