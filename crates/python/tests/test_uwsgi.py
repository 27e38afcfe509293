"""uWSGI finalizes Python inside C's `exit`, after the thread's local variables are gone."""

import shutil
import signal
import socket
import subprocess
import textwrap
from pathlib import Path
from subprocess import PIPE, STDOUT

import pytest

import quorumlock
import servers

EXIT_HANDLERS = """
    import atexit

    def lock_at_exit():
        with redlock.lock(f"{key}:exit", wait=30), redlock.lock(f"{key}:job", once_per="day"):
            print("locked at exit", flush=True)

    held = redlock.lock(key, ttl=60).acquire()
    atexit.register(lock_at_exit)
    atexit.register(held.release)
"""


def test_exit_handlers_work_inside_exit_of_c(program, fleet, urls, key):
    exit_from_c = """
    import ctypes
    libc = ctypes.CDLL(None)
    finalize = ctypes.CFUNCTYPE(None)(atexit._run_exitfuncs)
    libc["__cxa_atexit"](finalize, None, None)
    libc.exit(0)
    """
    program(EXIT_HANDLERS + exit_from_c, urls).finish("locked at exit\n")
    assert fleet.count(key) == 0


@pytest.mark.wide
def test_exit_handlers_work_in_a_recycled_worker(fleet, key, tmp_path):
    if not (uwsgi := shutil.which("uwsgi_python3")):
        pytest.skip("needs uWSGI's Python plugin")

    (tmp_path / "web.py").write_text(
        "import quorumlock\n"
        f"redlock, key = quorumlock.Redlock({fleet.urls!r}, timeout=20), {key!r}\n"
        f"{textwrap.dedent(EXIT_HANDLERS)}\n"
        "application = lambda environ, respond: respond('200 OK', []) and []\n"
    )
    package = Path(quorumlock.__file__).parents[1]
    options = "--enable-threads --max-requests 1 --min-worker-lifetime 0 --wsgi-file web.py"
    command = [uwsgi, *options.split(), "--http-socket", "web.sock", "--pythonpath", package]

    with (
        subprocess.Popen(
            command, cwd=tmp_path, stdout=PIPE, stderr=STDOUT, text=True, process_group=0
        ) as server,
        servers.watcher(server.pid, signal.SIGKILL),
    ):
        try:
            assert any("ready in" in line for line in server.stdout)
            with socket.socket(socket.AF_UNIX) as client:
                client.connect(str(tmp_path / "web.sock"))
                client.sendall(b"GET / HTTP/1.0\r\n\r\n")
                assert client.recv(100).startswith(b"HTTP/1.0 200")
            log = server.stdout.read()
        finally:
            server.kill()

    assert "locked at exit" in log and "anic" not in log, log
    assert fleet.count(key) == 0
