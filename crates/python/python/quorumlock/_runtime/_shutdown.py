"""Recognizes an exit on top of one of the package's own calls.

uWSGI ends a mule by calling C's `exit` from a signal handler, so the exit handlers run on the stack
of whatever was interrupted. A native call there may hold a mutex, which it will never release.
"""

import sys

from .._native import is_asleep


def has_interrupted_package() -> bool:
    """Whether the calling exit handler must stay out of the native module, and wait for nothing."""
    interrupted = sys._getframe(1).f_back
    if interrupted is None:  # An ordinary exit.
        return False

    # A standby spends its life there, with no mutex of a client.
    if is_asleep():
        return False
    return str(interrupted.f_globals.get("__name__")).startswith("quorumlock.")
