"""The installed Windows wheel and a Rust program, under Wine, beside a client on Linux."""

import glob
import os
import shutil
import signal
import subprocess
import tempfile
import textwrap
from pathlib import Path

import pytest
import redis

import servers


def on_drive(path):
    return f"Z:{path}".replace("/", "\\")


@pytest.fixture(scope="session")
def wine(built):
    """The arguments of `env` that run a Windows program."""
    settings = [
        f"WINEPREFIX={built}/wine",
        "WINEDEBUG=-all",
        "WINEDLLOVERRIDES=mscoree,mshtml,winedbg.exe,winemenubuilder.exe=",
        f"WINEPATH={on_drive(built / 'python')};{on_drive(built / 'python/Library/bin')}",
        f"PYTHONPATH={on_drive(built / 'packages')}",
    ]
    (built / "wine").mkdir(exist_ok=True)
    # Wine's services would otherwise inherit a test's output, and keep it open.
    subprocess.run(["env", *settings, "wineserver", "--persistent=120"], check=True)
    try:
        subprocess.run(["env", *settings, "wine", "wineboot"], check=True)
        yield [*settings, "wine"]
    finally:
        for option in ("--kill", "--wait"):  # Only the server of this prefix.
            subprocess.run(["env", *settings, "wineserver", option])


@pytest.fixture
def python(wine, built, start):
    return lambda *arguments: start(*wine, built / "python/python.exe", "-uWerror", *arguments)


@pytest.fixture
def program(python, key):
    """Starts Python code that has `redlock` and `key`."""

    def program(code, before=""):
        head = f"{before}\nimport asyncio, os, sys, time, quorumlock\n"
        head += f"redlock, key = quorumlock.Redlock(), {key!r}\n"
        return python("-c", head + textwrap.dedent(code))

    return program


def test_rust_excludes_extends_and_notices_a_loss(wine, built, start, masters, key, rival):
    command = [*wine, built / "holder.exe", masters, key]
    linux = rival.hold()
    start(*command).finish("busy\n")
    linux.proceed()
    linux.finish()
    windows = start(*command)
    windows.expect("held")
    assert rival.is_refused(seconds=8)  # Longer than the TTL.
    rival.force_release()
    windows.finish("lost\n")


def test_waits_for_a_linux_holder_and_excludes_it(program, rival):
    linux = rival.hold()
    child = program("""
        try:
            redlock.lock(key, wait=2).acquire()
        except quorumlock.LockHeld:
            print("busy")
        with redlock.lock(key):
            input("held\\n")
    """)
    child.expect("busy")
    linux.proceed()
    child.expect("held")
    assert rival.is_refused()
    child.proceed()
    child.finish()


def test_stays_held_while_the_gil_is_blocked(program, rival):
    child = program("""
        import ctypes
        with redlock.lock(key, ttl=4):
            print("held")
            ctypes.PyDLL("ucrtbase").getchar()  # PyDLL keeps the GIL.
    """)
    child.expect("held")
    assert rival.is_refused(seconds=8)
    child.proceed()
    child.finish()


def test_a_loss_cancels_the_task_and_calls_back(program, rival):
    child = program("""
        import queue
        losses = queue.Queue()
        async def main():
            async with redlock.lock(key, ttl=4, on_loss=losses.put):
                print("held")
                await asyncio.sleep(600)
        try:
            asyncio.run(main())
        except quorumlock.LockLost:
            print(type(losses.get()).__name__)
    """)
    child.expect("held")
    rival.force_release()
    child.finish("LockLost\n")


def test_threads_and_a_thousand_tasks_on_both_loops_take_turns(program):
    program("""
        from concurrent.futures import ThreadPoolExecutor
        events = []
        def thread():
            for _ in range(20):
                with redlock.lock(key, fenced=True) as held:
                    events.append(held.fence)
                    time.sleep(0.001)
                    events.append(held.fence)
        async def task():
            async with redlock.lock(key, fenced=True) as held:
                events.append(held.fence)
                await asyncio.sleep(0)
                events.append(held.fence)
        async def tasks():
            await asyncio.gather(*(task() for _ in range(500)))
        with ThreadPoolExecutor() as pool:
            for loop in (None, asyncio.SelectorEventLoop):
                pool.submit(asyncio.run, tasks(), loop_factory=loop)
                pool.submit(thread)
        print(len(set(events)), events == sorted(events))
    """).finish("1040 True\n")


def test_the_default_loop_is_woken_without_timers(program):
    program("""
        async def main():
            loop = asyncio.get_running_loop()
            loop.call_at = None
            async with redlock.lock(key):
                print(type(loop).__name__)
        asyncio.run(main())
    """).finish("ProactorEventLoop\n")


def test_a_loop_that_is_closed_during_a_wait_is_collected(program, rival):
    rival.hold()
    program("""
        import gc, weakref
        loop = asyncio.new_event_loop()
        loop.create_task(redlock.lock(key).acquire_async())
        loop.run_until_complete(asyncio.sleep(0))
        loop.close()
        loop = weakref.ref(loop)
        while loop():
            gc.collect()
            time.sleep(0.1)
    """).finish()


def test_a_thousand_tasks_fail_when_the_server_is_down(program):
    with servers.reserved_port() as port:
        program(f"""
            down = quorumlock.Redlock("redis://127.0.0.1:{port}")
            async def main():
                waits = (down.lock(key, wait=3).acquire_async() for _ in range(1000))
                return await asyncio.gather(*waits, return_exceptions=True)
            print(*{{type(error).__name__ for error in asyncio.run(main())}})
        """).finish("NoQuorum\n")


