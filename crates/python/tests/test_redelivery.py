"""A Celery worker is killed, and its tasks come back while its locks are still there."""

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

# The first worker hangs in each task. An invoice is named after the task that sends it.
APP = """
import os, pathlib, threading
import celery, celery.signals, quorumlock

app = celery.Celery(broker={broker!r})
redlock = quorumlock.Redlock({masters!r}, prefix={prefix!r}, timeout=20)

def is_sent(invoice):
    return os.path.exists(invoice + ".sent")

def send(invoice):
    if not os.path.exists("killed"):
        pathlib.Path(invoice + ".begun").touch()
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

@celery.signals.task_postrun.connect
def record_outcome(args, state, **_):
    if state != "RETRY":
        pathlib.Path(f"{{args[0]}}.ended.{{state}}").touch()
"""
TASKS = ["send_invoice", "skipping", "retrying"]


def worker(folder):
    options = "-A app worker -c 3 -l info --without-mingle --without-gossip --without-heartbeat"
    command = [sys.executable, "-m", "celery", *options.split()]
    variables = os.environ | {"TMPDIR": str(folder)}  # A killed worker leaves files there.
    return servers.process(command, " ready.", cwd=folder, env=variables)


def test_recipe_waits_for_longer_than_its_ttl():
    ttl, wait = re.search(r"ttl=(\d+), wait=(\d+)", RECIPE).groups()
    assert int(wait) > int(ttl)


@pytest.mark.parametrize("is_hastened", [True, pytest.param(False, marks=pytest.mark.wide)])
def test_only_a_task_that_waits_does_its_work(fleet, key, tmp_path, is_hastened):
    with servers.redis() as broker, Celery(broker=broker.url, set_as_current=False) as app:
        code = APP.format(broker=broker.url, masters=fleet.urls, prefix=key, recipe=RECIPE)
        (tmp_path / "app.py").write_text(code)
        for task in TASKS:
            app.send_task(f"app.{task}", [task])

        with worker(tmp_path) as first:
            servers.wait_until(lambda: len(list(tmp_path.glob("*.begun"))) == len(TASKS))
            os.killpg(first.pid, signal.SIGKILL)
            first.wait()
        (tmp_path / "killed").touch()
        demo.redeliver(app)

        with worker(tmp_path):
            dead_workers_key = f"{key}invoice:send_invoice"
            fleet.wait_for_waiter(dead_workers_key)
            if is_hastened:  # Instead of waiting for 30 s.
                for client in fleet.clients:
                    client.pexpire(dead_workers_key, 1)

            servers.wait_until(lambda: len(list(tmp_path.glob("*.ended.*"))) == len(TASKS))

    assert {path.name for path in tmp_path.glob("*.ended.*")} == {
        "send_invoice.ended.SUCCESS",
        "skipping.ended.SUCCESS",
        "retrying.ended.FAILURE",
    }
    assert [path.name for path in tmp_path.glob("*.sent")] == ["send_invoice.sent"]
