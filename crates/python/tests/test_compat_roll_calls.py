"""The compatible lock waits for no roll call, and spares the native lock none."""

import contextlib
import time

import pytest

import servers
from quorumlock import LockLost, NoQuorum, Redlock
from test_compat_faults import MARKER, Site, closed, is_roll_call


@pytest.fixture(params=["observed", "relayed"])
def site(request, tmp_path, monkeypatch):
    """A server that has just started."""
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path, monkeypatch)
        if request.param == "relayed":
            stack.enter_context(closed(site))
        yield site


@pytest.fixture
def native(site):
    with Redlock(f"redis://127.0.0.1:{site.port}", timeout=20) as redlock:
        yield redlock


@pytest.fixture
def holder(native):
    """A native client whose lock the test makes the server lose."""
    held = native.lock("held").acquire()
    yield native
    with pytest.raises(LockLost):
        held.release()


def marker(site):
    return (site.admin.get(MARKER) or b"").decode()


def wait_for_objection(site):
    servers.wait_until(lambda: (text := marker(site)) and not is_roll_call(text), "an objection")


def begin_roll_call(site, run_id=None):
    """As a client that exits at once. The time is in the future, so a slow test sees no end."""
    run_id = run_id or site.admin.info()["run_id"]
    site.admin.set(MARKER, f"fresh {run_id} {time.time() * 1000 + 50_000:.0f} 60000")


def assert_quarantined(native):
    with pytest.raises(NoQuorum, match="quarantined"):
        native.lock("native", wait=0).acquire()


def test_only_the_native_lock_waits_on_a_new_server(site, native):
    began = time.monotonic()
    assert site.is_granted()
    with native.lock("native", wait=0):
        assert time.monotonic() - began >= 2
    assert site.is_granted()


def test_end_of_a_roll_call_is_no_loss(site, native, caplog):
    assert site.is_granted()
    with native.lock("native", wait=0):
        assert site.is_granted() and site.is_granted(after=60)
    assert "flush" not in caplog.text and "another database" not in caplog.text


def test_flush_is_logged_although_a_roll_call_has_replaced_the_marker(site, caplog):
    assert site.is_granted()
    site.admin.flushall()
    begin_roll_call(site)
    assert site.is_granted()
    assert caplog.text.count("flush or an eviction") == 1

    site.forget()
    assert site.is_granted()


@pytest.mark.parametrize("is_newcomer", [False, True])
def test_objection_after_a_flush_stops_only_the_native_lock(site, holder, is_newcomer):
    assert site.is_granted()
    site.admin.flushall()
    servers.wait_until(lambda: site.admin.exists("quorumlock:flushed"))
    assert_quarantined(holder)

    if is_newcomer:
        site.forget()
    assert site.is_granted()


def test_objection_after_a_restart_stops_a_newcomer_despite_a_flush(site, holder):
    site.restart()
    for _ in range(2):
        wait_for_objection(site)
        site.forget()
        assert not site.is_granted()
        site.forget()
        site.admin.flushall()


@pytest.mark.parametrize("is_native", [False, True])
def test_newcomer_notices_a_restart_from_a_snapshot_of_a_roll_call(site, is_native, request):
    begin_roll_call(site)
    site.admin.save()
    site.restart()
    if is_native:
        assert_quarantined(request.getfixturevalue("native"))
    assert not site.is_granted()


def test_empty_restart_during_a_roll_call_is_quarantined(site, request):
    assert site.is_granted()
    site.restart()
    if site.proxy.target:  # The observer needs no acquisition for that.
        wait_for_objection(site)
        site.forget()
    assert not site.is_granted()
    assert_quarantined(request.getfixturevalue("native"))


def test_known_restart_overrides_the_roll_call_of_a_newcomer(site):
    assert site.is_granted()
    with closed(site):
        site.restart()
        begin_roll_call(site)
    assert not site.is_granted()
    assert not is_roll_call(marker(site))


def test_watchful_mode_tells_a_flush_from_the_end_of_a_roll_call(site, native, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", "watchful")
    assert site.is_granted()
    with native.lock("native", wait=0):
        assert site.is_granted()
    site.admin.flushall()
    assert not site.is_granted()


def test_watchful_mode_quarantines_after_a_flush_during_a_roll_call(site, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", "watchful")
    assert site.is_granted()
    site.admin.flushall()
    assert not site.is_granted()


def test_strict_mode_neither_accepts_a_roll_call_nor_objects(site, native, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", "strict")
    native.status("native")
    for _ in range(3):
        assert not site.is_granted(after=1)
    with native.lock("native", wait=0):
        pass

    site.admin.flushall()
    begin_roll_call(site)
    site.forget()
    assert not site.is_granted() and not site.is_granted(after=1)
    assert is_roll_call(marker(site))


def test_marker_of_a_user_without_info_is_no_restart(site):
    assert site.is_granted()
    site.admin.flushall()
    site.admin.execute_command(*"ACL SETUSER narrow on >secret ~* &* +@all -@dangerous".split())

    with Redlock(f"redis://narrow:secret@127.0.0.1:{site.port}", timeout=20) as narrow:
        for _ in range(3):
            with narrow.lock("native", wait=0):
                assert site.is_granted(after=60)
