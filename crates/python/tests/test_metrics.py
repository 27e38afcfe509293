"""`quorumlock.metrics` in one process. It cannot be turned off, so each test has a program."""

import json
import re
from pathlib import Path

import pytest
import redis

import quorumlock
import servers

ROOT = Path(__file__).parents[3]
PAGE = (ROOT / "docs/observability.md").read_text()

PRELUDE = """
    import contextlib, json, logging, prometheus_client
    from quorumlock.metrics import use_opentelemetry, use_prometheus

    def value(name, registry=prometheus_client.REGISTRY, **labels):
        return registry.get_sample_value(f"quorumlock_{name}", labels) or 0

    def acquired(registry=prometheus_client.REGISTRY):
        return int(value("acquisitions_total", registry, outcome="acquired"))

    def lock(times=1, client=redlock):
        for _ in range(times):
            with client.lock(f"{key}:{os.getpid()}"):
                pass

    def until(condition):
        while not condition():
            time.sleep(0.01)

    class Meter:
        "Calls `record` for every sample."

        def __init__(self, record):
            self.add = self.record = lambda *_, **__: record()

        def create_counter(self, *_, **__):
            return self

        create_histogram = create_counter
"""

OPENTELEMETRY = """
    from opentelemetry.exporter.prometheus import PrometheusMetricReader
    from opentelemetry.metrics import get_meter, set_meter_provider
    from opentelemetry.sdk.metrics import MeterProvider
    set_meter_provider(MeterProvider([PrometheusMetricReader()]))
"""
SET_UP = {
    "prometheus": "\n    use_prometheus(); use_prometheus()\n",
    "opentelemetry": OPENTELEMETRY
    + "    use_opentelemetry(get_meter('one')); use_opentelemetry(get_meter('other'))\n",
}


def documented():
    """The labels of each metric in the manual."""
    rows = re.findall(r"^\| `(quorumlock_\w+)` \| \w+ \| \w+ \|(.*?)\|", PAGE, re.MULTILINE)
    return {name: re.findall(r"`(\w+)`", labels) for name, labels in rows}


def test_definitions_are_those_of_the_manual_and_the_rust_example():
    metrics = quorumlock._native.metrics()
    assert {name: labels for name, _, labels, _ in metrics} == documented()

    example = (ROOT / "examples/prometheus.rs").read_text()
    arrays = {tuple(json.loads(each)) for each in re.findall(r"\[f64; \d+\] = (.*);", example)}
    assert {tuple(buckets) for *_, buckets in metrics if buckets} == arrays


@pytest.mark.parametrize("library", SET_UP)
def test_counts_equal_the_locks_of_an_earlier_client(program, urls, library):
    scenario = """
    async def take_turn():
        async with redlock.lock(key):
            pass

    async def main():
        await asyncio.gather(*(take_turn() for _ in range(1000)))
        async with redlock.lock(key):
            with contextlib.suppress(quorumlock.LockHeld):
                await redlock.lock(key, wait=0).acquire_async()
        await redlock.close_async()

    asyncio.run(main())
    families = prometheus_client.REGISTRY.collect()
    print(json.dumps([sample[:3] for family in families for sample in family.samples]))
    """
    child = program(PRELUDE + "    lock()" + SET_UP[library] + scenario, urls)
    samples = json.loads(child.communicate()[0])

    def total(name, **wanted):
        matches = (s for s in samples if s[0] == name and wanted.items() <= s[1].items())
        return sum(value for *_, value in matches)

    assert total("quorumlock_acquisitions_total", outcome="acquired") == 1001
    assert total("quorumlock_acquisitions_total", outcome="held") == 1
    assert total("quorumlock_acquire_seconds_count") == 1002
    assert total("quorumlock_releases_total", answer="was_ours") == 1001
    assert total("quorumlock_held_seconds_count") == 1001
    assert total("quorumlock_held_ttl_ratio_bucket", le="0.5") == 1001

    for name, labels, _ in samples:
        if name.startswith("quorumlock_") and not name.endswith("_created"):
            ours = [label for label in labels if label != "le" and not label.startswith("otel_")]
            assert sorted(ours) == sorted(documented()[re.sub("_(bucket|count|sum)$", "", name)])


