"""A request for a lock, as a context manager and a decorator."""

import asyncio
import contextvars
import sys
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Generic, ParamSpec, TypeVar

from .._backend._connection import Connection
from .._diagnostics._monitor import Watch, log
from .._diagnostics._thread_pool import warn_if_in_dependency
from .._errors import InvalidArgument
from .._native import Guard
from .._options._request import Request
from .._stack import _callers, _statement
from .._transactions import _kept, _libraries, _owners
from .._transactions._recorder import Recorder
from .._transactions._start import finish, finish_async, start
from . import _nesting
from ._block import Block
from ._decorator import call_under, decorate
from ._held import Fence, Held
from ._names import warn_if_template
from ._nesting import Nest, NestedHeld, Scope

P = ParamSpec("P")
T = TypeVar("T")


class Lock(Generic[Fence]):
    """A request from `Redlock.lock`: a context manager, sync or async, and a decorator.

    Threads and tasks can share one, and each use is an acquisition of its own. So a holder that
    asks again waits for itself, unless both requests have `reentrant=True`.

    If a block has written through a Django or SQLAlchemy transaction that is still open, an
    exclusive lock is kept until that transaction ends, for one TTL at most.

    It holds nothing until it is entered, so `if` on it raises `TypeError`.

    Once a loss is noticed, an `async with` body is cancelled, and leaving either kind of block
    raises `LockLost`. An exception from the body takes precedence and gets the loss as a note.
    """

    _block_type = Block

    def __init__(self, connection: Connection, request: Request) -> None:
        self._connection = connection
        self._request = request
        # The blocks entered by calling `__enter__`, as `ExitStack` does, with their thread or task.
        # A `with` statement leaves its block without calling `__exit__`; see `_statement`.
        self._blocks: list[tuple[object, Block]] = []

    def __repr__(self) -> str:
        return f"<quorumlock.Lock {self._request.names!r}>"

    def __bool__(self) -> bool:
        raise TypeError(
            "lock() returns a request, which holds nothing yet and is neither true nor false; use"
            " `with redlock.lock(name, wait=0):`, which raises LockHeld if it is taken. To test"
            " an optional request, write `is not None`"
        )

    def __reduce__(self) -> tuple[object, ...]:
        return Lock, (self._connection, self._request)

    def acquire(self) -> Held[Fence]:
        """Waits for the lock, which is extended until `Held.release` or the end of the process.

        So release it in `finally`, or pass `watchdog=False` to let it expire.

        A loss interrupts nothing, so call `Held.check` before each step.

        Raises `Unavailable` when the wait ends without it.
        """
        self._require_no_block()
        warn_if_in_dependency(self._request)
        acquisition = start(self._connection, self._request, is_blocking=True)
        try:
            return self._held(finish(acquisition, self._connection, self._request))
        except BaseException:
            acquisition.abandon()
            raise

    async def acquire_async(self) -> Held[Fence]:
        """As `acquire`. Cancellation rolls the attempt back."""
        self._require_no_block()
        acquisition = start(self._connection, self._request, is_blocking=False)
        try:
            guard = await finish_async(acquisition, self._connection, self._request)
            return self._held(guard)
        except BaseException:
            acquisition.abandon()
            raise

    async def run_in_thread(
        self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Waits for the lock without a thread, then calls `function` under it on a new thread.

        That thread releases the lock, so a cancellation ends only the wait for its result. The
        function gets its lock from `quorumlock.current()`. Nothing limits the number of threads.

        It never nests in its caller's lock. With `reentrant=True`, the function's blocks can nest.

        Do not use it with Django's ORM, where each new thread would leak a database connection.
        The manual has recipes for that.
        """
        client = self._connection.client
        acquisition = start(self._connection, self._request, is_blocking=False)
        try:
            guard = await finish_async(acquisition, self._connection, self._request)
            block = self._block(guard)
        except BaseException:
            acquisition.abandon()
            raise

        def run() -> T:
            try:
                _callers.inherit()
                if isinstance(block.held, NestedHeld):  # This thread is the owner.
                    block.held._offer(_nesting.scope_of(client))
                block.held.check()
                result = call_under(self, block.held, function, args, kwargs)
            except BaseException as error:
                block.leave(*sys.exc_info())
                if isinstance(error, StopIteration):  # A future cannot carry it.
                    raise RuntimeError("the function raised StopIteration") from error
                raise
            block.leave(None, None, None)
            return result

        # In a shared pool, the holder could queue behind threads that wait for its lock.
        executor, context = ThreadPoolExecutor(1, "quorumlock"), contextvars.copy_context()
        try:
            running = executor.submit(context.run, run)
        except RuntimeError:  # No thread has started.
            acquisition.abandon()
            raise
        finally:
            executor.shutdown(wait=False)

        try:
            return await asyncio.shield(asyncio.wrap_future(running))
        finally:
            if _kept.locks:
                _owners.adopt_from(context)

    def __call__(self, function: Callable[P, T]) -> Callable[P, T]:
        decorated = decorate(function, lambda *args, **kwargs: self)
        for resource in self._request.resources:
            if isinstance(resource, bytes):
                warn_if_template(resource, function)
        return decorated

    def __enter__(self) -> Held[Fence]:
        connection, request = self._connection, self._request
        if (statement := _statement.starting(self)) is None:
            self._refuse_second_permit()

        scope = _nesting.scope_of(connection.client) if request.reentrant else None
        if scope and (nested := self._nest(scope, statement, task=None)):
            return nested

        warn_if_in_dependency(request)
        acquisition = start(connection, request, is_blocking=True)
        block = None
        try:
            block = self._block(finish(acquisition, connection, request))
            return self._enter(block, statement, scope, task=None)
        except BaseException:
            acquisition.abandon()
            if block:
                block.abandon()
            raise

    @_statement.exit_method
    def __exit__(self, kind: object, raised: BaseException | None, traceback: object) -> None:
        self._leave().leave(kind, raised, traceback)

    async def __aenter__(self) -> Held[Fence]:
        connection, request = self._connection, self._request
        if (statement := _statement.starting(self)) is None:
            self._refuse_second_permit()
        if (task := asyncio.current_task()) is None:
            raise RuntimeError("`async with` on a lock needs an asyncio task")

        scope = _nesting.scope_of(connection.client) if request.reentrant else None
        if scope and (nested := self._nest(scope, statement, task)):
            return nested

        acquisition = start(connection, request, is_blocking=False)
        block = None
        try:
            block = self._block(await finish_async(acquisition, connection, request))
            return self._enter(block, statement, scope, task)
        except BaseException:
            acquisition.abandon()
            if block:
                block.abandon()
            raise

    @_statement.exit_method
    def __aexit__(
        self, kind: object, raised: BaseException | None, traceback: object
    ) -> Coroutine[Any, Any, None]:
        return self._leave().leave_async(kind, raised, traceback)

    def _nest(
        self,
        scope: Scope,
        statement: _statement.Statement | None,
        task: asyncio.Task[object] | None,
    ) -> Held[Fence] | None:
        """Enters a lock that the caller holds already, if any."""
        if not (nest := _nesting.find(scope, self._request)):
            return None

        held: NestedHeld[Fence] = NestedHeld(nest, self._request)
        block = Block(held)
        try:
            if not held._join():
                return None
            return self._enter(block, statement, scope=None, task=task)
        except BaseException:
            block.abandon()
            raise

    def _block(self, guard: Guard) -> Block:
        """Returns the first block of a new lock."""
        watch = self._watch(guard)
        if _libraries.watch() and self._request.can_outlast_block:
            watch.recorder = Recorder(self._connection)

        if not self._request.reentrant:
            return self._block_type(Held(watch, guard.tether()))

        nest = Nest(watch, self._connection.active_settings)
        held: NestedHeld[Fence] = NestedHeld(nest, self._request)
        held._join(guard.tether())
        return Block(held)

    def _held(self, guard: Guard) -> Held[Fence]:
        """Returns a lock that the caller has to release."""
        watch = self._watch(guard)
        if self._request.watchdog:
            # A new lock's validity is about its TTL, whichever setting or server has capped that.
            watch.grace = guard.remaining()
        return Held(watch)

    def _watch(self, guard: Guard) -> Watch:
        for notice in guard.take_notices():
            log.warning("%s", notice)
        if guard.job_may_repeat():
            log.warning("%r may have run in this period: masters are down, new or restarted", self)
        return Watch(guard, self._request, self._connection.health)

    def _require_no_block(self) -> None:
        if self._request.reentrant:
            raise InvalidArgument("only blocks and decorators can be reentrant; use `with`")
        if self._request.is_periodic:
            raise InvalidArgument("once_per must see whether the work succeeds; use `with`")

    def _refuse_second_permit(self) -> None:
        """Direct calls cannot nest on a semaphore: an exit could release the other's permit."""
        if self._request.permits is not None:
            if any(owner == _owner() for owner, _ in self._blocks.copy()):
                raise RuntimeError("this thread or task is inside the lock; call lock() per block")

    def _enter(
        self,
        block: Block,
        statement: _statement.Statement | None,
        scope: Scope | None,
        task: asyncio.Task[object] | None,
    ) -> Held[Fence]:
        """Only `async with` has a `task`, which a loss cancels."""
        if task:
            block.cancel_on_loss(task)
        if scope and isinstance(block.held, NestedHeld):
            block.held._offer(scope)
        if self._request.is_periodic:
            block.held.check()  # After a pause, another host may have run the job.

        if statement is None:
            self._blocks.append((_owner(), block))
        else:
            leave = block.leave_async if task else block.leave
            _statement.attach(statement, leave, block.held._take_tether())
        return block.held

    def _leave(self) -> Block:
        """Removes the caller's block. Frameworks may leave a block on another thread or task."""
        entries = self._blocks.copy()
        if len(entries) > 1:
            entries = [entry for entry in entries if entry[0] == _owner()]
        if not entries:
            raise RuntimeError("this thread or task did not enter the lock; call lock() per block")
        self._blocks.remove(entries[-1])
        return entries[-1][1]


def _owner() -> object:
    try:
        return asyncio.current_task()
    except RuntimeError:
        return threading.get_ident()
