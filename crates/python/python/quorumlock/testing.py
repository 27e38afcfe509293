"""In-memory masters with fault injection, for testing code that takes locks."""

from dataclasses import replace
from datetime import timedelta

from ._backend._connection import Connection
from ._backend._settings import Settings
from ._client._redlock import Redlock
from ._options._advisory import Resource, key_of
from ._options._arguments import Duration, integer, optional_duration, wrong_type
from ._runtime._wait import wait

__all__ = ["InMemory"]

# PostgreSQL refuses no TTL as too long.
_POSTGRES_MAX_TTL = timedelta(days=365)


class InMemory(Redlock):
    """The real client on fake masters, which are numbered from 0.

    It ignores the environment. Locks expire in real time, and a forked child gets empty masters.
    It takes an `AdvisoryKey` as PostgreSQL does, but also grants the options that only Redis has.

    Its first lock does not wait, and at-most-once jobs run. Fencing tokens start at the clock, so a
    database that several tests share accepts them.

    Args:
        masters: How many there are.
        max_ttl: As for `Redlock`; by default that of the replaced client.
        replacing: A client that uses these masters until this object is closed, along with the
            locks, elections and decorators that were created from it.
    """

    def __init__(
        self, masters: int = 3, *, max_ttl: Duration | None = None, replacing: Redlock | None = None
    ) -> None:
        self._count = integer("masters", masters, 1, 64)
        settings = Settings([], in_memory=masters, max_ttl=optional_duration("max_ttl", max_ttl))
        self._replacements: list[Connection] = []
        if replacing is not None:
            if not isinstance(replacing, Redlock):
                raise wrong_type("replacing", "a Redlock", replacing)
            settings = _inherit(settings, replacing._connection.settings)
            self._replacements = replacing._connection.replacements
        self._connection = Connection(settings)
        self._replacements.append(self._connection)

    def close(self, timeout: Duration = 1) -> None:
        """As `Redlock.close`. A replaced client gets its own masters back."""
        self._restore()
        super().close(timeout)

    async def close_async(self, timeout: Duration = 1) -> None:
        """As `close`."""
        self._restore()
        await super().close_async(timeout)

    def steal(self, resource: Resource) -> None:
        """Gives the lock to another client for an hour.

        Its holder has lost it when this returns. One with `watchdog=False` finds out only when it
        extends or releases, like a paused process.
        """
        wait(self._connection.client.steal(key_of("the resource", resource)))

    def fail(self, master: int) -> None:
        """Makes a master drop and refuse connections. It keeps its keys."""
        wait(self._connection.client.fail(self._index(master)))

    def hang(self, master: int) -> None:
        """Makes a master stop replying."""
        wait(self._connection.client.hang(self._index(master)))

    def recover(self, master: int) -> None:
        """Undoes `fail` or `hang`, and waits until the client has reconnected."""
        wait(self._connection.client.recover(self._index(master)))

    def _index(self, master: int) -> int:
        return integer("master", master, 0, self._count - 1)

    def _restore(self) -> None:
        if self._connection in self._replacements:
            self._replacements.remove(self._connection)


def _inherit(settings: Settings, real: Settings) -> Settings:
    """Copies the settings that decide which requests are valid."""
    settings = replace(settings, prefix=real.prefix)
    if settings.max_ttl is not None:
        return settings
    if real.is_postgres:
        return replace(settings, max_ttl=_POSTGRES_MAX_TTL)
    return replace(settings, max_ttl=real.max_ttl, next_max_ttl=real.next_max_ttl)
