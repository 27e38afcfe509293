"""gevent and eventlet, and waiting without descriptors."""

import pytest

GEVENT = "import gevent.monkey; gevent.monkey.patch_all(); from gevent.pool import Pool"
EVENTLET = """
import warnings; warnings.simplefilter("ignore")
import eventlet; eventlet.monkey_patch(); Pool = eventlet.GreenPool
"""
THREADS = """
import concurrent.futures
class Pool(concurrent.futures.ThreadPoolExecutor):
    imap = concurrent.futures.ThreadPoolExecutor.map
"""
EXHAUST = """
import resource
def exhaust():
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
"""


@pytest.mark.parametrize("library", [GEVENT, EVENTLET], ids=["gevent", "eventlet"])
def test_waiting_yields_to_other_greenlets(program, library):
    code = """
        def work(_):
            with redlock.lock(key):
                print("in")
                time.sleep(0.01)
                print("out")
        list(Pool(5).imap(work, range(5)))
    """
    program(code, before=library).finish("in\nout\n" * 5)


@pytest.mark.parametrize(
    ("library", "count"), [(GEVENT, 1000), (THREADS, 100)], ids=["gevent", "threads"]
)
def test_descriptors_do_not_grow_with_waiters(program, library, count):
    code = f"""
        import logging
        logging.disable()
        waiting, pool = [], Pool({count})
        def work(number):
            waiting.append(number)
            with redlock.lock(key):
                return 1
        with redlock.lock(key):
            before = len(os.listdir("/dev/fd"))
            results = pool.imap(work, range({count}))
            while len(waiting) < {count}:
                time.sleep(0.01)
            assert len(os.listdir("/dev/fd")) < before + 10
        print(sum(results))
    """
    program(code, before=library).finish(f"{count}\n")


@pytest.mark.parametrize(
    "release",
    [
        "exhaust(); held.release()",
        "import gevent.event, gevent.socket; gevent.sleep(0); exhaust(); held.release()",
        "loop = asyncio.new_event_loop(); exhaust(); loop.run_until_complete(held.release_async())",
    ],
    ids=["thread", "gevent", "asyncio"],
)
def test_release_needs_no_descriptor(program, fleet, key, release):
    program(f"held = redlock.lock(key).acquire(); {release}", before=EXHAUST).finish()
    fleet.wait_for_no_key(key)


def test_gevent_thread_pool_after_the_main_thread(program):
    code = """
        def work(_):
            with redlock.lock(key) as held:
                time.sleep(0.001)
                return held.is_held
        for _ in range(2):
            print(work(0), all(gevent.get_hub().threadpool.map(work, range(10))))
    """
    program(code, before=GEVENT).finish("True True\n" * 2)


def test_lock_before_patch_all(program):
    program("""
        held = redlock.lock(key).acquire()
        import gevent.monkey
        gevent.monkey.patch_all(ssl=False)
        gevent.spawn_later(0.05, held.release)
        with redlock.lock(key, wait=20):
            print("acquired")
    """).finish("acquired\n")


def test_gevent_timeout_ends_a_wait_and_leaves_the_hub_idle(program, fleet, key):
    fleet.steal(key)
    code = """
        with gevent.Timeout(0.2, False):
            redlock.lock(key).acquire()
        print(gevent.wait(timeout=20), redlock.stats().acquired)
    """
    program(code, before=GEVENT).finish("True 0\n")


@pytest.mark.parametrize("library", [GEVENT, EVENTLET], ids=["gevent", "eventlet"])
def test_loss_is_reported_under_greenlets(program, library):
    code = """
        import logging, quorumlock.testing
        logging.disable()
        memory, losses = quorumlock.testing.InMemory(), []
        held = memory.lock(key, on_loss=losses.append).acquire()
        memory.steal(key)
        while not losses:
            time.sleep(0.01)
    """
    program(code, before=library).finish()


def test_forked_gevent_worker(program):
    code = """
        with redlock.lock(key):
            if os.fork() == 0:
                with redlock.lock(key + "child"):
                    os._exit(0)
            print(os.waitpid(-1, 0)[1])
    """
    program(code, before=GEVENT).finish("0\n")


def test_wait_outlasts_the_greenlet_that_wakes_it(program, redlock, key):
    code = """
        waiter = gevent.spawn(redlock.lock(key)(print), "acquired")
        gevent.sleep(0.01)

        # An exception from a signal handler could end it in the same way.
        gevent.kill(quorumlock._runtime._wait._hubs[gevent.get_hub()]._reader)
        gevent.sleep(0.01)
        print("killed")
        waiter.get()
    """
    with redlock.lock(key):
        child = program(code, before=GEVENT)
        child.expect("killed")
    child.finish("acquired\n")
