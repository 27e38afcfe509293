"""Calendar periods, jobs that are stopped, and what is stored under a name."""

import asyncio
import contextlib
import functools
import os
import select
import signal
import socket
import sys
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
import redis

import servers
from quorumlock import AlreadyDone, LockLost, MayHaveRun, NoQuorum, Redlock
from quorumlock._diagnostics import _monitor
from servers import wait_until

# A period that began a minute ago, so that no test crosses a boundary.
TODAY = {"once_per": 86_400, "offset": int(time.time() - 60) % 86_400}


@pytest.mark.parametrize("unit", ["day", "week", "month"])
@pytest.mark.parametrize("zone", [None, "Asia/Kathmandu", ZoneInfo("America/St_Johns")])
def test_calendar_period_starts_by_local_time(memory, unit, zone):
    with memory.lock("k", once_per=unit, time_zone=zone, offset=timedelta(hours=5)):
        pass
    start = memory.status("k").last_period.astimezone(ZoneInfo(str(zone or "UTC")))
    assert (start.hour, start.minute, start.second) == (5, 0, 0)
    assert {"day": True, "week": start.weekday() == 0, "month": start.day == 1}[unit]
    assert -1 <= (datetime.now(UTC) - start).days <= {"day": 1, "week": 7, "month": 31}[unit]


def test_forgotten_job_is_due_again(memory):
    job = memory.lock("k", **TODAY)(lambda: "ran")
    assert (memory.forget("k"), job()) == (None, "ran")
    with pytest.raises(AlreadyDone):
        job()
    recorded = memory.status("k").last_period
    assert asyncio.run(memory.forget_async("k")) == recorded < datetime.now(UTC)
    assert (memory.status("k").last_period, job()) == (None, "ran")
    memory.fail(0)
    memory.fail(1)
    with pytest.raises(NoQuorum):
        memory.forget("k", wait=0)


def test_job_that_may_have_run_is_told_apart_from_an_outage():
    with servers.redis() as master, Redlock(master.url) as redlock:
        job = redlock.lock("k", at_most_once=True, **TODAY)(lambda: "ran")
        with redlock.lock("other"), redis.Redis.from_url(master.url) as client:
            # The marker dates the server's last loss of data within the period.
            marker = client.get("quorumlock:member").split(b" ")
            marker[2] = b"%d" % (time.time() * 1000)
            client.set("quorumlock:member", b" ".join(marker))
        with pytest.raises(NoQuorum) as refusal:
            job()
        assert type(refusal.value) is MayHaveRun

        redlock.forget("k")
        assert job() == "ran"


def test_at_most_once_job_can_be_retried_after_an_outage(memory):
    job = memory.lock("k", at_most_once=True, wait=0, **TODAY)(lambda: "ran")
    memory.fail(0)
    memory.fail(1)
    with pytest.raises(NoQuorum) as refusal:
        job()
    assert type(refusal.value) is NoQuorum


def test_forget_returns_the_recorded_start(either, key):
    job = either.lock(key, **TODAY)(lambda: "ran")
    assert (either.forget(key), job()) == (None, "ran")
    start = asyncio.run(either.forget_async(key))
    assert start.timestamp() % 86_400 == TODAY["offset"]
    assert job() == "ran"


def test_finished_job_is_done_while_another_host_checks(either, urls, key):
    with either.lock(key, **TODAY):
        pass
    with Redlock(urls) as other, other.lock(key):
        with pytest.raises(AlreadyDone), either.lock(key, wait=0, **TODAY):
            pass


HANDLERS = {
    "lambda": "signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))",
    "uninstalls itself": """
        def stop(number, frame):
            signal.signal(number, signal.SIG_DFL)
            sys.exit()
        signal.signal(signal.SIGTERM, stop)""",
    "deletes its arguments": """
        def stop(*arguments):
            del arguments
            sys.exit()
        signal.signal(signal.SIGTERM, stop)""",
    "job exits on KeyboardInterrupt": "signal.signal(signal.SIGTERM, signal.default_int_handler)",
    "gevent": """
        import gevent
        time.sleep = gevent.sleep
        gevent.signal_handler(signal.SIGTERM, sys.exit, 0)""",
}


