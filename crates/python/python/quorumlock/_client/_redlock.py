"""`Redlock`, the client from which locks and elections are created."""

from collections.abc import Callable, Iterable
from datetime import datetime
from typing import Any, Literal, NamedTuple, ParamSpec, Self, TypeVar, Unpack, overload
from uuid import UUID

from .._backend import _settings
from .._backend._connection import Connection
from .._backend._credentials import Provider
from .._backend._settings import File, Settings
from .._diagnostics import _reporter
from .._diagnostics._monitor import log
from .._errors import Holder, holder_from_native
from .._locks._decorator import Decorator, decorate
from .._locks._lock import Lock
from .._locks._names import formatter
from .._options._advisory import AdvisoryKey, Resource, redis_name, wrong_resource
from .._options._arguments import Duration, Name, duration
from .._options._request import LockOptions, OtherOptions, Request, Resources
from .._runtime._wait import wait, wait_async
from .._transactions import _libraries
from ._election import Election
from ._status import Status, status_from_native, time_from_native
from ._transaction import FencedLock, TransactionRequest

P = ParamSpec("P")
T = TypeVar("T")


class Stats(NamedTuple):
    """The counters of one client in this process.

    `not_acquired` includes cancelled waits. `held_percent_p99` is the 99th percentile of recent
    hold times, in percent of the TTL, or `None` before the first release.
    """

    acquired: int = 0
    not_acquired: int = 0
    lost: int = 0
    held_percent_p99: int | None = None


