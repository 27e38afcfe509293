"""Checks and converts arguments. The library validates their meaning."""

from datetime import timedelta

from .._errors import InvalidArgument
from .._native import MAX_KEY_BYTES

Duration = float | timedelta
Name = str | bytes

_MAX_SECONDS = 100 * 365 * 24 * 3600


def wrong_type(argument: str, expected: str, value: object) -> TypeError:
    return TypeError(f"{argument} must be {expected}, not {type(value).__name__}")


def seconds(argument: str, value: Duration) -> float:
    if value.__class__ is bool or not isinstance(value, (int, float)):
        if not isinstance(value, timedelta):
            raise wrong_type(argument, "a number of seconds or a timedelta", value)
        value = value.total_seconds()
    if not 0 <= value <= _MAX_SECONDS:
        raise InvalidArgument(f"{argument} must be between 0 and 100 years, not {value} seconds")
    return float(value)


def duration(argument: str, value: Duration) -> timedelta:
    return timedelta(0, seconds(argument, value))


def optional_duration(argument: str, value: Duration | None) -> timedelta | None:
    return None if value is None else duration(argument, value)


def name(argument: str, value: Name) -> bytes:
    if isinstance(value, str):
        # Names from `sys.argv` or `os.listdir` get their original bytes, as in the command.
        return value.encode("utf-8", "surrogateescape")
    if isinstance(value, bytes):
        return value
    raise wrong_type(argument, "str or bytes", value)


def check_length(argument: str, key: bytes) -> None:
    """Applies the limit on names to a key that the library does not get to check."""
    if len(key) > MAX_KEY_BYTES:
        raise InvalidArgument(
            f"{argument} exceeds the limit of {MAX_KEY_BYTES >> 10} KiB; use a hash of it instead"
        )


def flag(argument: str, value: bool) -> bool:
    if not isinstance(value, bool):
        raise wrong_type(argument, "True or False", value)
    return value


def integer(argument: str, value: int, least: int, most: int) -> int:
    if isinstance(value, bool) or not isinstance(value, int):
        raise wrong_type(argument, "an int", value)
    if not least <= value <= most:
        raise InvalidArgument(f"{argument} must be between {least} and {most}, not {value}")
    return value