@pytest.mark.parametrize("handler", HANDLERS.values(), ids=HANDLERS)
def test_job_stopped_by_a_signal_is_not_recorded(program, redlock, key, handler):
    child = program(f"""
        import signal
        {handler}
        with redlock.lock(key, **{TODAY}):
            try:
                print("working")
                time.sleep(100)
            except KeyboardInterrupt:
                sys.exit(0)
    """)
    child.expect("working")
    child.send_signal(signal.SIGTERM)
    child.finish()
    assert redlock.status(key).last_period is None


def test_job_stopped_by_a_restored_handler_is_not_recorded(memory):
    def stop(signum, frame):
        del signum, frame
        raise SystemExit(0)

    with pytest.raises(SystemExit), memory.lock("k", **TODAY):
        previous = signal.signal(signal.SIGTERM, stop)
        try:
            signal.raise_signal(signal.SIGTERM)
        finally:
            signal.signal(signal.SIGTERM, previous)
    assert memory.status("k").last_period is None


class Stop:
    def __call__(self, *arguments):
        del arguments
        raise SystemExit(0)


def uninstall_and_stop(*arguments):
    signal.signal(arguments[0], signal.SIG_IGN)
    raise SystemExit(0)


@pytest.mark.parametrize(
    "handler",
    [Stop(), functools.partial(Stop(), "reason"), uninstall_and_stop],
    ids=["object", "partial", "variadic"],
)
def test_job_stopped_by_another_kind_of_handler_is_not_recorded(memory, handler):
    previous = signal.signal(signal.SIGTERM, handler)
    try:
        with pytest.raises(SystemExit), memory.lock("k", **TODAY):
            signal.raise_signal(signal.SIGTERM)
    finally:
        signal.signal(signal.SIGTERM, previous)
    assert memory.status("k").last_period is None


@pytest.mark.parametrize("status", [1, "failed"])
def test_job_that_exits_with_a_failure_is_not_recorded(memory, status):
    with pytest.raises(SystemExit), memory.lock("k", **TODAY):
        raise SystemExit(status)
    assert memory.status("k").last_period is None


def delete_arguments_and_exit(day, frame):
    del day, frame
    raise SystemExit(0)


def exit_with_parameters_like_a_handler(signal_column, data_frame):
    raise SystemExit(0)


def exit_while_handling_an_error(*_):
    try:
        raise KeyError from OSError()
    except KeyError as error:
        error.__context__ = error  # Python breaks only the cycles that it would create itself.
        sys.exit(0)


@pytest.mark.parametrize(
    "job",
    [delete_arguments_and_exit, exit_with_parameters_like_a_handler, exit_while_handling_an_error],
)
def test_exit_that_only_resembles_an_interruption_is_recorded(memory, job):
    with pytest.raises(SystemExit), memory.lock("k", **TODAY):
        job(1, 2)
    assert memory.status("k").last_period is not None


def test_lock_lasts_until_the_record_even_if_the_exit_is_never_awaited():
    async def finish(lock):
        guard = (await lock.__aenter__())._guard  # A `Held` would itself keep the lock.
        os.kill(master.pid, signal.SIGSTOP)
        try:
            lock.__aexit__(None, None, None).close()
            assert guard.is_held()
        finally:
            os.kill(master.pid, signal.SIGCONT)

    with servers.master() as master, Redlock(master.url, timeout=20) as redlock:
        lock = redlock.lock("k", ttl=60, **TODAY)
        asyncio.run(finish(lock))
        with pytest.raises(AlreadyDone), lock:
            pass


def test_failed_record_does_not_hide_a_loss(key):
    with servers.master() as master, redis.Redis.from_url(master.url) as admin:
        with Redlock(master.url, timeout=20) as redlock, pytest.raises(LockLost):
            with redlock.lock(key, watchdog=False, **TODAY):
                admin.delete(key)
                all_but_the_record = (f"~{key}", "~quorumlock:[^d]*")
                admin.execute_command("ACL", "SETUSER", "default", "resetkeys", *all_but_the_record)


