"""A Celery worker or its child is killed, and its tasks come back while its locks remain."""

import contextlib
import os
import re
import signal
import sys

import pytest
from celery import Celery

import demo
import servers
from test_recipes import snippet

RECIPE = snippet("def send_invoice")
# As the manual advises for a backlog. Its retries are hastened, and counted.
BACKLOG_RECIPE = (
    RECIPE.replace("retry_backoff=", "max_retries=None, retry_backoff_max=1, retry_backoff=")
    .replace("wait=60", "wait=0")
    .replace("send_invoice", "backlogged")
)

# The first worker hangs in each task. An invoice is named after the task that sends it.
APP = """
import os, pathlib, signal, threading
import celery, celery.exceptions, celery.signals, quorumlock

app = celery.Celery(broker={broker!r})
app.conf.worker_lost_wait = 0.1
redlock = quorumlock.Redlock({masters!r}, prefix={prefix!r}, timeout=20)

def is_sent(invoice):
    return os.path.exists(invoice + ".sent")

def send(invoice):
    if not os.path.exists("killed"):
        pathlib.Path(f"{{invoice}}.begun.{{os.getpid()}}").touch()
        threading.Event().wait()
    pathlib.Path(invoice + ".sent").touch()

{recipe}

@app.task(acks_late=True)
def skipping(invoice):
    try:
        with redlock.lock(invoice, ttl=60, wait=0):
            send(invoice)
    except quorumlock.LockHeld:
        pass

@app.task(acks_late=True, autoretry_for=[quorumlock.Unavailable], retry_backoff=True)
@redlock.locked("{{invoice}}", ttl=60, wait=0)
def retrying(invoice):
    send(invoice)

@app.task(acks_late=True, autoretry_for=[quorumlock.Unavailable], retry_backoff=True)
@redlock.locked("{{invoice}}", ttl=1, wait=60)
def not_rejecting(invoice):
    send(invoice)

{backlog_recipe}

@app.task
def unrelated(invoice):
    pass

@app.task(acks_late=True, reject_on_worker_lost=True, max_retries=0)
def fatal(invoice):
    pathlib.Path(f"{{invoice}}.begun.{{os.getpid()}}").touch()
    os.kill(os.getpid(), signal.SIGKILL)

@celery.signals.task_failure.connect
def record_lost_child(args, exception, **_):
    if isinstance(exception, celery.exceptions.WorkerLostError):
        pathlib.Path(f"{{args[0]}}.ended.LOST").touch()

@celery.signals.task_postrun.connect
def record_outcome(args, state, **_):
    if state != "RETRY":
        pathlib.Path(f"{{args[0]}}.ended.{{state}}").touch()

@celery.signals.task_success.connect
def record_success(sender, **_):
    pathlib.Path(f"{{sender.request.id}}.succeeded").touch()

@celery.signals.task_retry.connect
def record_retry(request, **_):
    pathlib.Path(f"{{request.id}}.retry.{{request.retries}}").touch()
"""


def worker(folder):
    options = "-A app worker -c 3 -l info --without-mingle --without-gossip --without-heartbeat"
    command = [sys.executable, "-m", "celery", *options.split()]
    variables = os.environ | {"TMPDIR": str(folder)}  # A killed worker leaves files there.
    return servers.process(command, " ready.", cwd=folder, env=variables)


def test_recipe_waits_for_longer_than_its_ttl():
    """It sets none, so that a lower maximum TTL only shortens the default of 30 s."""
    assert "ttl" not in RECIPE and int(re.search(r"wait=(\d+)", RECIPE)[1]) > 30


def test_recipes_outlast_a_quarantine():
    """A wait of up to 15 s would end after one. Celery's backoff has jitter, so it may be zero."""
    wait = int(re.search(r"wait=(\d+)", RECIPE)[1])
    assert wait > 15 and "max_retries" not in RECIPE
    assert wait * (1 + Celery(set_as_current=False).Task.max_retries) > 65


