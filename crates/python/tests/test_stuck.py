"""What an operator sees while a holder's work hangs."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from prometheus_client import CollectorRegistry
from prometheus_client.multiprocess import MultiProcessCollector

import servers
from quorumlock._diagnostics import _monitor
from test_metrics import PRELUDE

HUNG = """
    with redlock.lock(key, ttl=4):
        print(time.time())
        quorumlock.metrics.use_prometheus()  # This covers a lock that is held already.
        threading.Event().wait()
"""
WAITERS = """
    async def work():
        async with redlock.lock(key):
            pass

    async def main():
        await asyncio.gather(*(work() for _ in range(60)))

    quorumlock.metrics.use_prometheus()
    asyncio.run(main())
"""


def test_hung_holder_is_seen_and_its_death_frees_the_waiters(
    program, urls, fleet, redlock, key, monkeypatch, tmp_path
):
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", str(tmp_path))
    monkeypatch.setenv("QUORUMLOCK_CATEGORIES", f"invoice:,{key[:4]}")
    MultiProcessCollector(registry := CollectorRegistry())

    def value(name, **labels):
        labels |= {"category": key[:4], "kind": "lock"}
        return registry.get_sample_value(f"quorumlock_{name}_total", labels) or 0

    spawned, hung = time.time(), program(HUNG, urls)
    granted = float(hung.stdout.readline())
    waiters = program(WAITERS, urls)
    servers.wait_until(lambda: value("active_seconds", state="waiting") >= 60 * 3)
    assert value("active_seconds", state="waiting") <= 60 * (time.time() - granted)
    servers.wait_until(lambda: value("active_seconds", state="held") >= 2)

    if urls == fleet.urls:
        servers.wait_until(lambda: redlock.status(key).holder)
        holder = redlock.status(key).holder
        assert (holder.pid, holder.label) == (hung.pid, "")
        assert spawned <= holder.since <= granted + 1

    assert value("requests", outcome="acquired") == 0
    hung.kill()
    waiters.finish()
    assert value("requests", outcome="acquired") == 60


def test_long_wait_names_the_holder(program, redlock, key, logged, monkeypatch):
    monkeypatch.setattr(_monitor, "LONG_WAIT_SECONDS", 1)
    hung = program(HUNG)
    servers.wait_until(lambda: redlock.status(key).holder)
    with ThreadPoolExecutor() as pool:
        pool.submit(redlock.lock(key)(lambda: 0))
        try:
            assert logged("still waiting", key, f"holder: pid {hung.pid} ").levelname == "WARNING"
        finally:
            hung.kill()


def test_hold_of_a_whole_ttl_is_logged_once(either, key, logged, caplog):
    with either.lock(f"young:{key}"), either.lock(f"old:{key}", ttl=3, shared=True):
        assert logged(f"old:{key}", "a whole TTL").levelname == "INFO"
        time.sleep(3 * _monitor.TICK_MS / 1000)
    assert sum(key in record.getMessage() for record in caplog.records) == 1


@pytest.mark.parametrize(
    ("categories", "warnings"), [("invoice:;cron:", 1), ("invoice:{id}", 1), ("{locks}:", 0)]
)
def test_mistyped_categories_get_one_warning_once_metrics_are_on(
    program, monkeypatch, categories, warnings
):
    monkeypatch.setenv("QUORUMLOCK_CATEGORIES", categories)
    scenario = """
    class Printer(logging.Handler):
        def emit(self, record):
            if os.environ["QUORUMLOCK_CATEGORIES"] in record.getMessage():
                print(record.levelname)

    logging.getLogger("quorumlock").addHandler(Printer())
    lock()
    print("on")
    for _ in range(2):
        use_prometheus()
        lock()
    redlock.close()
    """
    program(PRELUDE + scenario).finish("on\n" + "WARNING\n" * warnings)


def test_periodic_jobs_are_counted(program, urls):
    scenario = """
    use_prometheus()
    for divisor in [0, 0, 1, 1]:
        with contextlib.suppress(ZeroDivisionError, quorumlock.AlreadyDone):
            with redlock.lock(key, once_per=10**9):
                1 / divisor
    redlock.close()
    outcomes = ["failed", "succeeded", "skipped"]
    print([value("jobs_total", category="other", outcome=outcome) for outcome in outcomes])
    """
    quiet = "import logging; logging.disable()"
    program(PRELUDE + scenario, urls, quiet).finish("[2.0, 1.0, 1.0]\n")
