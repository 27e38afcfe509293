"""The metrics of real workers, in prometheus_client's multiprocess mode, and the shipped alerts."""

import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis
from celery import Celery
from prometheus_client.multiprocess import MultiProcessCollector

import servers

DOCS = Path(__file__).parents[3] / "docs"

SET_UP = """
import quorumlock
redlock = quorumlock.Redlock({urls!r}, **{options!r})
quorumlock.metrics.use_prometheus()
with redlock.lock("migrations"):
    pass
"""

WEB = """
import contextlib, time, uuid

def application(environ, respond):
    if environ["PATH_INFO"] == "/lose":
        with contextlib.suppress(quorumlock.LockLost), redlock.lock("lost", ttl=1, watchdog=False):
            time.sleep(1.1)
    else:
        with redlock.lock(uuid.uuid4().hex):
            pass
    respond("200 OK", [])
    return []
"""


def scrape(folder):
    """The value of each series, as all processes that have used the folder add up."""
    families = MultiProcessCollector(None, str(folder)).collect()
    samples = (sample for family in families for sample in family.samples)
    return {(it.name, tuple(sorted(it.labels.items()))): it.value for it in samples}


def totals(folder):
    values = scrape(folder)
    return [
        values["quorumlock_acquisitions_total", (("outcome", "acquired"),)],
        values["quorumlock_releases_total", (("answer", "was_ours"),)],
        values["quorumlock_held_seconds_count", ()],
    ]


@contextlib.contextmanager
def service(folder, module, options, ready, **arguments):
    """Runs a server, and stops it gracefully."""
    environment = os.environ | {"PROMETHEUS_MULTIPROC_DIR": str(folder)}
    command = [sys.executable, "-m", module, *options.split()]
    with servers.process(command, ready, cwd=folder, env=environment, **arguments) as server:
        yield
        server.terminate()
        server.wait()


@contextlib.contextmanager
def gunicorn(folder, set_up, options):
    """Yields a function that requests a path."""
    (folder / "web.py").write_text(set_up + WEB)

    def get(path):
        connection = http.client.HTTPConnection(*listener.getsockname())
        connection.request("GET", path)
        with connection.getresponse() as response:
            assert response.status == 200

    with socket.create_server(("127.0.0.1", 0)) as listener:
        options += f" --preload --no-control-socket -b fd://{listener.fileno()} web"
        with service(folder, "gunicorn", options, "Booting", pass_fds=[listener.fileno()]):
            yield get


def test_recycled_gunicorn_workers_report_every_lock(fleet, urls, tmp_path):
    set_up = SET_UP.format(urls=urls, options=fleet.options(urls))
    with gunicorn(tmp_path, set_up, "-w 4 --max-requests 25") as get, ThreadPoolExecutor(4) as pool:
        list(pool.map(get, ["/"] * 200))
    assert totals(tmp_path) == [201] * 3


def test_recycled_celery_children_report_every_lock(fleet, tmp_path):
    page = (DOCS / "observability.md").read_text()
    (handler,) = re.findall(r"services.py runs it -->\n```python\n(.*?)```", page, re.DOTALL)

    with servers.redis() as broker, redis.Redis.from_url(broker.url) as results:
        set_up = SET_UP.format(urls=fleet.urls, options=fleet.options(fleet.urls))
        (tmp_path / "jobs.py").write_text(f"""{set_up}{handler}
import celery, redis
app = celery.Celery(broker={broker.url!r})

@app.task
def work(name):
    with redlock.lock(name):
        redis.Redis.from_url({broker.url!r}).incr("done")
""")
        options = "-A jobs worker -P prefork -c 2 --max-tasks-per-child 3 -l info --without-mingle"
        with service(tmp_path, "celery", options, " ready."), Celery(broker=broker.url) as app:
            for number in range(40):
                app.send_task("jobs.work", [f"celery:{number}"])
            servers.wait_until(lambda: results.get("done") == b"40")

    assert totals(tmp_path) == [41] * 3


# In seconds: long enough for the alerts' delay of five minutes.
RUN_ENDS, SCRAPE_INTERVAL = 390, 15
ALERTS = {
    "healthy": [],
    "hung": ["QuorumlockMasterUnreachable"],
    "full": ["QuorumlockMasterRejects"],
    "lost": ["QuorumlockLockLost"],
}


def observe(condition, folder):
    """Returns the scrapes of a service that meets this condition. Time is not scaled."""
    folder.mkdir()
    with servers.masters(3) as masters:
        set_up = SET_UP.format(urls=[master.url for master in masters], options={})
        with gunicorn(folder, set_up, "-w 2") as get:
            if condition == "hung":
                os.kill(masters[0].pid, signal.SIGSTOP)
            elif condition == "full":
                with redis.Redis.from_url(masters[0].url) as master:
                    master.config_set("maxmemory", 1)

            began, scrapes = time.monotonic(), []
            for second in range(RUN_ENDS + 1):
                time.sleep(max(0, began + second - time.monotonic()))
                if second % SCRAPE_INTERVAL == 0:
                    scrapes.append(scrape(folder))
                get("/lose" if (condition, second) == ("lost", 100) else "/")
    return scrapes


def rule_test(condition, scrapes):
    """Lists the alerts that have fired at any time, for promtool."""

    def series(key):
        labels = ",".join(f"{name}={json.dumps(value)}" for name, value in key[1])
        values = (f"{each[key]:f}" if key in each else "_" for each in scrapes)
        return {"series": f"{key[0]}{{{labels}}}", "values": " ".join(values)}

    fired = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in ALERTS[condition]]
    query = "max by (alertname) (max_over_time(ALERTS{alertstate='firing'}[1h]))"
    return {
        "name": condition,
        "interval": f"{SCRAPE_INTERVAL}s",
        "input_series": list(map(series, scrapes[-1])),
        "promql_expr_test": [{"expr": query, "eval_time": f"{RUN_ENDS}s", "exp_samples": fired}],
    }


@pytest.mark.wide
@pytest.mark.timeout(600)
def test_shipped_alerts_fire(tmp_path):
    if not shutil.which("promtool"):
        pytest.skip("needs promtool")

    with ThreadPoolExecutor(len(ALERTS)) as pool:
        observed = list(pool.map(observe, ALERTS, [tmp_path / each for each in ALERTS]))

    tests = {
        "rule_files": [str(DOCS / "monitoring/alerts.yaml")],
        "evaluation_interval": f"{SCRAPE_INTERVAL}s",
        "tests": list(map(rule_test, ALERTS, observed)),
    }
    (tmp_path / "tests.yaml").write_text(json.dumps(tests))
    subprocess.run(["promtool", "test", "rules", tmp_path / "tests.yaml"], check=True)
