"""The first code that one writes charges once, although two workers get each payment at once."""

import contextlib
import http.client
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest

import servers
from databases import Bank
from quorumlock import barriers

FOLDER = Path(__file__).with_name("applications")
GUNICORN = "gunicorn --threads 4 --no-control-socket -b 127.0.0.1:{} shop:with_{}()", "Booting"
UVICORN = "uvicorn --no-access-log --port {} --factory shop:with_{}", "Uvicorn running"
PAYMENTS, ACCOUNTS = 30, 3


@contextlib.contextmanager
def worker(framework, variables):
    options, ready = UVICORN if framework == "fastapi" else GUNICORN
    with servers.reserved_port() as port:
        command = [sys.executable, "-m", *options.format(port, framework).split()]
        with servers.process(command, ready, env=os.environ | variables):
            yield port


def pay(port, payment):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=100)) as client:
        client.request("POST", f"/accounts/{payment % ACCOUNTS}/payments/{payment}?amount=1", "1")
        with client.getresponse() as response:
            return response.status


@pytest.mark.parametrize(
    ("framework", "variant", "server"),
    [
        ("django", "lock", "database"),
        ("fastapi", "lock", "database"),
        pytest.param("django", "lock", "mariadb", marks=pytest.mark.wide),
        pytest.param("fastapi", "lock", "mariadb", marks=pytest.mark.wide),
        ("django", "call", "database"),
        ("fastapi", "call", "database"),
        ("flask", "call", "database"),
    ],
)
def test_each_payment_is_charged_once(request, fleet, redlock, key, framework, variant, server):
    bank = Bank(request.getfixturevalue(server), ACCOUNTS)
    bank.execute("CREATE TABLE charges (payment text)")
    if variant == "call":
        with psycopg.connect(bank.url) as db:
            barriers.install(db)

    variables = {
        "PYTHONPATH": f"{FOLDER}:{os.environ['PYTHONPATH']}",
        "DATABASE_URL": bank.url,
        "VARIANT": variant,
        "WAIT": "60",
        "QUORUMLOCK_MASTERS": ",".join(fleet.urls),
        "QUORUMLOCK_PREFIX": key,
        "QUORUMLOCK_TIMEOUT": "20s",
    }
    with worker(framework, variables) as first, worker(framework, variables) as second:
        with ThreadPoolExecutor(8) as clients:
            payments = sorted([*range(PAYMENTS)] * 2)
            assert set(clients.map(pay, [first, second] * PAYMENTS, payments)) == {200}

        # FastAPI commits after the response.
        with redlock.lock([f"{key}account:{account}" for account in range(ACCOUNTS)]):
            assert bank.total() == PAYMENTS
    assert variant == "call" or bank.count("charges") == PAYMENTS
