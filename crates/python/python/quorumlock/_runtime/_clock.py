"""The clock for times that outlive a call."""

import functools
import sys
import time

if sys.platform == "win32":
    from .._native import monotonic as monotonic
else:
    # As `time.monotonic`, which freezegun would move by decades and back.
    monotonic = functools.partial(time.clock_gettime, time.CLOCK_MONOTONIC)
