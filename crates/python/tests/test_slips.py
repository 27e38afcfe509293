"""Habits from other lock libraries get the right advice, and correct code gets none."""

import asyncio
import functools
import re

import pytest

from quorumlock import LockHeld, compat
from quorumlock._diagnostics import _monitor
from quorumlock.testing import InMemory
from test_reentrancy import elsewhere

FORGOTTEN = "dropped without release()"


def messages(caplog, text):
    return [message for message in caplog.messages if text in message]


@pytest.mark.parametrize(
    "template", ["pay:{%s}", "{locks}:{%s.id}", "{%s[0]}", "{%s!r}", "{%s:>8}", "{{{%s}}}:pay"]
)
def test_template_given_to_lock_warns_once_and_keeps_its_key(memory, caplog, key, template):
    parameter = f"p{key}"
    name = template % parameter
    function = eval(f"lambda {parameter}: memory.status(name).state", locals())
    for resource in (["other", name.encode()], name):
        assert memory.lock(resource)(function)(7) == "held"
        [warning] = messages(caplog, "`locked`")
        assert name in warning


def test_template_is_found_on_a_wrapped_coroutine_function(memory, caplog):
    async def pay(*, payment): ...

    @memory.lock("payment:{payment}")
    @functools.wraps(pay)
    async def wrapper(**arguments): ...

    assert len(messages(caplog, "`locked`")) == 1


@pytest.mark.parametrize("name", ["{locks}:payment", '{"payment": 7}', "{payment", "{}", b"\xff{"])
def test_other_braces_are_no_template(memory, caplog, name):
    assert memory.lock(name)(lambda payment: payment)(7) == 7
    assert memory.lock(name)(max)(7, 3) == 7  # It has no signature.
    assert memory.locked("{{payment}}:{payment}")(lambda payment: payment)(7) == 7
    assert not messages(caplog, "`locked`")


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_only_forgotten_locks_are_reported_and_only_once(memory, caplog, logged):
    def fail():
        held = brief.lock("failed").acquire()
        int("x")
        held.release()

    with InMemory(max_ttl=2) as brief:
        kept = brief.lock("kept").acquire()
        brief.lock("released").acquire().release()
        brief.lock("cooldown", watchdog=False).acquire()
        compat.Lock(brief, "as in redis-py").acquire()
        compat.Lock(brief, "by token").do_release(brief.lock("by token").acquire().token)
        memory.lock("within its TTL", ttl=60).acquire()
        with pytest.raises(ValueError):
            fail()
        assert logged("'failed'", FORGOTTEN).levelname == "WARNING"

        # By the time of this report, the others have had another TTL in which to be reported.
        asyncio.run(brief.lock("later").acquire_async())
        logged("'later'", FORGOTTEN)
        names = re.findall(r"'(.*?)'", "".join(messages(caplog, FORGOTTEN)))
        assert names == ["failed", "later"]
        assert brief.status("failed").state == "held"
        kept.release()


def test_forgotten_lock_is_reported_only_if_logging_is_set_up(program, urls):
    program(
        """
        import logging
        def forget(name):
            watch = redlock.lock(name, ttl=2).acquire()._watch
            while watch.grace:
                time.sleep(0.05)
            time.sleep(0.5)

        forget(key + "quiet")
        logging.basicConfig(format="%(name)s: %(message).17s")
        forget("loud" + key)
        """,
        urls,
    ).finish("quorumlock: the lock on 'loud\n")


def hints(redlock, name, **options):
    """The hints for a plain `with` that is refused."""
    with pytest.raises(LockHeld) as raised, redlock.lock(name, wait=0.1, **options):
        pass
    return re.findall(r"hint: (.*)", str(raised.value))


async def in_another_task(function, *arguments, **options):
    async def call():
        return function(*arguments, **options)

    return await asyncio.create_task(call())


def test_plain_with_in_a_task_is_advised_by_who_holds_the_lock(either, key):
    async def main():
        with either.lock(key):
            [other_task] = await in_another_task(hints, either, key)
            [same_task] = hints(either, key)
            [other_loop] = elsewhere(asyncio.run, in_another_task(hints, either, key))
        assert "`async with`" in other_task and "reentrant" not in other_task
        assert "reentrant=True" in same_task and other_loop == same_task

    asyncio.run(main())


def test_finished_task_is_not_said_to_be_blocked(memory):
    async def main():
        acquiring = asyncio.create_task(memory.lock("k").acquire_async())
        held = await acquiring
        [hint] = hints(memory, "k")
        await held.release_async()
        assert "this same thread or task" in hint

    asyncio.run(main())


def test_frozen_loop_is_logged_with_its_remedy(memory, logged, monkeypatch):
    monkeypatch.setattr(_monitor, "LONG_WAIT_SECONDS", 1)

    def unfreeze(held):
        try:
            return logged("still waiting", "'frozen'", "hint").getMessage()
        finally:
            held.release()

    async def main():
        with memory.lock("frozen") as held:
            message = asyncio.get_running_loop().run_in_executor(None, unfreeze, held)
            await in_another_task(memory.lock("frozen")(lambda: 0))
            return await message

    assert "hint: use `async with`" in asyncio.run(main())


def test_reentrant_blocks_are_told_why_they_do_not_nest(either, key):
    async def child():
        async with either.lock(key, reentrant=True, wait=0):
            pass

    with either.lock(key, reentrant=True), either.lock(key + "unrelated"):
        [hint] = elsewhere(lambda: hints(either, key, reentrant=True))
        assert "another task, thread or context" in hint and "reentrant=True" not in hint
        with pytest.raises(LockHeld, match=hint):
            asyncio.run(child())
