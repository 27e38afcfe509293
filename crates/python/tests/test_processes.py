"""Signals, forks, interpreter exit and application servers."""

import http.client
import multiprocessing
import pickle
import signal
import socket
import sys
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor

import cloudpickle
import pytest

import quorumlock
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


def test_child_of_a_fork_without_handlers_gets_no_connection_of_its_parent(program):
    """The child only looks, since it may have inherited one of malloc's locks."""
    program("""
        import ctypes
        redlock.lock(key).acquire().release()
        sys.setswitchinterval(60)  # No thread of the parent may be asking for the GIL.
        time.sleep(0.05)
        if ctypes.PyDLL(None)._Fork() == 0:
            os._exit(redlock.stats().acquired)
        print(os.wait()[1], redlock.stats().acquired)
    """).finish("0 1\n")


def test_child_closes_no_wake_up_socket_of_its_parent(program):
    """A process that daemonizes closes all descriptors itself, and may reuse their numbers."""
    program("""
        notifier = quorumlock._native.Notifier(socket=True)
        descriptor = notifier.descriptor()
        if os.fork() == 0:
            os.dup2(sys.stdout.fileno(), descriptor)
            del notifier
            os.write(descriptor, b"open")
            os._exit(0)
        os.wait()
    """).finish("open")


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
    code = """
        import gc
        blocks = [redlock.lock(key).__enter__()]
        def destroy():
            blocks[0]._watch.stop()  # Finalization may drop this reference to the lock, too.
            blocks.clear()
            gc.collect()
            # A release would reach the masters before these round trips.
            with redlock.lock(f"{key}:later"):
                print("destroyed")
    """
    program(code, before="import atexit; atexit.register(lambda: destroy())").finish("destroyed\n")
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
    with servers.master() as master:
        code = f"""
            import logging
            logging.disable()
            with redlock.lock(key, ttl=5):
                os.kill({master.pid}, {signal.SIGSTOP})
        """
        program(code, [master.url]).finish()


@pytest.mark.parametrize("hangs", [False, True])
def test_exit_gives_a_running_loss_callback_a_limited_time(program, hangs):
    program(f"""
        import logging, quorumlock.testing
        logging.disable()
        if not {hangs}:
            quorumlock._backend._connection._EXIT_SECONDS = 600

        def on_loss(_):
            called.set()
            time.sleep(600 if {hangs} else 0.3)
            print("finished")

        memory, called = quorumlock.testing.InMemory(), threading.Event()
        held = memory.lock(key, on_loss=on_loss).acquire()
        memory.steal(key)
        called.wait()
    """).finish("" if hangs else "finished\n")


def test_later_exit_handler_can_lock(program):
    code = """
        @redlock.lock(key)
        def report():
            print("locked")
        report()
    """
    program(code, before="import atexit; atexit.register(lambda: report())").finish("locked\n" * 2)


def test_exit_while_daemon_threads_are_in_the_native_module(program):
    code = """
        import contextlib, logging
        from quorumlock.testing import InMemory
        logging.disable()
        memory = InMemory()
        held = memory.lock(key).acquire()
        memory.steal(key)
        def repeat(call):
            while True:
                with contextlib.suppress(quorumlock.Error):
                    call()
        for call in [held.check] * 4 + [held.release, memory.lock(key, wait=0).acquire]:
            threading.Thread(target=repeat, args=[call], daemon=True).start()
        while held.is_held:
            time.sleep(0.01)
        time.sleep(0.05)
    """
    for _ in range(4):
        program(code).finish()


def test_blocked_signal_reaches_sigwait(program, urls):
    code = """
        import signal
        with redlock.lock(key):
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
            os.kill(os.getpid(), signal.SIGTERM)
            time.sleep(0.1)  # Time for another thread to take it.
            print(signal.sigwait([signal.SIGTERM]).name)
    """
    program(code, urls).finish("SIGTERM\n")


def test_default_sigpipe_and_a_master_that_keeps_disconnecting(program):
    with servers.master() as master:
        code = f"""
            import logging, redis, signal
            logging.disable()
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
            async def churn(name):
                while True:
                    try:
                        async with redlock.lock(name * 20_000, ttl=1, wait=0):
                            pass
                    except quorumlock.Error:
                        await asyncio.sleep(0)
            async def main():
                tasks = [asyncio.create_task(churn(str(number))) for number in range(20)]
                admin, kills = redis.Redis("127.0.0.1", port={master.port}), 0
                while kills < 5:
                    await asyncio.sleep(0.01)
                    kills += admin.client_kill_filter(user="default", skipme=True)
            asyncio.run(main())
            for thread in set(os.listdir("/proc/self/task")) - {{str(os.getpid())}}:
                status = open(f"/proc/self/task/{{thread}}/status").read()
                assert int(status.split("SigBlk:")[1].split()[0], 16) >> signal.SIGPIPE - 1 & 1
        """
        program(code, [master.url]).finish()


def fence_of(lock):
    with lock as held:
        return held.fence


def test_client_and_lock_in_a_process_pool(redlock, key):
    lock = redlock.lock(key, fenced=True)
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        with lock as held:
            assert pool.submit(redlock.stats).result().acquired == 0
            refused = pool.submit(redlock.lock(key, wait=0).acquire).exception()
            assert isinstance(refused, quorumlock.LockHeld)
        assert pool.submit(fence_of, lock).result() > held.fence


def test_pool_logs_in_for_each_pickled_client_but_once_for_an_imported_one(program, tmp_path):
    with servers.master() as master:
        (tmp_path / "jobs.py").write_text(f"""
import quorumlock
redlock = quorumlock.Redlock({master.url!r}, timeout=20, restarts="off")

def work(client=None):
    with (client or redlock).lock("k"):
        pass
""")
        program(f"""
            import concurrent.futures, multiprocessing, redis
            sys.path.append({str(tmp_path)!r})
            import jobs
            admin = redis.Redis.from_url({master.url!r})
            logins = lambda: admin.info("stats")["total_connections_received"]

            spawn = multiprocessing.get_context("spawn")
            with concurrent.futures.ProcessPoolExecutor(1, spawn) as pool:
                def logins_for(client):
                    before = logins()
                    list(pool.map(jobs.work, [client] * 20))
                    return logins() - before

                imported, pickled = logins_for(None), logins_for(jobs.redlock)
            assert imported <= 2 and pickled >= 20, (imported, pickled)
        """).finish()


def test_in_memory_client_cannot_be_pickled(memory):
    for value in (memory, memory.lock("k")):
        with pytest.raises(TypeError, match="InMemory"):
            pickle.dumps(value)


def test_decorated_functions_through_cloudpickle(program, redlock, key):
    def resources(name):
        return quorumlock.current().resources[0]

    async def resources_async(name):
        return resources(name)

    decorators = [redlock.lock(key), redlock.locked("{name}"), redlock.locked(lambda name: name)]
    functions = [each(f) for each in decorators for f in (resources, resources_async)]
    program(f"""
        import pickle
        functions = pickle.loads({cloudpickle.dumps(functions)!r})
        print(len(os.listdir("/proc/self/task")))
        for function, function_async in zip(functions[::2], functions[1::2]):
            assert function(key) == asyncio.run(function_async(key)) == key
    """).finish("1\n")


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
