"""The client."""

from collections.abc import Callable, Iterable
from typing import Literal, ParamSpec, Self, TypeVar, Unpack

from . import _settings
from ._arguments import Duration, Name, duration, name, wrong_type
from ._connection import Connection
from ._decorator import decorate, formatter
from ._election import Election
from ._errors import Holder
from ._lock import Lock
from ._request import LockOptions, Request, Resources
from ._settings import File, Settings
from ._wait import wait, wait_async

P = ParamSpec("P")
T = TypeVar("T")


class Redlock:
    """A client of independent Redis or Valkey masters, or of one PostgreSQL database.

    Create one at module level and share it among threads, event loops and forked workers. It
    connects at its first use in each process.

    `masters` is a list of URLs, or one string with commas. An omitted argument is read from the
    variable of the same name, such as `QUORUMLOCK_MASTERS` or `QUORUMLOCK_MAX_TTL`.
    """

    def __init__(
        self,
        masters: str | Iterable[str] | None = None,
        *,
        masters_file: File | None = None,
        prefix: Name | None = None,
        max_ttl: Duration | None = None,
        next_max_ttl: Duration | None = None,
        restarts: Literal["default", "strict", "off", "watchful"] | None = None,
        timeout: Duration | None = None,
        connect_timeout: Duration | None = None,
        tls_ca: File | None = None,
        tls_cert: File | None = None,
        tls_key: File | None = None,
    ) -> None:
        urls, credentials_file = _settings.masters(masters, masters_file)
        settings = Settings(
            urls,
            credentials_file=credentials_file,
            prefix=_settings.prefix(prefix),
            max_ttl=_settings.duration("max_ttl", max_ttl),
            next_max_ttl=_settings.duration("next_max_ttl", next_max_ttl),
            restarts=_settings.restarts(restarts),
            timeout=_settings.duration("timeout", timeout),
            connect_timeout=_settings.duration("connect_timeout", connect_timeout),
            authorities=_settings.pem("tls_ca", tls_ca),
            identity=_settings.identity(tls_cert, tls_key),
        )
        self._connection = Connection(settings)

    def lock(self, resource: Resources, **options: Unpack[LockOptions]) -> Lock:
        """Creates a request for one resource, or for all of a list. Nothing is sent yet."""
        return Lock(self._connection, Request(resource, options))

    def locked(
        self, resource: str | Callable[..., Resources], **options: Unpack[LockOptions]
    ) -> Callable[[Callable[P, T]], Callable[P, T]]:
        """Returns a decorator that locks a resource named after each call's arguments.

        `resource` is a template such as `"payment:{payment_id}"`, or a function of the same
        arguments. The decorated function gets its lock from `quorumlock.current()`.
        """
        if not isinstance(resource, str) and not callable(resource):
            raise wrong_type("the resource", "a template or a function", resource)
        Request((), options)  # Reports a bad option at import, instead of at the first call.

        def decorator(function: Callable[P, T]) -> Callable[P, T]:
            name_of = formatter(resource, function) if isinstance(resource, str) else resource
            return decorate(function, lambda *a, **kw: self.lock(name_of(*a, **kw), **options))

        return decorator

    def holder(self, resource: Name) -> Holder | None:
        """Returns who holds the lock, or `None` if it is free or its holder gave no `label`."""
        return wait(self._connection.client.holder(name("the resource", resource)))

    async def holder_async(self, resource: Name) -> Holder | None:
        """As `holder`."""
        return await wait_async(self._connection.client.holder(name("the resource", resource)))

    def election(self, resource: Name) -> Election:
        """Returns the election whose leader holds this resource. Nothing is sent yet."""
        return Election(self._connection, resource)

    def close(self, timeout: Duration = 1) -> None:
        """Ends all waits with `Closed`, and waits for pending releases. Held locks stay valid."""
        if closing := self._connection.close(duration("timeout", timeout)):
            wait(closing)

    async def close_async(self, timeout: Duration = 1) -> None:
        """As `close`."""
        if closing := self._connection.close(duration("timeout", timeout)):
            await wait_async(closing)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close_async()