def test_job_whose_worker_process_was_stopped_is_not_recorded(program, redlock, key):
    program(f"""
        import concurrent.futures, multiprocessing, signal
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
        pool = concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("fork"))
        with redlock.lock(key, **{TODAY}), pool:
            print("working")
            pool.submit(signal.raise_signal, signal.SIGTERM).result()
            print("finished")
    """).finish("working\n")
    assert redlock.status(key).last_period is None


@pytest.mark.parametrize("kind", [Future, asyncio.Future], ids=["concurrent", "asyncio"])
def test_job_that_returns_a_future_is_recorded_only_after_its_success(memory, kind):
    async def main():
        job = memory.lock("k", **TODAY)(lambda future: future)
        pending, cancelled, failed, succeeded = kind(), kind(), kind(), kind()
        cancelled.cancel()
        failed.set_exception(OSError())
        succeeded.set_result(None)
        assert memory.lock("k")(lambda: pending)() is pending
        for future in (pending, cancelled, failed):
            with pytest.raises(TypeError, match="wait for its result"):
                job(future)
        assert pending.cancelled()
        assert memory.status("k").last_period is None
        assert job(succeeded) is succeeded
        assert memory.status("k").last_period is not None

    asyncio.run(main())


def test_jobs_own_exit_is_recorded(program, redlock, key):
    program(f"""
        import signal
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
        @redlock.lock(key, **{TODAY})
        def job():
            sys.exit(0)
        job()
    """).finish()
    assert redlock.status(key).last_period is not None


@pytest.mark.parametrize("form", ["sync", "async", "thread"])
def test_job_does_not_start_with_a_lost_lock(memory, monkeypatch, form):
    def paused(watch, *args, **kwargs):
        start(watch, *args, **kwargs)
        memory.steal("k")
        wait_until(lambda: not watch.guard.is_held())

    async def job():
        with pytest.raises(LockLost) as _kept:
            async with memory.lock("k", **TODAY):
                pytest.fail("the job started")
        await asyncio.sleep(0.01)  # No cancellation is left over.

    start = _monitor.Watch.start
    monkeypatch.setattr(_monitor.Watch, "start", paused)
    if form == "async":
        asyncio.run(job())
    elif form == "thread":
        with pytest.raises(LockLost):
            asyncio.run(memory.lock("k", **TODAY).run_in_thread(pytest.fail, "the job started"))
    else:
        with pytest.raises(LockLost), memory.lock("k", **TODAY):
            pytest.fail("the job started")


def relay(client, port, on_check):
    """Forwards one connection, and calls back before the first request for a period's record."""
    with client, socket.create_connection(("127.0.0.1", port)) as server:
        with contextlib.suppress(ConnectionError):
            while True:
                source = select.select([client, server], [], [])[0][0]
                if not (data := source.recv(65536)):
                    return
                if on_check and b"quorumlock:done:" in data:
                    on_check = on_check()
                (server if source is client else client).sendall(data)


def test_pause_during_the_period_check(program, key):
    def pause():
        child.send_signal(signal.SIGSTOP)
        paused.set()

    paused = threading.Event()
    with servers.master() as master, socket.create_server(("127.0.0.1", 0)) as listener:
        child = program(f"""
            import logging
            logging.disable()
            url = "redis://127.0.0.1:{listener.getsockname()[1]}"
            try:
                with quorumlock.Redlock(url, timeout=60).lock(key, ttl=2, **{TODAY}):
                    print("started")
            except quorumlock.LockLost:
                print("lost")
        """)
        arguments = (listener.accept()[0], master.port, pause)
        threading.Thread(target=relay, args=arguments, daemon=True).start()
        assert paused.wait(60)
        with Redlock(master.url) as other, other.lock(key, **TODAY):
            pass
        child.send_signal(signal.SIGCONT)
        child.finish("lost\n")