def test_manuals_snippet_runs(program):
    (snippet,) = re.findall(r"test_metrics.py runs it -->\n```python\n(.*?)```", PAGE, re.DOTALL)
    program(PRELUDE + "    lock(); redlock.close(); print(acquired())", before=snippet).finish(
        "1\n"
    )


def test_samples_arrive_without_a_close_and_from_servers_that_are_down(program):
    scenario = """
    use_prometheus()
    with contextlib.suppress(quorumlock.NoQuorum):
        redlock.lock(key, wait=0).acquire()
    until(lambda: value("acquisitions_total", outcome="unreachable") == 1)
    until(lambda: value("master_faults_total", master=MASTER, kind="connect"))
    """
    with servers.reserved_port() as port:
        address = f"127.0.0.1:{port}"
        program(PRELUDE + scenario, [f"redis://{address}"], f"MASTER = {address!r}").finish()


def test_a_further_call_replaces_the_registry(program, fleet):
    scenario = """
    first, second = prometheus_client.CollectorRegistry(), prometheus_client.CollectorRegistry()
    for registry in [first, second, first]:
        use_prometheus(registry)
        with quorumlock.Redlock(URLS, timeout=20) as client:
            lock(client=client)
    print(acquired(first), acquired(second), acquired())
    """
    program(PRELUDE + scenario, before=f"URLS = {fleet.urls!r}").finish("2 1 0\n")


def test_without_a_call_there_is_no_thread_hook_or_sample(program):
    spy = """
import atexit, os
hooks = []
os.register_at_fork = lambda **hook: hooks.extend(hook.values())
atexit.register = lambda hook, *_: hooks.append(hook) or hook
"""
    scenario = """
        with redlock, redlock.lock(key):
            time.sleep(0.6)  # One tick of the monitor.
        assert len(sys._current_frames()) <= 2
        assert hooks and not [it for it in hooks if "_reporter" in str(it.__module__)]
        assert not {"prometheus_client", "opentelemetry"} & sys.modules.keys()
        assert quorumlock._native.take_samples() == []
    """
    program(scenario, before=spy).finish()


def test_bad_arguments_are_named(program):
    scenario = """
    for call in [lambda: use_prometheus("default"), lambda: use_opentelemetry(None)]:
        try:
            call()
        except TypeError as error:
            print(str(error).split(",")[0])

    sys.modules["prometheus_client"] = None
    try:
        use_prometheus()
    except ImportError as error:
        print("quorumlock[prometheus]" in error.__notes__[0])
    """
    program(PRELUDE + scenario).finish(
        "registry must be a CollectorRegistry\nmeter must be an OpenTelemetry Meter\nTrue\n"
    )


def test_sink_that_raises_is_logged_once_and_spares_the_other(program):
    scenario = """
    use_opentelemetry(Meter(lambda: 1 / 0))
    use_prometheus()
    lock(5)
    redlock.close()
    print(acquired())
    """
    output = program(PRELUDE + scenario).communicate()[0]
    assert output.count("OpenTelemetry has failed") == output.count("ZeroDivisionError") == 1
    assert output.endswith("\n5\n")


def test_sink_that_blocks_delays_no_loss_and_does_not_prevent_the_exit(program):
    scenario = """
    logging.disable()
    blocked, lost = threading.Event(), threading.Event()
    use_opentelemetry(Meter(lambda: blocked.set() or threading.Event().wait()))
    with redlock.lock(key):
        blocked.wait()
        brief = redlock.lock(f"{key}:brief", ttl=3, watchdog=False, on_loss=lambda _: lost.set())
        held = brief.acquire()
        lost.wait()
    redlock.close()
    print("closed")
    """
    program(PRELUDE + scenario).finish("closed\n")


