"""Throwaway Redis and PostgreSQL servers, as context managers."""

import contextlib
import glob
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple


def wait_until(condition: Callable[[], object], what: str = "a condition") -> None:
    deadline = time.monotonic() + 60
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.01)


@contextlib.contextmanager
def watcher(group: int, stop: int) -> Iterator[None]:
    """Signals the process group if this process dies within the block, which closes a pipe."""
    script = f"read line; kill -{stop:d} -{group}"
    command = ["/bin/sh", "-c", script, "quorumlock-watcher"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, process_group=0) as shell:
        try:
            yield
        finally:
            shell.kill()


@contextlib.contextmanager
def process(
    command: list[str], ready: str, stop: int = signal.SIGKILL, **options: Any
) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a process group for the length of the block, which starts once it logs `ready`."""
    with (
        tempfile.NamedTemporaryFile() as log,
        subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0, **options
        ) as child,
        contextlib.ExitStack() as stack,
    ):
        output = Path(log.name).read_text
        try:
            stack.enter_context(watcher(child.pid, stop))
            wait_until(lambda: ready in output() or child.poll() is not None, command[0])
            if child.returncode is not None:
                raise ChildProcessError(f"{command[0]} did not start:\n{output()}")
            yield child
        except TimeoutError as error:
            error.add_note(f"{' '.join(command)}:\n{output()[-2000:]}")
            raise
        finally:
            if child.returncode is None:
                os.killpg(child.pid, stop)


class Redis(NamedTuple):
    pid: int
    port: int

    @property
    def url(self) -> str:
        return f"redis://127.0.0.1:{self.port}"

    def declare_new(self) -> None:
        """As `quorumlock masters start` does: no roll call, tokens from 1, no refused job."""
        with socket.create_connection(("127.0.0.1", self.port)) as connection:
            connection.sendall(b'SET quorumlock:member "" NX\r\n')
            if (reply := connection.recv(256)) != b"+OK\r\n":
                raise ChildProcessError(f"{self.url} was not declared new: {reply!r}")


@contextlib.contextmanager
def reserved_port() -> Iterator[int]:
    with socket.socket() as reserved:
        # Bound but not listening: the server can bind it too, and nobody else is given the port.
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


@contextlib.contextmanager
def redis(*options: str, tls: bool = False, sentinel: str | None = None) -> Iterator[Redis]:
    """With `sentinel`, the text of its configuration file, the server is a Sentinel."""
    with reserved_port() as port, tempfile.TemporaryDirectory() as folder:
        listen = ["--port", "0", "--tls-port", str(port)] if tls else ["--port", str(port)]
        role, ready = ["--save", ""], "eady to accept connections"
        if sentinel is not None:
            Path(folder, "sentinel.conf").write_text(sentinel)
            role, ready = ["sentinel.conf", "--sentinel"], "+monitor"
        command = ["redis-server", *role, "--bind", "127.0.0.1", *listen, *options]
        with process(command, ready, cwd=folder) as server:
            yield Redis(server.pid, port)


@contextlib.contextmanager
def master(*options: str) -> Iterator[Redis]:
    """A server that is declared new. It must accept commands without a login."""
    with redis(*options) as server:
        server.declare_new()
        yield server


@contextlib.contextmanager
def masters(count: int, *, declared: bool = True) -> Iterator[list[Redis]]:
    start = master if declared else redis
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(start()) for _ in range(count)]


@contextlib.contextmanager
def postgres() -> Iterator[str]:
    """Yields the URL of a server that listens only on a socket in its own folder."""
    found = glob.glob("/usr/lib/postgresql/*/bin/initdb")
    initdb = max(found, default=None) or shutil.which("initdb")
    if initdb is None:
        raise FileNotFoundError("PostgreSQL's initdb is not installed")
    user = "nobody" if os.geteuid() == 0 else None  # It refuses to run as root.
    with tempfile.TemporaryDirectory() as folder:
        if user:
            shutil.chown(folder, user)
        create = [initdb, "--no-sync", "--locale=C", "-EUTF8", "-Atrust", "-Upostgres", "data"]
        subprocess.run(create, check=True, stdout=subprocess.DEVNULL, user=user, cwd=folder)
        command = [str(Path(initdb).with_name("postgres")), "-FDdata", "-h", "", "-k", folder]
        with process(command, "ready to accept connections", signal.SIGQUIT, user=user, cwd=folder):
            yield f"postgres:///postgres?user=postgres&host={folder}"
