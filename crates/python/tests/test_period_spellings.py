"""The spellings of `once_per` and `offset`."""

from datetime import UTC, time

import pytest


@pytest.mark.parametrize(
    ("once_per", "offset", "start"),
    [
        ("daily", "03:00", time(3)),
        ("weekly", "3:30", time(3, 30)),
        ("monthly", "23:59:30", time(23, 59, 30)),
        ("day", time(4, 15), time(4, 15)),
    ],
)
def test_offset_may_be_a_time_of_day(memory, once_per, offset, start):
    with memory.lock("k", once_per=once_per, offset=offset):
        pass
    assert memory.status("k").last_period.astimezone(UTC).time() == start


@pytest.mark.parametrize("once_per", ["hour", "hourly"])
def test_hourly_period(memory, once_per):
    with memory.lock("k", once_per=once_per, offset="00:15"):
        pass
    assert memory.status("k").last_period.astimezone(UTC).minute == 15


@pytest.mark.parametrize("offset", ["3", "03:60", "3:5", "03:00+01:00", time(3, tzinfo=UTC)])
def test_unclear_offset_is_refused(memory, offset):
    with pytest.raises(ValueError, match="offset"):
        memory.lock("k", once_per="day", offset=offset)
