"""The clock for times that outlive a call."""

import sys
import time

if sys.platform == "win32":
    from .._native import monotonic as monotonic
else:

    def monotonic() -> float:
        """As `time.monotonic`, which freezegun would move by decades and back."""
        return time.clock_gettime(time.CLOCK_MONOTONIC)