@pytest.mark.wide
@pytest.mark.timeout(900)  # An unoptimized build needs two minutes of CPU time to fill it.
def test_full_buffer_counts_what_it_drops(program):
    scenario = """
    from quorumlock.testing import InMemory
    blocked, go_on = threading.Event(), threading.Event()
    use_opentelemetry(Meter(lambda: blocked.set() or go_on.wait()))
    use_prometheus()

    with InMemory() as client:
        lock(client=client)
        blocked.wait()
        lock(45_000, client)
        go_on.set()

    def accounted_for():
        histograms = value("held_seconds_count") + value("held_ttl_ratio_count")
        histograms += value("acquire_seconds_count", outcome="acquired")
        return histograms + value("events_dropped_total")

    until(lambda: accounted_for() == 3 * 45_001 and acquired() == 45_001)
    print(value("events_dropped_total") > 0)
    """
    program(PRELUDE + scenario).finish("True\n")


def test_exit_flushes_before_the_exporter_shuts_down(program):
    scenario = """
    import atexit
    atexit.register(lambda: print(acquired()))
    use_prometheus()
    lock(3)
    """
    program(PRELUDE + scenario).finish("3\n")


def test_close_async_does_not_need_the_loops_clock(program):
    scenario = """
    import freezegun

    async def main():
        async with redlock, redlock.lock(key):
            pass

    use_prometheus()
    with freezegun.freeze_time("2020-01-01"):
        asyncio.run(main())
    print(acquired())
    """
    program(PRELUDE + scenario).finish("1\n")


def test_child_of_multiprocessing_flushes_as_it_ends(program, monkeypatch, tmp_path):
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", str(tmp_path))
    scenario = """
    import multiprocessing
    from prometheus_client.multiprocess import MultiProcessCollector
    use_prometheus()
    child = multiprocessing.get_context("fork").Process(target=lock, args=[3])
    child.start()
    child.join()

    MultiProcessCollector(registry := prometheus_client.CollectorRegistry())
    print(acquired(registry))
    """
    program(PRELUDE + scenario).finish("3\n")


def test_first_lock_survives_an_import_of_multiprocessing_on_another_thread(program):
    scenario = """
    import types
    use_prometheus()
    sys.modules["multiprocessing"] = types.ModuleType("multiprocessing")  # It has no names yet.
    lock()
    redlock.close()
    print(acquired())
    """
    program(PRELUDE + scenario).finish("1\n")


def test_child_neither_inherits_a_sinks_mutex_nor_repeats_samples(program):
    scenario = """
    import signal
    mutex, entered = threading.Lock(), threading.Event()

    def record():
        with mutex:
            if not entered.is_set():
                entered.set()
                time.sleep(0.5)

    use_prometheus()
    use_opentelemetry(Meter(record))
    lock()
    entered.wait()
    lock(5)  # These are still in the buffer.

    if os.fork() == 0:
        signal.alarm(60)
        inherited = acquired()
        lock(2)
        redlock.close()
        print(mutex.locked(), acquired() - inherited)
        os._exit(0)
    os.wait()
    redlock.close()
    print(acquired())
    """
    program(PRELUDE + scenario).finish("False 2\n6\n")


@pytest.mark.parametrize(
    "fork",
    [
        "child()",
        "subprocess.run(['echo', 'the child runs'], preexec_fn=os.setsid)",
        "asyncio.run(in_a_loop())",
    ],
    ids=["os", "subprocess", "loop"],
)
def test_signal_while_a_fork_waits_for_a_sink_is_raised_and_no_child_runs(program, fork):
    scenario = f"""
    import asyncio, signal, subprocess
    quorumlock._diagnostics._reporter._FORK_SECONDS = 600
    entered, handled, main = threading.Event(), threading.Event(), threading.get_ident()

    def record():
        entered.set()
        # A signal just before the wait would not end it, so it is repeated.
        while not handled.wait(0.01):
            signal.pthread_kill(main, signal.SIGTERM)

    def exit_in_the_wait(_number, frame):
        is_waiting = frame.f_code.co_qualname.startswith("_pause_sinks.")
        if is_waiting and not handled.is_set():
            handled.set()
            sys.exit(7)

    def child():
        os.fork() or print("the child runs") or os._exit(0)

    async def in_a_loop():
        child()

    signal.signal(signal.SIGTERM, exit_in_the_wait)
    use_opentelemetry(Meter(record))
    lock()
    entered.wait()
    try:
        {fork}
    except SystemExit as error:
        print(error.code, os.wait()[1])
    """
    program(PRELUDE + scenario).finish("7 0\n")