@contextlib.contextmanager
def queued(tasks, fleet, prefix, folder):
    """Writes the worker's module, and yields a client whose broker has these tasks."""
    with servers.redis() as broker, Celery(broker=broker.url, set_as_current=False) as app:
        recipes = dict(recipe=RECIPE, backlog_recipe=BACKLOG_RECIPE)
        code = APP.format(broker=broker.url, masters=fleet.urls, prefix=prefix, **recipes)
        (folder / "app.py").write_text(code)
        for task in tasks:
            app.send_task(f"app.{task}", [task])
        yield app


def wait_for_files(folder, pattern, count):
    """Returns their names."""
    servers.wait_until(lambda: len(list(folder.glob(pattern))) >= count, pattern)
    return {path.name for path in folder.glob(pattern)}


def outlast_dead_lock(fleet, prefix, is_hastened):
    dead_workers_key = f"{prefix}invoice:send_invoice"
    fleet.wait_for_waiter(dead_workers_key)
    if is_hastened:  # Instead of waiting for 30 s.
        for client in fleet.clients:
            client.pexpire(dead_workers_key, 1)


@pytest.mark.parametrize("is_hastened", [True, pytest.param(False, marks=pytest.mark.wide)])
def test_only_a_task_that_waits_does_its_work(fleet, key, tmp_path, is_hastened):
    tasks = ["send_invoice", "skipping", "retrying"]
    with queued(tasks, fleet, key, tmp_path) as app:
        with worker(tmp_path) as first:
            wait_for_files(tmp_path, "*.begun.*", len(tasks))
            os.killpg(first.pid, signal.SIGKILL)
            first.wait()
        (tmp_path / "killed").touch()
        demo.redeliver(app)

        with worker(tmp_path):
            outlast_dead_lock(fleet, key, is_hastened)
            ended = wait_for_files(tmp_path, "*.ended.*", len(tasks))

    assert ended == {
        "send_invoice.ended.SUCCESS",
        "skipping.ended.SUCCESS",
        "retrying.ended.FAILURE",
    }
    assert [path.name for path in tmp_path.glob("*.sent")] == ["send_invoice.sent"]


def test_only_a_rejected_task_survives_the_death_of_the_workers_child(fleet, key, tmp_path):
    tasks = ["send_invoice", "not_rejecting"]
    with queued(tasks, fleet, key, tmp_path), worker(tmp_path):
        begun = wait_for_files(tmp_path, "*.begun.*", len(tasks))
        (tmp_path / "killed").touch()
        for name in begun:
            os.kill(int(name.rpartition(".")[2]), signal.SIGKILL)

        outlast_dead_lock(fleet, key, is_hastened=True)
        ended = wait_for_files(tmp_path, "*.ended.*", len(tasks))

    assert ended == {"send_invoice.ended.SUCCESS", "not_rejecting.ended.LOST"}
    assert [path.name for path in tmp_path.glob("*.sent")] == ["send_invoice.sent"]


def test_backlog_without_a_wait_leaves_processes_free_and_fails_no_task(
    fleet, redlock, key, tmp_path
):
    (tmp_path / "killed").touch()  # So that no task hangs.
    tasks = ["backlogged"] * 6  # The worker has three processes.

    with queued([*tasks, "unrelated"], fleet, key, tmp_path), contextlib.ExitStack() as stack:
        with redlock.lock(f"{key}invoice:backlogged"):
            stack.enter_context(worker(tmp_path))
            wait_for_files(tmp_path, "*.retry.4", len(tasks))  # Beyond Celery's default.
            assert wait_for_files(tmp_path, "*.ended.*", 1) == {"unrelated.ended.SUCCESS"}

        wait_for_files(tmp_path, "*.succeeded", len(tasks) + 1)


def test_task_that_always_kills_its_process_loops_despite_max_retries(fleet, key, tmp_path):
    with queued(["fatal"], fleet, key, tmp_path), worker(tmp_path):
        wait_for_files(tmp_path, "fatal.begun.*", 3)
    assert not list(tmp_path.glob("*.ended.*"))
