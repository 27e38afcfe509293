"""Waits for events that can only be polled."""

import time

# Only a failing test waits this long.
PATIENCE = 150


def until(condition, what):
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, f"gave up waiting until {what}"
        time.sleep(0.2)
    return result
