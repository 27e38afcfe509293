"""A real Celery worker under `quorumlock run --signal-child`."""

import os
import signal
import sys
from pathlib import Path

import pytest
from celery import Celery

import servers
from quorumlock import _native

COMMAND = Path(_native.__file__).resolve().with_name("quorumlock")

APP = """
import os, pathlib, time
from celery import Celery

app = Celery(broker=os.environ["BROKER"])

@app.task(name="work")
def work():
    pathlib.Path("started").write_text(str(os.getpid()))
    while not os.path.exists("go"):
        time.sleep(0.01)
    pathlib.Path("finished").touch()
"""


@pytest.fixture
def worker(fleet, key, tmp_path):
    """The `run` process of a worker that is in the middle of a task."""
    (tmp_path / "app.py").write_text(APP)
    run = [COMMAND, "run", key, "--ttl=6s", "--signal-child", "--masters", ",".join(fleet.urls)]
    # Celery cannot restart itself if it was started with `python -m`.
    celery = [Path(sys.executable).with_name("celery"), "-A", "app", "worker", "--concurrency=1"]
    quick = ["--loglevel=info", "--without-mingle", "--without-gossip", "--without-heartbeat"]
    command = [str(word) for word in [*run, "--", *celery, *quick]]
    with servers.redis() as broker, Celery(broker=broker.url, set_as_current=False) as app:
        app.send_task("work")
        env = {**os.environ, "BROKER": broker.url}
        with servers.process(command, "received", cwd=tmp_path, env=env) as process:
            (tmp_path / "log").symlink_to(os.readlink(f"/proc/{process.pid}/fd/2"))
            started = tmp_path / "started"
            servers.wait_until(lambda: started.exists() and started.read_text())
            yield process


@pytest.mark.parametrize(
    ("number", "message"),
    [
        pytest.param(signal.SIGTERM, "Warm shutdown", marks=pytest.mark.wide),
        (signal.SIGHUP, "Restarting"),
    ],
)
def test_a_running_task_survives_a_stop_or_a_reload(worker, tmp_path, number, message):
    log = (tmp_path / "log").read_text
    worker.send_signal(number)
    servers.wait_until(lambda: message in log(), message)
    (tmp_path / "go").touch()
    if number == signal.SIGHUP:
        servers.wait_until(lambda: log().count(" ready.") == 2, "the restart")
        worker.terminate()
    assert worker.wait() == 0, log()
    assert (tmp_path / "finished").exists(), log()


def test_a_lost_lock_ends_the_worker_and_its_task(worker, fleet, key, tmp_path):
    task = int((tmp_path / "started").read_text())
    fleet.steal(key)
    assert worker.wait() == 76
    with pytest.raises(ProcessLookupError):
        os.kill(task, 0)