@pytest.mark.parametrize("wait", ["lock.acquire()", "asyncio.run(lock.acquire_async())"])
def test_ctrl_c_ends_a_wait(program, rival, masters, key, wait):
    rival.hold()
    child = program(f"""
        lock = redlock.lock(key)
        try:
            {wait}
        except KeyboardInterrupt:
            print("interrupted")
    """)
    clients = [redis.Redis.from_url(url) for url in masters.split(",")]
    servers.wait_until(lambda: any(client.pubsub_channels(f"*{key}*") for client in clients))
    child.send_signal(signal.SIGINT)  # Wine turns it into a console's CTRL_C_EVENT.
    child.finish("interrupted\n")


def test_greenlets_take_turns(program):
    code = """
        import gevent
        def work():
            with redlock.lock(key):
                print("in")
                time.sleep(0.01)
                print("out")
        gevent.joinall([gevent.spawn(work) for _ in range(5)])
    """
    # gevent asks `platform`, whose WMI query crashes Wine 8.
    patch = "import sys; sys.modules['_wmi'] = None; import gevent.monkey as m; m.patch_all()"
    program(code, before=patch).finish("in\nout\n" * 5)


@pytest.mark.parametrize("timeout", [30, None])
def test_compat_excludes_redis_py(program, timeout):
    with servers.redis() as server:
        program(f"""
            import redis.asyncio
            from quorumlock import compat
            client = redis.Redis.from_url({server.url!r})
            with compat.Lock(client, key, timeout={timeout}):
                print(client.lock(key).acquire(blocking=False))
            async def main():
                async with redis.asyncio.Redis.from_url({server.url!r}) as other:
                    async with compat.AsyncLock(other, key, timeout={timeout}):
                        print(client.lock(key).acquire(blocking=False))
            asyncio.run(main())
            print(client.lock(key).acquire(blocking_timeout=10))
        """).finish("False\nFalse\nTrue\n")


def test_the_clock_ignores_freezegun_even_at_import(program):
    code = """
        from quorumlock._runtime._clock import monotonic
        before = monotonic()
        time.sleep(0.1)
        during = monotonic()
        frozen.stop()
        assert before < during <= monotonic() < before + 100
    """
    freeze = "import freezegun; frozen = freezegun.freeze_time('2030-01-01'); frozen.start()"
    program(code, before=freeze).finish()


def test_the_smoke_test_passes_in_memory(python):
    python(on_drive(Path(__file__).with_name("smoke.py"))).finish("passed\n")


def test_the_module_names_wsl_for_the_command(program):
    program("""
        import runpy
        sys.stderr = sys.stdout
        runpy.run_module("quorumlock", run_name="__main__")
    """).finish("quorumlock: the command does not run on Windows; use WSL\n", 126)


@pytest.fixture(scope="session")
def tls_postgres():
    """The URL of a server that demands TLS and the password `secret`, and its certificate."""
    with tempfile.TemporaryDirectory() as folder, servers.reserved_port() as port:
        user = "nobody" if os.geteuid() == 0 else None
        if user:
            shutil.chown(folder, user)
        initdb = shutil.which("initdb") or max(glob.glob("/usr/lib/postgresql/*/bin/initdb"))
        create = f"""
            echo secret >password
            {initdb} --no-sync --locale=C -EUTF8 -Ascram-sha-256 -Upostgres --pwfile=password data
            openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=postgres -out data/server.crt \\
                -keyout data/server.key -addext subjectAltName=IP:127.0.0.1
        """
        subprocess.run(["sh", "-ec", create], check=True, user=user, cwd=folder)
        server = str(Path(initdb).with_name("postgres"))
        command = [server, "-FlDdata", "-h127.0.0.1", f"-p{port}", "-k", folder]
        with servers.process(command, "ready to accept", signal.SIGQUIT, user=user, cwd=folder):
            url = f"postgres://postgres@127.0.0.1:{port}/postgres?sslmode=verify-full"
            yield url, Path(folder, "data/server.crt")


@pytest.mark.parametrize(
    ("passwords", "roots"),
    [
        ("data/postgresql/pgpass.conf", "data/postgresql/root.crt"),
        ("home/.pgpass", "home/.postgresql/root.crt"),
    ],
)
def test_postgres_finds_the_files_of_libpq(
    program, rival, tls_postgres, tmp_path, passwords, roots
):
    url, certificate = tls_postgres
    (tmp_path / roots).parent.mkdir(parents=True)
    shutil.copy(certificate, tmp_path / roots)
    (tmp_path / passwords).write_bytes(b"*:*:*:postgres:secret\r\n")
    child = program(f"""
        os.environ["APPDATA"] = {on_drive(tmp_path / "data")!r}
        os.environ["HOME"] = {on_drive(tmp_path / "home")!r}
        with quorumlock.Redlock({url!r}).lock(key, wait=10):
            input("held\\n")
    """)
    child.expect("held")
    assert rival.is_refused("--masters", f"{url}&password=secret&sslrootcert={certificate}")
    child.proceed()
    child.finish()


def test_postgres_names_the_password_file_of_windows(program, tls_postgres):
    url = tls_postgres[0].replace("verify-full", "disable")
    child = program(f"""
        try:
            quorumlock.Redlock({url!r}).lock(key, wait=0).acquire()
        except quorumlock.Error as error:
            print("named" if "pgpass.conf" in str(error) else error, flush=True)
    """)
    child.expect("named")
    child.finish()