class Redlock:
    """A client of independent Redis or Valkey masters, or of one PostgreSQL database.

    Create one at module level and share it among threads, event loops and forked workers. It
    connects at its first use in each process.

    New Redis servers look like emptied ones. Unless `quorumlock masters admit` has said that they
    are new, their first lock takes 2 s, in which holders can put lost keys back or object. So does
    the first after a flush. That time does not count against `wait`. A frozen holder or a detached
    lock prolongs it to at most the maximum TTL, and that does count.

    A pickled copy is a new client with the same settings, passwords and provider included.

    An omitted argument is read from the variable of the same name, such as `QUORUMLOCK_MASTERS`
    or `QUORUMLOCK_MAX_TTL`. Durations are seconds or `timedelta`.

    Args:
        masters: A list of URLs, or one string with commas. A primary with R replicas is one master:
            `redis://host?replicas=R`, `redis+sentinel://s1,s2,s3/NAME?replicas=R` or
            `redis+cluster://n1,n2?replicas=R`.
        masters_file: A file of URLs, which is read again for new passwords.
        credentials: A provider of tokens, which is asked for each new connection and replaces
            those passwords: a function, or an object with redis-py's `get_credentials()`. It
            returns `(user, password)` or a password, and runs on other threads. A function that
            requires an argument gets the master's address, `host:port`. It has no variable.
        prefix: Prepended to each resource name; empty by default. A Cluster needs one with a hash
            tag, such as `{locks}:`.
        max_ttl: The longest TTL; 60 s by default. A restarted master grants no lock for that long.
            All clients of the same masters must agree on it.
        next_max_ttl: The new value while `max_ttl` is being changed.
        restarts: How masters that may have lost their data are treated. "off" accepts a second
            holder after such a loss, and needs no access to the key `quorumlock:member`.
        timeout: How long to wait for a reply; by default a tenth of the TTL, at most 1 s.
        connect_timeout: How long to wait for a connection; 1 s by default.
        connection_limit: The PostgreSQL connections that may hold or await locks in each process;
            by default four fifths of those that the server allows.
        idle_connections: How many of those stay open for a minute when unused; eight by default.
            It has no variable.
        tls_ca: A PEM file of certificate authorities, instead of the system's.
        tls_cert: A PEM file with a client certificate.
        tls_key: A PEM file with its key.
    """

    def __init__(
        self,
        masters: str | Iterable[str] | None = None,
        *,
        masters_file: File | None = None,
        credentials: Provider | None = None,
        prefix: Name | None = None,
        max_ttl: Duration | None = None,
        next_max_ttl: Duration | None = None,
        restarts: Literal["default", "strict", "off", "watchful"] | None = None,
        timeout: Duration | None = None,
        connect_timeout: Duration | None = None,
        connection_limit: int | None = None,
        idle_connections: int | None = None,
        tls_ca: File | None = None,
        tls_cert: File | None = None,
        tls_key: File | None = None,
    ) -> None:
        urls, credentials_file = _settings.masters(masters, masters_file)
        authorities, identity = _settings.certificates(tls_ca, tls_cert, tls_key)
        settings = Settings(
            urls,
            credentials_file=credentials_file,
            credentials=credentials,
            prefix=_settings.prefix(prefix),
            max_ttl=_settings.duration("max_ttl", max_ttl),
            next_max_ttl=_settings.duration("next_max_ttl", next_max_ttl),
            restarts=_settings.restarts(restarts),
            timeout=_settings.duration("timeout", timeout),
            connect_timeout=_settings.duration("connect_timeout", connect_timeout),
            connection_limit=_settings.connection_limit(connection_limit, urls),
            idle_connections=_settings.idle_connections(idle_connections),
            authorities=authorities,
            identity=identity,
        )
        self._connection = Connection(settings)
        _libraries.watch()  # As early as possible, to see the transactions begin.

    @overload
    def lock(
        self, resource: Resources, *, fenced: Literal[True], **options: Unpack[OtherOptions]
    ) -> Lock[int]: ...

    @overload
    def lock(self, resource: Resources, **options: Unpack[LockOptions]) -> Lock: ...

    def lock(self, resource: Resources, **options: Any) -> Lock:
        """Creates a request for one resource, or for all of a list. Nothing is sent yet.

        A resource is a name, or on PostgreSQL also an `AdvisoryKey`.

        Durations are seconds or `timedelta`.

        Args:
            ttl: How long the lock outlives a crash; 30 s by default. It does not limit the work.
            wait: How long to wait for the lock; unlimited by default, and 0 tries once.
            fenced: Requests a fencing token, `Held.fence`. Store it in 64 bits, since tokens may
                start at the clock.
            max_hold: Stops extending after this time, so that hung work loses the lock. That
                takes up to one more TTL.
            min_validity: Rejects an acquisition that leaves no more than this.
            watchdog: `False` turns automatic extension off. A lock from `acquire` that is never
                released then expires after its TTL, as a cooldown.
            on_loss: Called with the `LockLost` error, once, on a thread of its own.
            shared: Requests a read lock, which conflicts only with exclusive locks.
            permits: Requests one of this many permits of a semaphore; see `Held.slot`.
            label: Publishes this text with the host and pid; see `holder`.
            once_per: Raises `AlreadyDone` if a success is recorded for this period: "day",
                "week" (from Monday), "month", or "hour" or a duration, which are counted in UTC.
                "daily" and the like are synonyms.
            offset: Shifts the start of each period; wall-clock time in a calendar period.
                A duration, a `datetime.time`, or text such as "03:00".
            time_zone: The calendar's zone, such as "Europe/Berlin"; UTC by default.
            at_most_once: Records the period before the work, so that a failed job is not repeated.
                Masters that may have lost this period's record refuse the job; see `forget`.
            reentrant: Lets a block or decorated call nest in another with this option, if both run
                in the same task, or outside a task in the same greenlet or thread.
        """
        request = Request(resource, options)
        request.offers_reentrancy = True
        self._connection.check_backend(request)
        return Lock(self._connection, request)

    def locked(
        self, resource: str | AdvisoryKey | Callable[..., Resources], **options: Unpack[LockOptions]
    ) -> Callable[[Callable[P, T]], Callable[P, T]]:
        """Returns a decorator that locks a resource named after each call's arguments.

        `resource` is a template such as `"payment:{payment_id}"`, a function of the same
        arguments, or a fixed `AdvisoryKey`. The options are those of `lock`. The decorated function
        gets its lock from `quorumlock.current()`.

        This does not tell whether a resource is locked, so `if` on its result raises `TypeError`.
        For that, use `status`.
        """
        if isinstance(resource, AdvisoryKey):
            return Decorator(self.lock(resource, **options))
        if not isinstance(resource, str) and not callable(resource):
            raise wrong_resource("the resource", "a template or a function", resource)
        Request((), options)  # Reports a bad option at import, instead of at the first call.

        def decorator(function: Callable[P, T]) -> Callable[P, T]:
            name_of = formatter(resource, function) if isinstance(resource, str) else resource
            return decorate(function, lambda *a, **kw: self.lock(name_of(*a, **kw), **options))

        return Decorator(decorator)

    def transaction(
        self,
        db: object,
        resource: Resources,
        *,
        once: str | int | UUID | None = None,
        payload: str | bytes | None = None,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        namespace: str = "",
    ) -> TransactionRequest:
        """Returns a block, for `with` or `async with`, whose writes to PostgreSQL happen once.

        It takes a fenced lock, begins a transaction, presents the token and claims the key. After
        the block, it commits and releases. An exception rolls back, and frees the key for a retry.

            with redlock.transaction(db, "account:7", once=payment, payload=body, wait=5) as tx:
                if tx.first:
                    charge(tx.db)

        A transaction that the caller has opened is joined with a savepoint. One that an earlier
        query has begun is committed. The rows that a SQLAlchemy session has loaded expire.

        Before the block, it raises `Unavailable`, `barriers.StaleFence` or `barriers.KeyConflict`.
        From then on the database keeps other holders out, so a loss of the lock is only logged.
        The transaction may be idle for 30 s, unless the server has a limit of its own.

        It needs the tables of `barriers.install`, or of the Django app `quorumlock.django`.

        Args:
            db: What `barriers` accepts; or an engine, a `sessionmaker` or a pool, from which it
                takes a connection only once it has the lock.
            resource: As for `lock`: what the work changes, or a list.
            once: The request's ID, unique in the database. A repeat gets `tx.first == False`.
            payload: What the request asks for. A repeat with another payload or resource raises
                `KeyConflict`.
            wait: As for `lock`.
            ttl: As for `lock`.
            namespace: As for `barriers.fence`.
        """
        request = Request(resource, LockOptions(fenced=True, wait=wait, ttl=ttl))
        self._connection.check_backend(request)
        lock = FencedLock(self._connection, request)
        return TransactionRequest(lock, db, once, payload, namespace)

    def holder(self, resource: Name) -> Holder | None:
        """Returns who holds the lock, or `None` if it is free or its holder has no record.

        Raises `NoQuorum` if that is unknown.
        """
        return holder_from_native(wait(self._connection.client.holder(redis_name(resource))))

    async def holder_async(self, resource: Name) -> Holder | None:
        """As `holder`."""
        return holder_from_native(
            await wait_async(self._connection.client.holder(redis_name(resource)))
        )

    def status(self, resource: Name) -> Status:
        """Reads a name's lock, readers, permits, waiters and last period. Raises `NoQuorum`."""
        reading = self._connection.client.status(redis_name(resource))
        return status_from_native(wait(reading))

    async def status_async(self, resource: Name) -> Status:
        """As `status`."""
        reading = self._connection.client.status(redis_name(resource))
        return status_from_native(await wait_async(reading))

    def forget(self, resource: Resource, *, wait: Duration | None = None) -> datetime | None:
        """Deletes a periodic job's record, so that it is due again. Returns that period's start.

        It takes the job's lock, for which it waits as `lock` does. Raises `NoQuorum`, and changes
        nothing, unless a quorum answers. A master that is away keeps its copy, so the job is
        skipped if that master returns before the job has run.

        Do not retry it blindly: once the job has run again, another call deletes the new record.
        """
        request = Request([resource], LockOptions(wait=wait))
        self._connection.check_backend(request)
        forgetting = self._connection.client.forget(request)
        return self._forgotten(self._connection.finish(forgetting, request))

    async def forget_async(
        self, resource: Resource, *, wait: Duration | None = None
    ) -> datetime | None:
        """As `forget`."""
        request = Request([resource], LockOptions(wait=wait))
        self._connection.check_backend(request)
        forgetting = self._connection.client.forget(request)
        return self._forgotten(await self._connection.finish_async(forgetting, request))

    def _forgotten(self, start: float | None) -> datetime | None:
        """Logs which masters may keep the record, since no lock need follow that would."""
        for notice in self._connection.client.take_notices():
            log.warning("%s", notice)
        return time_from_native(start)

    def stats(self) -> Stats:
        """Returns this client's counters. This does no I/O."""
        fields = self._connection.client.stats()
        return Stats(*fields) if fields else Stats()

    def election(self, resource: Name) -> Election:
        """Returns the election whose leader holds this resource. Nothing is sent yet."""
        return Election(self._connection, resource)

    def close(self, timeout: Duration = 1) -> None:
        """Ends all waits with `Closed`, and waits for pending releases. Held locks stay valid.

        If `quorumlock.metrics` is in use, this then waits up to 2 s more to pass on the samples.
        """
        if closing := self._connection.close(duration("timeout", timeout)):
            wait(closing)
        _reporter.flush()

    async def close_async(self, timeout: Duration = 1) -> None:
        """As `close`."""
        if closing := self._connection.close(duration("timeout", timeout)):
            await wait_async(closing)
        await _reporter.flush_async()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close_async()
