"""Where the manual says to start a leader: in gunicorn, `runserver` and a Deployment."""

import contextlib
import http.client
import signal
import socket
import sys

import pytest

import servers

LEADER = """
import os, pathlib, threading, time, quorumlock
redlock = quorumlock.Redlock({urls!r}, timeout=20)

def lead():
    with redlock.lock({key!r}):
        while True:
            pathlib.Path(f"leads.{{os.getpid()}}").touch()
            time.sleep(0.02)

def start():
    threading.Thread(target=lead, daemon=True).start()

def application(environ, respond):
    respond("200 OK", [])
    return [b"%d" % os.getpid()]
"""


def leaders(folder):
    """The pids that have led so far."""
    return {int(path.name.split(".")[1]) for path in folder.glob("leads.*")}


def serving_pid(port):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as client:
        client.request("GET", "/")
        with client.getresponse() as response:
            return int(response.read())


def listens(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def test_gevent_worker_leads_from_post_worker_init(fleet, key, tmp_path):
    (tmp_path / "web.py").write_text(LEADER.format(urls=fleet.urls, key=key))
    (tmp_path / "gunicorn.conf.py").write_text(
        "from gevent import monkey; monkey.patch_all()\n"
        "def post_worker_init(worker): __import__('web').start()\n"
    )

    with servers.reserved_port() as port:
        options = f"gunicorn --preload -k gevent --no-control-socket -b 127.0.0.1:{port} web"
        with servers.process([sys.executable, "-m", *options.split()], "Booting", cwd=tmp_path):
            servers.wait_until(lambda: leaders(tmp_path), "a leader")
            assert leaders(tmp_path) == {serving_pid(port)}


@pytest.mark.parametrize("reloads", [False, pytest.param(True, marks=pytest.mark.wide)])
def test_runserver_leads_where_it_serves_only_without_its_reloader(fleet, key, tmp_path, reloads):
    # The parent starts its child only once it has the lock, as it nearly always would.
    settings = """
start()
while not list(pathlib.Path().glob("leads.*")):
    time.sleep(0.02)
SECRET_KEY, ALLOWED_HOSTS, WSGI_APPLICATION = "test", ["*"], "web.application"
"""
    (tmp_path / "web.py").write_text(LEADER.format(urls=fleet.urls, key=key) + settings)

    with servers.reserved_port() as port:
        options = f"-u -m django runserver --settings web --skip-checks {port}".split()
        command = [sys.executable, *options, *([] if reloads else ["--noreload"])]
        with servers.process(command, "Starting development server", cwd=tmp_path) as first:
            assert leaders(tmp_path) == {first.pid}
            assert (serving_pid(port) != first.pid) == reloads


def test_wrapped_server_becomes_ready_only_once_the_old_one_has_stopped(
    command, fleet, key, tmp_path
):
    """A rolling update would wait for the new pod first. `Recreate` stops the old one first."""

    def pod(port):
        run = [str(command), "run", key, "--masters", ",".join(fleet.urls), "--"]
        server = [sys.executable, "-m", "http.server", "--bind", "127.0.0.1", str(port)]
        return servers.process([*run, *server], ready="", stop=signal.SIGTERM, cwd=tmp_path)

    with servers.reserved_port() as old_port, servers.reserved_port() as new_port:
        with pod(old_port) as old:
            servers.wait_until(lambda: listens(old_port), "the old server")
            with pod(new_port):
                fleet.wait_for_waiter(key)
                assert not listens(new_port)

            old.terminate()
            old.wait()

        with pod(new_port):
            servers.wait_until(lambda: listens(new_port), "the new server")
