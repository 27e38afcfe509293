"""Finishes lazy initializations at import, since a child that is forked during one would hang."""

import contextlib

from .. import _native
from .._options._request import Request
from ._settings import Settings


def initialize() -> None:
    _native.initialize(Settings([]), Request("name", {"once_per": 1}))

    # The first object, and the first argument that cannot be converted.
    _native.Notifier()
    with contextlib.suppress(UnicodeEncodeError):
        _native.unquote("\ud800")
