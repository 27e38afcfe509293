"""uWSGI finalizes Python inside C's `exit`, after the thread's local variables are gone.

In a mule, it calls `exit` from a signal handler, on top of whatever was running.
"""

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


# Stands in for a signal at a chosen point. The native module calls `getpid` under some mutexes.
EXIT_IN_GETPID = """
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static __thread int countdown;

void exit_in_call(int number) { countdown = number; }

pid_t getpid(void) {
    if (countdown > 0 && --countdown == 0) exit(0);
    return syscall(SYS_getpid);
}
"""

AS_IN_A_MULE = """
    import atexit, ctypes, prometheus_client, signal
    libc = ctypes.PyDLL(None)

    def acquired():
        labels = dict(outcome="acquired")
        return prometheus_client.REGISTRY.get_sample_value("quorumlock_acquisitions_total", labels)
"""


def test_exit_on_top_of_a_native_call_does_not_hang(program, monkeypatch, tmp_path):
    library = tmp_path / "exit.so"
    build = ["cc", "-shared", "-fPIC", "-xc", "-", "-o", library]
    subprocess.run(build, input=EXIT_IN_GETPID, text=True, check=True)
    monkeypatch.setenv("LD_PRELOAD", str(library))

    scenario = """
    quorumlock.metrics.use_prometheus()
    for number in range(1, 7):
        if os.fork() == 0:
            signal.alarm(20)
            libc["__cxa_atexit"](libc.Py_Finalize, None, None)
            libc.exit_in_call(number)
            redlock.lock(key).acquire()
            os._exit(1)
        print(os.waitstatus_to_exitcode(os.wait()[1]))
    """
    program(AS_IN_A_MULE + scenario).finish("0\n" * 6)


def test_exit_on_top_of_a_wait_still_reports_its_metrics(program):
    scenario = """
    quorumlock._diagnostics._reporter._INTERVAL_MS = 600_000  # Only a flush reports.
    quorumlock._runtime._wait._MAIN_THREAD_MS = 600_000
    atexit.register(lambda: print(acquired()))
    quorumlock.metrics.use_prometheus()
    redlock.lock(f"{key}:earlier").acquire().release()

    finalize = ctypes.CFUNCTYPE(None)(atexit._run_exitfuncs)
    libc["__cxa_atexit"](finalize, None, None)

    # A wait that nothing ends, so that the signal finds it asleep.
    libc.signal(signal.SIGALRM, libc.exit)
    signal.alarm(1)
    quorumlock._runtime._wait.wait(quorumlock._native.sleep(600_000))
    """
    assert program(AS_IN_A_MULE + scenario).communicate()[0] == "1.0\n"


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
