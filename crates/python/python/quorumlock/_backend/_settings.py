"""Resolves a client's settings as the CLI does: argument, environment variable, then default."""

import contextlib
import os
import warnings
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import timedelta

from .. import _native
from .._errors import ConfigurationError
from .._options import _arguments
from .._options._arguments import Duration, Name, wrong_type
from . import _sqlalchemy_url
from ._credentials import Provider

File = str | os.PathLike[str]


@dataclass(frozen=True, repr=False)  # URLs and keys are secret.
class Settings:
    """Resolved settings, whose attributes the native module reads."""

    urls: list[str]
    in_memory: int | None = None
    credentials_file: str | None = None
    prefix: bytes = b""
    max_ttl: timedelta | None = None
    next_max_ttl: timedelta | None = None
    restarts: str = "default"
    timeout: timedelta | None = None
    connect_timeout: timedelta | None = None
    max_pause: timedelta | None = None
    keeps_ledger: bool = True
    is_external: bool = False
    authorities: str | None = None
    identity: tuple[str, str] | None = None
    connection_limit: int | None = None
    idle_connections: int | None = None
    credentials: Provider | None = None

    @property
    def _schemes(self) -> set[str]:
        return {url.partition(":")[0].partition("+")[0].lower() for url in self.urls}

    @property
    def is_postgres(self) -> bool:
        return bool(self._schemes & {"postgres", "postgresql"})

    def __post_init__(self) -> None:
        if self.is_postgres:
            if len(self.urls) > 1:
                raise ConfigurationError("a PostgreSQL URL must be the only entry in the list")
            for setting in ("max_ttl", "next_max_ttl", "restarts", "timeout"):
                if getattr(self, setting) != getattr(Settings, setting):
                    raise ConfigurationError(f"{_label(setting)} applies only to Redis masters")
        elif self.connection_limit is not None:
            raise ConfigurationError("connection_limit applies only to PostgreSQL")
        elif self.idle_connections is not None:
            raise ConfigurationError("idle_connections applies only to PostgreSQL")
        elif (self.authorities or self.identity) and not self._schemes & {"rediss", "valkeys"}:
            warnings.warn(
                "certificates are given, but connections are plaintext: use rediss://", stacklevel=4
            )


def masters(given: str | Iterable[str] | None, file: File | None) -> tuple[list[str], str | None]:
    """Returns the URLs, and their file if it can be read again for new credentials."""
    if given is None and file is None:
        given, file = _variable("masters"), _path("masters_file", None)
    if given is not None and file is None:
        with _reading("masters"):
            urls, notices = _parse_masters(given)
    elif file is not None and given is None:
        with _reading("masters_file"):
            urls, notices = _native.read_masters(os.fspath(file))
    else:
        raise ConfigurationError(
            f"give exactly one of {_label('masters')} and {_label('masters_file')}"
        )
    for notice in notices:
        warnings.warn(notice, stacklevel=3)
    return urls, os.path.abspath(file) if file and os.path.isfile(file) else None


def _parse_masters(given: str | Iterable[str]) -> tuple[list[str], list[str]]:
    """Returns the URLs and any warnings about them."""
    if isinstance(given, str):
        return _native.parse_masters(given)

    _sqlalchemy_url.refuse_object(given)
    entries = list(given) if isinstance(given, Iterable) else [given]
    for entry in entries:
        _sqlalchemy_url.refuse_object(entry)
        if not isinstance(entry, str):
            raise wrong_type("a master", "a URL as str", entry)
    urls, notices = _native.parse_masters(",".join(entries))
    if len(urls) != len(entries):
        raise ConfigurationError("each entry of the list must be exactly one URL")
    return urls, notices


def prefix(given: Name | None) -> bytes:
    if given is not None:
        return _arguments.name("prefix", given)
    value = os.fsencode(_variable("prefix") or "")
    with _reading("prefix"):
        _native.check_prefix(value)
    return value


def duration(setting: str, given: Duration | None) -> timedelta | None:
    if given is None and (text := _variable(setting)):
        with _reading(setting):
            given = _native.parse_duration(text)
    return _arguments.optional_duration(setting, given)


def connection_limit(given: int | None, urls: list[str]) -> int | None:
    """Redis clients ignore the variable, since a process may use both backends."""
    if given is None and (text := _variable("connection_limit")) and Settings(urls).is_postgres:
        with _reading("connection_limit"):
            digits = _native.unquote(text)
            if not digits.isdecimal():
                raise ConfigurationError(f"{text!r} is not a positive whole number")
            return connection_limit(int(digits), urls)
    return None if given is None else _arguments.integer("connection_limit", given, 1, 2**31 - 1)


def idle_connections(given: int | None) -> int | None:
    return None if given is None else _arguments.integer("idle_connections", given, 0, 2**31 - 1)


def restarts(given: str | None) -> str:
    if given is None:
        given = _native.unquote(_variable("restarts") or "default").lower()
    if given not in ("default", "strict", "off", "watchful"):
        raise ConfigurationError(f"{_label('restarts')} must be default, strict, off or watchful")
    return given


def certificates(
    ca: File | None, certificate: File | None, key: File | None
) -> tuple[str | None, tuple[str, str] | None]:
    """Returns the CA certificates, and the client's certificate with its key."""
    settings = "tls_ca", "tls_cert", "tls_key"
    files = list(map(_path, settings, (ca, certificate, key)))
    try:
        return _native.read_certificates(files, list(map(_label, settings)))
    except ValueError as error:
        raise ConfigurationError(str(error)) from None


def _path(setting: str, given: File | None) -> str | None:
    if given is not None:
        return os.fspath(given)
    text = _variable(setting)
    return text and _native.parse_path(text)


def _variable(setting: str) -> str | None:
    return os.environ.get(f"QUORUMLOCK_{setting.upper()}") or None


def _label(setting: str) -> str:
    return f"{setting} (QUORUMLOCK_{setting.upper()})"


@contextlib.contextmanager
def _reading(setting: str) -> Iterator[None]:
    """Adds the setting's name to an error."""
    try:
        yield
    except (ValueError, OSError) as error:
        cause = str(error).removeprefix("bad configuration: ")
        raise ConfigurationError(f"{_label(setting)}: {cause}") from None
