"""Makes the native module's first calls at import; `src/initialize.rs` says why."""

import contextlib

from . import _native
from ._request import Request
from ._settings import Settings


def initialize() -> None:
    _native.initialize(Settings([]), Request("name", {"ttl": 1}))

    # The first object, and the first argument that cannot be converted.
    _native.Notifier()
    with contextlib.suppress(UnicodeEncodeError):
        _native.unquote("\ud800")
