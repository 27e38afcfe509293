"""The log names a master whose stalls fail no request.

The library takes minutes to judge that, and tests it in virtual time. Here its judgement is given.
"""

import pytest

ADDRESS = "10.0.0.1:6379"
ERRATIC = (
    f"master {ADDRESS} is erratic: its replies keep being late while other masters are prompt;"
    " check it for stalls and packet loss"
)


@pytest.fixture
def report(memory, caplog):
    """Passes one reading of a master to a client's monitor, and returns what that logs."""
    caplog.set_level("INFO", "quorumlock")

    def report(*, is_erratic, fault=None):
        caplog.clear()
        memory._connection.health._report([(ADDRESS, fault, None, is_erratic)], None)
        return [(record.levelname, record.getMessage()) for record in caplog.records]

    return report


def test_erratic_master_and_its_recovery_are_each_logged_once(report):
    assert report(is_erratic=False) == []
    assert report(is_erratic=True) == [("WARNING", ERRATIC)]
    assert report(is_erratic=True) == []

    assert report(is_erratic=False) == [("INFO", f"master {ADDRESS} is no longer erratic")]
    assert report(is_erratic=False) == []


def test_death_of_an_erratic_master_is_logged(report):
    report(is_erratic=True)
    failing = f"master {ADDRESS} is failing: connection refused"
    assert report(is_erratic=True, fault="connection refused") == [("WARNING", failing)]