def test_time_limit_of_a_worker_thread_outlasts_a_forks_wait_for_a_sink(program):
    scenario = """
    import ctypes
    quorumlock._diagnostics._reporter._FORK_SECONDS = 600
    entered = threading.Event()

    def is_waiting():
        frame = sys._current_frames()[worker.ident]
        return frame.f_code.co_qualname.startswith("_pause_sinks.")

    def record():
        if not entered.is_set():
            entered.set()
            until(is_waiting)
            stop = ctypes.pythonapi.PyThreadState_SetAsyncExc
            stop(ctypes.c_ulong(worker.ident), ctypes.py_object(TimeoutError))

    def job():
        entered.wait()
        try:
            os.fork() or os._exit(7)
        except TimeoutError:
            print("raised", os.wait()[1])

    worker = threading.Thread(target=job)
    worker.start()
    use_opentelemetry(Meter(record))
    lock()
    worker.join()
    """
    program(PRELUDE + scenario).finish("raised 0\n")


@pytest.mark.parametrize(
    "patch",
    ["from gevent import monkey; monkey.patch_all()", "import eventlet; eventlet.monkey_patch()"],
)
def test_greenlets(program, patch):
    scenario = """
    use_prometheus()
    lock(3)
    until(lambda: acquired() == 3)
    lock(2)
    redlock.close()
    print(acquired())
    """
    quiet = "import warnings; warnings.simplefilter('ignore')\n"
    program(PRELUDE + scenario, before=quiet + patch).finish("5\n")


GEVENT = "from gevent import monkey; monkey.patch_all(); import gevent"


@pytest.mark.parametrize("is_old", [True, False])
@pytest.mark.parametrize("starter", ["greenlet", "monitor", "thread pool"])
def test_greenlet_gets_the_mutex_after_a_report(
    program, older, monkeypatch, tmp_path, is_old, starter
):
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", str(tmp_path))
    scenario = f"""
    starter, reports = {starter!r}, []
    block = monkey.get_original("time", "sleep")

    def identify():
        "Runs under the mutex of all metrics. The first report keeps that for a while."
        if gevent.getcurrent() is not request and not reports:
            reports.append(None)
            block(0.3)
        return os.getpid()

    request = gevent.getcurrent()
    prometheus_client.values.ValueClass = prometheus_client.values.MultiProcessValue(identify)
    requests = prometheus_client.Counter("requests", "")
    use_prometheus()

    if starter == "monitor":  # As after the process was out of threads.
        quorumlock._diagnostics._monitor._reporter = type("Unable", (), dict(start=lambda: None))
        lock()
        quorumlock._diagnostics._monitor._reporter = quorumlock._diagnostics._reporter
    elif starter == "thread pool":
        gevent.get_hub().threadpool.apply(lock)

    with gevent.Timeout(20):
        lock()
        while not acquired():
            requests.inc()
            time.sleep(0.001)
    print(gevent.wait(timeout=20))  # The reports do not keep the hub alive.
    """
    before = (older("gevent", "26.7.0") if is_old else "") + "\n" + GEVENT
    program(PRELUDE + scenario, before=before).finish("True\n")


@pytest.mark.parametrize("is_old", [True, False])
def test_close_in_a_signal_handler_of_gevent_flushes(program, older, is_old):
    scenario = """
    import signal

    def handle(*_):
        lock()
        redlock.close()
        print(gevent.getcurrent() is gevent.get_hub(), acquired())
        os._exit(0)

    use_prometheus()
    gevent.spawn(lock).join()
    signal.signal(signal.SIGTERM, handle)
    gevent.get_hub().loop.run_callback(signal.raise_signal, signal.SIGTERM)
    time.sleep(20)
    """
    before = (older("gevent", "26.7.0") if is_old else "") + "\n" + GEVENT
    program(PRELUDE + scenario, before=before).finish("True 2\n")


