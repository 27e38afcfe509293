"""A process may fork while another thread uses the package for the first time."""

import contextlib

import pytest

import quorumlock
import servers

# Each start is a process that has only imported the package. Its workers are forked as soon as the
# thread gives up the GIL, or a little later.
FORKS = """
    import contextlib, signal

    def first_use(kind):
        with contextlib.suppress(quorumlock.Unavailable, quorumlock.InvalidArgument):
            if kind == "status":
                redlock.status(key)
            else:
                name = key if kind == "refusal" else f"{key}:{os.getpid()}"
                redlock.lock(name, ttl=30, wait=0).acquire().release()

    def worker():
        signal.alarm(40)
        with redlock.lock(f"{key}:{os.getpid()}", ttl=30, wait=30):
            first_use("refusal")
            first_use("status")

    def fork(run, *arguments):
        if pid := os.fork():
            return pid
        try:
            run(*arguments)
        except BaseException as error:
            print(repr(error))
        os._exit(0)

    def start(number):
        kind = ["lock", "refusal", "status"][number % 3]
        threading.Thread(target=first_use, args=[kind]).start()
        workers = []
        for _ in range(4):
            time.sleep(number % 7 * 0.0005)
            workers.append(fork(worker))
        assert [os.waitpid(pid, 0)[1] for pid in workers] == [0] * 4, kind

    for number in range(STARTS):
        os.waitpid(fork(start, number), 0)
    print("done")
"""


@pytest.fixture(params=["redis", "rediss", "postgres"])
def url(request, certificate, monkeypatch):
    with contextlib.ExitStack() as stack:
        if request.param == "postgres":
            yield request.getfixturevalue("database")
        elif request.param == "redis":
            yield stack.enter_context(servers.redis()).url
        else:
            cert, private = certificate
            monkeypatch.setenv("SSL_CERT_FILE", cert)
            monkeypatch.setenv("SSL_CERT_DIR", "/etc/ssl/certs")  # A read takes its usual time.
            files = ["--tls-cert-file", cert, "--tls-key-file", private]
            server = servers.redis(*files, "--tls-auth-clients", "no", tls=True)
            yield stack.enter_context(server).url.replace("redis:", "rediss:")


@pytest.mark.parametrize("starts", [9, pytest.param(126, marks=pytest.mark.wide)])
def test_workers_that_are_forked_during_a_first_use_all_lock(program, url, key, starts):
    with quorumlock.Redlock(url) as redlock, redlock.lock(key):
        program(FORKS, [url], f"STARTS = {starts}").expect("done")


# Before each native call, a rival thread gets time to demand the GIL. CPython then hands it over at
# the next release. The steps run from C, so the interpreter itself has no occasion to switch.
WATCH = """
import ctypes, functools, gc, itertools, operator, sys, threading, time
from quorumlock import _native

turns = itertools.count()
sleep_with_gil = functools.partial(ctypes.PyDLL(None).usleep, 2000)

def rival():
    while True:
        next(turns)
        time.sleep(0)

def watched(name, function):
    def call(*args, **options):
        native = functools.partial(function, *args, **options)
        steps = [sleep_with_gil, turns.__next__, native, turns.__next__]
        _, before, result, after = map(operator.call, steps)
        if after != before + 1:
            print(name, "released the GIL")
        return result
    return call

for owner in [_native, *(it for it in vars(_native).values() if isinstance(it, type))]:
    for name, member in list(vars(owner).items()):
        is_function = callable(member) and not isinstance(member, type)
        if is_function and name != "wait" and not name.startswith("_"):
            setattr(owner, name, watched(name, member))
_native.Client = watched("Client", _native.Client)

# `Operation.wait` releases the GIL on purpose, which would hide a release while it polls.
def wait_in_steps(operation, milliseconds):
    notifier = _native.Notifier()
    if (ready := operation.poll(notifier, 0)) is None:
        notifier.wait(milliseconds)
    return ready

_native.Operation.wait = wait_in_steps

gc.disable()
sys.setswitchinterval(0.0001)
threading.Thread(target=rival, daemon=True).start()
"""


def test_no_first_call_releases_the_gil(program, urls):
    """PyO3 does so in each lazy initialization, which a child would inherit unfinished."""
    code = """
        import contextlib, datetime

        _native.metrics()
        _native.keep_samples()
        with redlock.lock(key, ttl=30, wait=30, fenced=True) as held:
            assert held.fence and _native.take_samples()
            with contextlib.suppress(quorumlock.Unavailable):
                redlock.lock(key, wait=0).acquire()
        with redlock.lock(key, once_per="day", time_zone="Europe/Berlin", offset="03:00"):
            redlock.stats()
        redlock.forget(key)
        with contextlib.suppress(quorumlock.InvalidArgument):  # Redis has no such keys.
            for numbers in [(os.getpid(),), (1, os.getpid())]:
                redlock.lock(quorumlock.AdvisoryKey(*numbers)).acquire().release()

        with contextlib.suppress(quorumlock.InvalidArgument):  # PostgreSQL has none of these.
            with redlock.lock(key, label="label") as held:
                held.extend(40)
                redlock.status(key)
                redlock.holder(key)
        replies = ["run_id:a\\r\\nuptime_in_seconds:999", *[None] * 5]
        with contextlib.suppress(ValueError):
            policy = "default", datetime.timedelta(seconds=9), None
            _native.judge(policy, replies, (0, 0, False), None)
        _native.read_certificates([_native.parse_path(quorumlock.__file__), None, None], [""] * 3)
        redlock.close()
    """
    program(code, urls, WATCH).finish()


def test_resolver_is_loaded_before_the_first_fork_that_follows_a_use(program):
    audit = """
import sys
sys.addaudithook(lambda event, _: event == "socket.gethostbyname" and print("loaded"))
"""
    code = """
        for _ in range(3):
            os.waitpid(os.fork() or os._exit(0), 0)
            print("forked")
            redlock.status(key)
    """
    program(code, before=audit).finish("forked\nloaded\nforked\nforked\n")
