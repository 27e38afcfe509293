"""Calls the application's credentials provider whenever the library opens a connection.

Invariants:
1. Only a client with a provider has a thread here, one in each process that uses it. The thread
   ends once the client is closed or collected, and its locks are gone.
2. Each call runs on a further thread or greenlet, so one that blocks delays no other.
3. A failure leaves this module only as text, from which tokens have been removed.
"""

import asyncio
import collections
import functools
import inspect
import re
import sys
import traceback
from collections.abc import Callable, Sequence
from typing import Any, Protocol

from .._errors import NoQuorum
from .._native import Client, Operation, ProviderCall
from .._options._arguments import wrong_type
from .._runtime import _forks, _threads
from .._runtime._wait import wait

Login = str | bytes | Sequence[str | bytes] | None


class RedisPyProvider(Protocol):
    def get_credentials(self) -> Login: ...


Provider = RedisPyProvider | Callable[[], Login] | Callable[[str], Login]
# Runs a function in the background, and returns whether it could.
Spawn = Callable[[Callable[[], object]], bool]

# The library repeats a call that has hung for 30 s, but Python cannot end the earlier one.
_MAX_CALLS_PER_MASTER = 4
# The current and the previous one of the most masters that a client can have.
_REMEMBERED_PASSWORDS = 128
_MAX_ERROR_LENGTH = 500
# The library's limit, which is applied here before the value is copied or remembered.
_MAX_LOGIN_KIB = 64
# Dots and most slashes end a word, so that hosts and paths stay readable.
_LIKE_A_TOKEN = re.compile(
    r"""
    eyJ[\w.-]+                              # a JWT
    | (?=[a-z/]{0,9}[A-Z]) [A-Za-z\d+/]{40,} # Base64, unlike a path, soon has a capital
    | (?=[\w+=%-]{0,31}\d) [\w+=%-]{20,}    # a long word with a digit
    | [\w+=%-]{32,}                         # any longer word
    """,
    re.ASCII | re.VERBOSE,
)


class Credentials:
    """Serves one client's requests from its provider."""

    def __init__(self, provider: Provider, *, is_postgres: bool) -> None:
        self._ask = _as_function_of_address(provider)
        # For a password that comes alone. On PostgreSQL, an empty user stands for the URL's.
        self._default_user = "" if is_postgres else "default"
        self._passwords = collections.deque[str](maxlen=_REMEMBERED_PASSWORDS)

    def serve(self, client: Client) -> None:
        """Starts this process's thread, unless it is running."""
        if (calls := client.open_provider()) is None:
            return

        started = False
        try:
            _forks.install_hooks()
            # A thread that is started during finalization never runs.
            if not sys.is_finalizing():
                started = _threads.start(functools.partial(self._run, calls, _spawner()))
        finally:
            if not started:
                calls.close()  # The next use tries again.
        if not started:
            raise NoQuorum("cannot start a thread to call the credentials provider")

    def _run(self, calls: Operation[Any], spawn: Spawn) -> None:
        running = collections.defaultdict[str, set[ProviderCall]](set)
        while received := wait(calls):
            call, calls = received
            unfinished = running[call.address]
            if len(unfinished) >= _MAX_CALLS_PER_MASTER:
                call.fail(f"{len(unfinished)} earlier calls have not returned")
                continue

            unfinished.add(call)
            answer = functools.partial(self._answer, call, unfinished)
            if not spawn(answer):
                answer()

    def _answer(self, call: ProviderCall, unfinished: set[ProviderCall]) -> None:
        try:
            with _forks.delayed():
                returned = self._ask(call.address)
            call.answer(self._login(returned))
        except BaseException as error:  # Such as `gevent.Timeout`.
            call.fail(self._describe(error))
            if isinstance(error, KeyboardInterrupt | SystemExit):
                raise  # A signal handler can run in a greenlet, and means the whole program.
        finally:
            unfinished.discard(call)

    def _login(self, returned: object) -> tuple[str, str] | None:
        """Accepts the arguments of `AUTH`, as redis-py does, and also a bare password."""
        match returned:
            case None | []:
                return None
            case (str() | bytes()) as password:
                user: str | bytes = ""
            case [(str() | bytes()) as password]:
                user = ""
            case [(str() | bytes()) as user, (str() | bytes()) as password]:
                pass
            case _:
                expected = "a password, (password,) or (user, password)"
                raise TypeError(f"it must return {expected}, not {_shape(returned)}")

        if max(len(user), len(password)) > _MAX_LOGIN_KIB * 1024:
            raise ValueError(f"its user or password exceeds {_MAX_LOGIN_KIB} KiB")

        password = _text(password)
        if password and password not in self._passwords:
            self._passwords.append(password)
        return _text(user) or self._default_user, password

    def _describe(self, error: BaseException) -> str:
        # The name of the class stays, however long it is.
        shown = "".join(traceback.format_exception_only(error))
        kind = shown.partition("\n")[0].partition(":")[0]
        text = shown.removeprefix(kind)

        # The longest go first, since one may contain another.
        for password in sorted(self._passwords, key=len, reverse=True):
            text = text.replace(password, "***")

        # The error may also quote a token that the provider never got to return.
        text = _LIKE_A_TOKEN.sub("***", text)
        return (kind + text[:_MAX_ERROR_LENGTH]).encode(errors="replace").decode()


def _as_function_of_address(provider: object) -> Callable[[str], object]:
    if isinstance(provider, type) and hasattr(provider, "get_credentials"):
        raise TypeError(f"credentials must be an instance of {provider.__name__}, not the class")

    function = getattr(provider, "get_credentials", provider)
    if not callable(function):
        raise wrong_type("credentials", "a function or an object with get_credentials()", provider)
    if inspect.iscoroutinefunction(function):
        raise TypeError(
            "the credentials provider must not be async: it runs on a thread of its own"
        )

    if _accepts(function):
        return lambda _: function()
    if _accepts(function, "address"):
        return function
    raise TypeError("the credentials provider must take no argument, or only a master's address")


def _accepts(function: Callable[..., object], *arguments: object) -> bool:
    try:
        inspect.signature(function).bind(*arguments)
    except TypeError:
        return False
    except ValueError:  # A built-in function may have no signature.
        pass
    return True


def _spawner() -> Spawn:
    """Chooses where the provider runs.

    Under gevent that is a greenlet of the main thread, as with redis-py. On another thread it could
    neither use the sockets that it has opened earlier, nor start a subprocess.
    """
    monkey = sys.modules.get("gevent.monkey")

    # An event loop, such as uvloop, may never yield to the hub.
    if monkey and monkey.is_module_patched("threading") and not asyncio._get_running_loop():
        import gevent

        # The hub of any other thread may stop running.
        if (hub := gevent.get_hub()).main_hub:
            return lambda run: hub.loop.run_callback_threadsafe(gevent.spawn, run) is not None

    # A subprocess of the provider inherits the mask, so it must be the application's.
    return functools.partial(_threads.start, mask=_threads.signal_mask())


def _text(value: str | bytes) -> str:
    """Raises a `UnicodeError`, which does not quote the value, unless that is valid UTF-8."""
    return (value.encode() if isinstance(value, str) else value).decode()


def _shape(value: object) -> str:
    """Names only types, since the values may be secret."""
    if isinstance(value, tuple | list):
        return f"({', '.join(type(item).__name__ for item in value)})"
    return type(value).__name__