def test_old_gevent_flushes_in_a_forked_child_and_at_exit(program, older):
    scenario = """
    import atexit
    gevent.sleep(0)
    atexit.register(lambda: print(acquired()))
    use_prometheus()
    lock(2)
    until(lambda: acquired() == 2)

    if os.fork() == 0:
        lock(3)
    else:
        os.waitpid(-1, 0)
        lock()
    """
    program(PRELUDE + scenario, before=f"{older('gevent', '26.7.0')}\n{GEVENT}").finish("5\n3\n")


def test_old_gevent_reports_while_its_hub_is_blocked(program, older):
    """As in a worker of multiprocessing that waits for its next job."""
    scenario = """
    block = monkey.get_original("time", "sleep")
    use_prometheus()
    gevent.spawn(lock, 3).join()

    deadline = time.monotonic() + 30
    while acquired() < 3 and time.monotonic() < deadline:
        block(0.05)
    print(acquired())
    """
    program(PRELUDE + scenario, before=f"{older('gevent', '26.7.0')}\n{GEVENT}").finish("3\n")


def test_compat_on_a_redis_py_client_counts_no_locks(program):
    scenario = """
    import redis
    from quorumlock import compat
    use_prometheus()
    for timeout in [30, None]:
        with compat.Lock(redis.Redis.from_url(URL), key, timeout=timeout):
            pass
    redlock.close()
    print(acquired())
    """
    with servers.master() as master:
        child = program(
            PRELUDE + "    logging.disable()" + scenario, before=f"URL = {master.url!r}"
        )
        child.finish("0\n")


FULL_MASTER = """
    quorumlock._diagnostics._monitor.PROBE_SECONDS = 0
    use_prometheus()
    lock()
    print("connected")
    input()

    # Each round has a probe of the masters. The full one can still deny, which is no recovery.
    for _ in range(3):
        lock(10)
        time.sleep(1.1)
        with contextlib.suppress(quorumlock.LockHeld):
            redlock.lock("busy", shared=True, wait=0).acquire()
        time.sleep(0.6)
    until(lambda: value("master_faults_total", master=MASTER, kind="rejected") >= 30)
"""


@pytest.mark.parametrize("has_logging", [True, False])
def test_full_master_is_counted_and_logged_once(program, has_logging):
    scenario = PRELUDE + '    logging.getLogger("quorumlock").filters.clear()' + FULL_MASTER
    with servers.masters(3) as masters, redis.Redis.from_url(masters[0].url) as full:
        urls, address = [master.url for master in masters], f"127.0.0.1:{masters[0].port}"
        with quorumlock.Redlock(urls, timeout=20) as redlock, redlock.lock("admit"):
            servers.wait_until(lambda: full.exists("admit"))
        for url in urls:
            with redis.Redis.from_url(url) as master:
                master.set("busy", "another token", ex=600)

        before = f"MASTER = {address!r}" + "; import logging; logging.basicConfig()" * has_logging
        child = program(scenario, urls, before)
        child.expect("connected")
        full.config_set("maxmemory", 1)
        output = child.communicate("\n")[0]

    assert child.returncode == 0, output
    warning = f"master {address} rejected a lock, and has granted none since: out of memory"
    assert output.count(warning) == output.count("rejected a lock") == has_logging, output


def test_error_of_one_key_is_no_fault_of_the_master(program):
    scenario = """
    use_prometheus()
    with contextlib.suppress(quorumlock.Error):
        redlock.lock("forbidden", wait=0).acquire()
    redlock.close()
    print(value("faults_total", master=MASTER, fault="no_permission"))
    print(value("master_faults_total", master=MASTER, kind="rejected"))
    """
    with servers.redis("--user", "default", "on", "nopass", "~quorumlock:*", "+@all") as master:
        before = f"MASTER = '127.0.0.1:{master.port}'; import logging; logging.disable()"
        program(PRELUDE + scenario, [master.url], before).finish("1.0\n0\n")
