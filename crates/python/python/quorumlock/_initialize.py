"""Finishes lazy initializations at import, since a child that is forked during one would hang."""

import _socket
import contextlib
import sys

from . import _native
from ._request import Request
from ._settings import Settings


def initialize() -> None:
    _native.initialize(Settings([]), Request("name", {"ttl": 1}))

    # The first object, and the first argument that cannot be converted.
    _native.Notifier()
    with contextlib.suppress(UnicodeEncodeError):
        _native.unquote("\ud800")

    # At the first lookup of a host, glibc loads resolv.conf and nsswitch.conf under locks. These
    # calls load them without DNS. gevent leaves `_socket` alone; an audit hook may raise anything.
    if sys.platform == "linux":
        with contextlib.suppress(Exception):
            _socket.gethostbyname_ex("127.0.0.1")
            _socket.getprotobyname("tcp")
