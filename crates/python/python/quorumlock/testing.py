"""In-memory masters with fault injection, for testing code that takes locks."""

from ._arguments import Duration, Name, integer, name, optional_duration
from ._client import Redlock
from ._connection import Connection
from ._settings import Settings
from ._wait import wait

__all__ = ["InMemory"]


class InMemory(Redlock):
    """The real client on fake masters, which are numbered from 0.

    It ignores the environment. Locks expire in real time, and a forked child gets empty masters.
    """

    def __init__(self, masters: int = 3, *, max_ttl: Duration | None = None) -> None:
        self._count = integer("masters", masters, 1, 64)
        self._connection = Connection(
            Settings([], in_memory=masters, max_ttl=optional_duration("max_ttl", max_ttl))
        )

    def steal(self, resource: Name) -> None:
        """Gives the lock to another client for an hour. A holder notices within milliseconds."""
        wait(self._connection.client.steal(name("the resource", resource)))

    def fail(self, master: int) -> None:
        """Makes a master drop and refuse connections. It keeps its keys."""
        wait(self._connection.client.fail(self._index(master)))

    def hang(self, master: int) -> None:
        """Makes a master stop replying."""
        wait(self._connection.client.hang(self._index(master)))

    def recover(self, master: int) -> None:
        """Undoes `fail` or `hang`."""
        wait(self._connection.client.recover(self._index(master)))

    def _index(self, master: int) -> int:
        return integer("master", master, 0, self._count - 1)