def test_status_shows_permits(redlock, key):
    assert redlock.status(key) == ("free", None, None, 0, {}, 0, 0, None, {})
    permit = redlock.lock(key, permits=3, label="मुंबई")
    with permit as first, permit as second:
        wait_until(lambda: all(redlock.status(key).permits.values()))
        status = asyncio.run(redlock.status_async(key))
        assert status.state == ("held" if 0 in status.permits else "permits")
        assert status.permits.keys() == {first.slot, second.slot}
        assert {holder.label for holder in status.permits.values()} == {"मुंबई"}


def test_status_shows_readers_and_waiters(redlock, fleet, key):
    read = redlock.lock(key, shared=True)
    with Redlock(fleet.urls) as other, ThreadPoolExecutor() as pool:
        with read, read:
            writer = pool.submit(other.lock(key)(lambda: 0))
            wait_until(lambda: redlock.status(key).waiting_writers == 1)
            assert redlock.status(key)[:4] == ("shared", None, None, 2)
        writer.result()
        with redlock.lock(key, fenced=True) as held:
            pool.submit(other.lock(key)(lambda: 0))
            wait_until(lambda: redlock.status(key).waiters == 1)
            assert (redlock.status(key).state, redlock.status(key).fence) == ("held", held.fence)


def test_status_needs_a_quorum(memory):
    memory.fail(0)
    memory.fail(1)
    with pytest.raises(NoQuorum):
        memory.status("k")


def test_status_names_what_it_may_not_read():
    rules = "on nopass ~k* ~quorumlock:member ~quorumlock:fence:* &* +@all"
    with servers.redis("--user", "default", *rules.split()) as master:
        with Redlock(master.url, restarts="off") as redlock:
            status = redlock.status("k")
    assert (status.state, status.waiters, status.last_period) == ("free", None, None)
    assert "NOPERM" in status.unread["last_period"]


def release(held, is_async):
    asyncio.run(held.release_async()) if is_async else held.release()


@pytest.mark.parametrize("is_async", [False, True])
def test_release_inside_the_block_raises_and_keeps_the_lock(either, key, is_async):
    with either.lock(key, **TODAY) as held:
        with pytest.raises(RuntimeError, match=f"{key}.*leave the release to the block"):
            release(held, is_async)
        assert held.is_held

    with pytest.raises(AlreadyDone), either.lock(key, **TODAY):
        pass


@pytest.mark.parametrize("fails", [False, True])
def test_release_in_finally_repeats_only_a_job_that_has_failed(either, key, fails):
    def job():
        with either.lock(key, **TODAY) as held:
            try:
                assert not fails
            finally:
                held.release()

    with pytest.raises(RuntimeError, match="leave the release to the block"):
        job()
    with pytest.raises(RuntimeError if fails else AlreadyDone):
        job()


@pytest.mark.parametrize("is_async", [False, True])
def test_forget_warns_of_a_master_that_keeps_its_record(memory, caplog, is_async):
    memory.lock("k", **TODAY)(lambda: "ran")()
    memory.fail(0)
    assert asyncio.run(memory.forget_async("k")) if is_async else memory.forget("k")
    assert any("may keep its record" in message for message in caplog.messages)


@pytest.mark.parametrize("is_async", [False, True])
def test_at_most_once_allows_a_release_inside_the_block(either, key, is_async):
    with either.lock(key, **TODAY, at_most_once=True) as held:
        release(held, is_async)
        assert not held.is_held


def test_a_job_reads_the_start_of_its_period(either, key):
    with pytest.raises(ValueError, match="crash"), either.lock(key, **TODAY) as failed:
        raise ValueError("crash")
    with either.lock(key, **TODAY) as repeated:
        assert repeated.period_start == failed.period_start
    assert either.forget(key) == repeated.period_start is not None

    with either.lock(key) as plain:
        assert plain.period_start is None


def test_release_after_the_block_is_harmless(either, key):
    with either.lock(key, **TODAY) as held:
        pass
    held.release()
    assert not held.is_held
