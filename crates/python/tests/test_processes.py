"""Signals, forks, interpreter exit and application servers."""

import http.client
import signal
import socket
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

import servers


@pytest.mark.parametrize("call", ["lock.acquire()", "asyncio.run(lock.acquire_async())"])
def test_ctrl_c_ends_an_unlimited_wait(program, fleet, key, call):
    fleet.steal(key)
    child = program(f"""
        import signal
        signal.signal(signal.SIGINT, signal.default_int_handler)
        lock = redlock.lock(key)
        try:
            {call}
        except KeyboardInterrupt:
            with redlock.lock(key + "2"):
                print("interrupted")
    """)
    fleet.wait_for_waiter(key)
    child.send_signal(signal.SIGINT)
    child.finish("interrupted\n")


@pytest.mark.parametrize("fork", ["os.fork", "ctypes.PyDLL(None).fork"])
def test_children_use_the_client_and_leave_the_parents_lock(program, urls, fork):
    code = f"""
        import ctypes
        with redlock.lock(key) as held:
            for _ in range(3):
                if {fork}() == 0:
                    assert not held.is_held
                    with redlock.lock(key + "child"):
                        try:
                            asyncio.run(redlock.lock(key, wait=0.3).acquire_async())
                        except quorumlock.Unavailable:
                            sys.exit()
            print([os.wait()[1] for _ in range(3)], held.is_held)
    """
    program(code, urls).finish("[0, 0, 0] True\n")


def test_fork_while_other_threads_lock(program):
    program("""
        def churn():
            while True:
                with redlock.lock(key):
                    started.set()
        started = threading.Event()
        for _ in range(3):
            threading.Thread(target=churn, daemon=True).start()
        started.wait()
        for _ in range(20):
            if os.fork() == 0:
                with redlock.lock(key + "child"):
                    sys.exit()
            assert os.wait()[1] == 0
    """).finish()


def test_unused_client_starts_no_thread(program):
    program("print(len(os.listdir('/proc/self/task')))").finish("1\n")


def test_exit_keeps_locks_whose_work_may_still_run(program, fleet, key):
    program("""
        def work():
            with redlock.lock(key):
                working.set()
                time.sleep(600)
        working = threading.Event()
        threading.Thread(target=work, daemon=True).start()
        working.wait()
    """).finish()
    assert fleet.count(key) >= 2


def test_destructors_at_exit_release_nothing(program, fleet, key):
    program("held = redlock.lock(key).__enter__()").finish()
    assert fleet.count(key) >= 2


def test_exit_ends_a_waiting_daemon_thread_quietly(program, fleet, key):
    fleet.steal(key)
    code = """
        waiter = threading.Thread(target=redlock.lock(key).acquire, daemon=True)
        waiter.start()
        sys.stdin.read()
    """
    child = program(code, before="import atexit; atexit.register(lambda: waiter.join())")
    fleet.wait_for_waiter(key)
    child.stdin.close()
    child.finish()


def test_exit_does_not_wait_for_hung_masters(program):
    with servers.redis() as master:
        code = f"""
            import logging
            logging.disable()
            with redlock.lock(key, ttl=5):
                os.kill({master.pid}, {signal.SIGSTOP})
        """
        program(code, [master.url]).finish()


def test_later_exit_handler_can_lock(program):
    code = """
        @redlock.lock(key)
        def report():
            print("locked")
        report()
    """
    program(code, before="import atexit; atexit.register(lambda: report())").finish("locked\n" * 2)


def test_waiting_yields_to_other_greenlets(program):
    code = """
        def work():
            with redlock.lock(key):
                print("in")
                time.sleep(0.01)
                print("out")
        gevent.joinall([gevent.spawn(work) for _ in range(5)])
    """
    program(code, before="import gevent.monkey; gevent.monkey.patch_all()").finish("in\nout\n" * 5)


def test_gunicorn_with_preload(fleet, key, tmp_path):
    (tmp_path / "web.py").write_text(f"""
import quorumlock
redlock = quorumlock.Redlock({fleet.urls!r})
with redlock.lock("migrations"):
    pass

@redlock.lock({key!r}, fenced=True)
def application(environ, respond):
    respond("200 OK", [])
    return [b"%d" % quorumlock.current().fence]
""")

    def get(_):
        connection = http.client.HTTPConnection(*listener.getsockname())
        connection.request("GET", "/")
        with connection.getresponse() as response:
            return int(response.read())

    with socket.create_server(("127.0.0.1", 0)) as listener:
        options = f"--preload --no-control-socket -w 3 -b fd://{listener.fileno()} web"
        command = [sys.executable, "-m", "gunicorn", *options.split()]
        with servers.process(command, "Booting", cwd=tmp_path, pass_fds=[listener.fileno()]):
            with ThreadPoolExecutor(3) as pool:
                assert len(set(pool.map(get, range(30)))) == 30
