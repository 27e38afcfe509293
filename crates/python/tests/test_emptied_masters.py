"""Default settings on servers that nobody has declared new, and that lose their data."""

import asyncio
import contextlib
import os
import signal
import time

import pytest
import redis

import servers
from quorumlock import AlreadyDone, LockHeld, LockLost, NoQuorum, Redlock
from quorumlock.testing import InMemory

# Its period began before any server of these tests, and outlasts the test.
JOB = {"once_per": 10_000 * 86_400, "at_most_once": True, "wait": 0}


def flush(master):
    with redis.Redis.from_url(master.url) as client:
        client.flushdb()


def token(redlock):
    with redlock.lock("k", fenced=True, wait=0) as held:
        return held.fence


def user(rules):
    return "--user", "app", "on", ">secret", "&*", *rules.split()


def as_app(url):
    return url.replace("//", "//app:secret@")


def refusal_of_a_rival(urls):
    with Redlock(urls) as rival, pytest.raises(NoQuorum, match="quarantined") as refusal:
        rival.lock("k", wait=0).acquire()
    return str(refusal.value)


def test_first_lock_waits_for_a_roll_call_and_its_token_starts_at_the_clock():
    with servers.redis() as master, Redlock(master.url) as redlock:
        began, microseconds = time.monotonic(), time.time_ns() // 1000
        first = token(redlock)
        assert time.monotonic() - began >= 2
        assert first >= microseconds and token(redlock) == first + 1


def test_young_server_refuses_an_at_most_once_job_until_it_is_forgotten():
    with servers.redis() as master, Redlock(master.url) as redlock:
        with pytest.raises(NoQuorum, match="forget") as refusal, redlock.lock("job", **JOB):
            pass
        assert "masters admit" not in str(refusal.value)

        redlock.forget("job")
        with redlock.lock("job", **JOB):
            pass


@pytest.mark.parametrize("watchdog", [True, False])
def test_holder_keeps_its_lock_through_a_flush_of_the_only_server(watchdog, caplog):
    with servers.master() as master, Redlock(master.url) as redlock, Redlock(master.url) as rival:
        with redlock.lock("k", watchdog=watchdog):
            flush(master)
            with pytest.raises(LockHeld):
                rival.lock("k", wait=0).acquire()
            servers.wait_until(lambda: "put 1 held lock back" in caplog.text)
            flush(master)  # As the block's last line.


def test_flush_gives_a_frozen_process_no_rival(program):
    with servers.master() as master, Redlock(master.url) as rival:
        code = """
            import logging, signal
            logging.disable()
            with redlock.lock("k"):
                os.kill(os.getpid(), signal.SIGSTOP)
                input()
        """
        holder = program(code, urls=[master.url])
        os.waitid(os.P_PID, holder.pid, os.WSTOPPED)
        flush(master)
        with pytest.raises(NoQuorum, match="1 holder that has not answered"):
            rival.lock("k", wait=0).acquire()

        holder.send_signal(signal.SIGCONT)
        with rival.lock("other", wait=20), pytest.raises(LockHeld):
            rival.lock("k", wait=0).acquire()
        holder.stdin.write("\n")
        holder.stdin.flush()
        holder.finish()


@pytest.mark.parametrize(
    "code",
    [
        'held = redlock.lock("k", watchdog=False).acquire()',
        'quorumlock.Redlock(url).lock("k", watchdog=False).acquire().token',
        'quorumlock.compat.Redis.from_url(url).lock("k", timeout=3600).acquire()',
    ],
)
def test_flush_gives_a_lock_that_was_handed_over_no_rival(program, code):
    with servers.master() as master, Redlock(master.url) as rival:
        head = "import quorumlock.compat, warnings\nwarnings.simplefilter('ignore')\n"
        program(f"{head}url = {master.url!r}\n{code}", urls=[master.url]).finish()
        flush(master)
        with pytest.raises(NoQuorum, match="detached lock"):
            rival.lock("k", wait=0).acquire()


@pytest.mark.parametrize("watchdog", [True, False])
def test_flush_of_several_masters_gives_no_second_holder(watchdog):
    with servers.masters(3, declared=False) as masters:
        urls = [master.url for master in masters]
        with Redlock(urls) as redlock:
            held = redlock.lock("k", watchdog=watchdog).acquire()
            for master in masters:
                flush(master)

            assert "flush" in refusal_of_a_rival(urls)
            with pytest.raises(LockLost):
                held.release()


@pytest.mark.parametrize("wait", [0, 0.1])
@pytest.mark.parametrize("is_async", [False, True], ids=["threads", "asyncio"])
def test_suite_may_flush_its_only_server_between_tests(is_async, wait):
    async def enter(lock):
        async with lock as held:
            return held.fence

    def one_test(redlock):
        lock = redlock.lock("k", fenced=True, wait=wait)
        if is_async:
            return asyncio.run(enter(lock))
        with lock as held:
            return held.fence

    tokens = []
    with servers.redis() as master, Redlock(master.url) as shared:
        # Each test uses the module's client, or one of its own.
        for is_shared in (True, True, False, True):
            with contextlib.nullcontext(shared) if is_shared else Redlock(master.url) as redlock:
                tokens.append(one_test(redlock))
            flush(master)
    assert tokens == sorted(set(tokens))


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_crash_is_noticed_without_dangerous_commands(has_snapshot, tmp_path):
    with servers.reserved_port() as port:
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
        command += user("~* +@all -@dangerous")
        url = as_app(f"redis://127.0.0.1:{port}")

        def running():
            return servers.process(command, "eady to accept connections", cwd=tmp_path)

        with Redlock(url) as redlock:
            with running(), redis.Redis("127.0.0.1", port) as admin:
                token(redlock)
                if has_snapshot:
                    admin.save()
                held = redlock.lock("k").acquire()
            with running():
                refusal_of_a_rival(url)
                with pytest.raises((LockLost, NoQuorum)):  # It may not have reconnected yet.
                    held.release()


def test_script_flush_is_named_as_a_cause_without_dangerous_commands():
    with servers.redis(*user("~* +@all -@dangerous")) as master:
        with Redlock(as_app(master.url)) as redlock, redis.Redis.from_url(master.url) as admin:
            token(redlock)
            admin.script_flush()
        with Redlock(as_app(master.url)) as newcomer, pytest.raises(NoQuorum, match="SCRIPT FLUSH"):
            token(newcomer)


def test_acl_without_the_marker_is_refused_with_both_remedies():
    with servers.redis(*user("~app:* +@all")) as master:
        url = as_app(master.url)
        with Redlock(url, prefix="app:") as redlock:
            with pytest.raises(NoQuorum, match=r"~quorumlock:member.*off"):
                redlock.lock("k", wait=0).acquire()
            assert redlock.status("k").holder is None

        with Redlock(url, prefix="app:", restarts="off") as redlock, redlock.lock("k", wait=0):
            pass


@pytest.mark.parametrize("masters", [1, 3])
def test_tokens_of_in_memory_masters_rise_from_one_test_to_the_next(masters):
    tokens = [time.time_ns() // 1000]
    for _ in range(3):
        with InMemory(masters) as redlock:
            tokens += [token(redlock), token(redlock)]
    assert tokens == sorted(set(tokens))


@pytest.mark.parametrize("masters", [1, 3])
def test_in_memory_masters_run_an_at_most_once_job_once(masters):
    with InMemory(masters) as redlock:
        with redlock.lock("job", **JOB):
            pass
        with pytest.raises(AlreadyDone), redlock.lock("job", **JOB):
            pass
