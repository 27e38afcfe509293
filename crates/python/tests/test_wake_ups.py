"""An event loop is woken by a socket, a timer without descriptors, or a thread on Windows."""

import select

import pytest

from quorumlock._native import Notifier
from test_greenlets import EXHAUST

MECHANISMS = {
    "socket": "",
    "timer": "exhaust()",
    "thread": "quorumlock._runtime._wait._relay = quorumlock._runtime._wait._Relay()",
}


LOOP = """
        import logging, quorumlock.testing
        logging.disable()
        memory, loop = quorumlock.testing.InMemory(), asyncio.new_event_loop()
        memory.steal("taken")

        def finish(task):
            try:
                loop.run_until_complete(task)
            except (quorumlock.Error, KeyboardInterrupt) as error:
                print(type(error).__name__)
"""


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_loop_misses_no_loss_or_timeout(program, mechanism):
    code = f"""
        async def lose():
            async with memory.lock(key):
                loop.call_later(0.05, memory.steal, key)
                await asyncio.Future()

        {MECHANISMS[mechanism]}
        finish(lose())
        finish(memory.lock("taken", wait=0.2).acquire_async())
    """
    program(LOOP + code, before=EXHAUST).finish("LockLost\nLockHeld\n")


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_interrupted_loop_loses_no_wake_up(program, mechanism):
    code = f"""
        dispatch = quorumlock._runtime._wait.Dispatcher.dispatch

        # As a signal handler could, this raises once the wake-up has been taken.
        def interrupt(frame, event, _):
            if event == "call" and frame.f_code is dispatch.__code__:
                raise KeyboardInterrupt

        {MECHANISMS[mechanism]}
        waiter = loop.create_task(memory.lock("taken", wait=0.2).acquire_async())
        sys.setprofile(interrupt)
        finish(waiter)
        finish(waiter)
    """
    program(LOOP + code, before=EXHAUST).finish("KeyboardInterrupt\nLockHeld\n")


def test_socket_is_readable_only_until_the_keys_are_taken():
    """Otherwise the loop would spin."""
    notifier = Notifier(socket=True)

    def is_readable():
        poller = select.poll()
        poller.register(notifier.descriptor(), select.POLLIN)
        return bool(poller.poll(0))

    notifier.notify(7)
    assert is_readable()
    assert notifier.take() == [7]
    assert not is_readable()
    assert notifier.take() == []
