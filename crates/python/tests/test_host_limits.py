"""A process that is briefly out of threads or descriptors keeps its locks, and recovers."""

import contextlib
import socket

import pytest
import redis

import servers

LIMITS = """
    import contextlib, logging, pathlib, resource
    logging.disable()

    def has_thread_for_jobs():
        with contextlib.suppress(OSError):  # A thread may end meanwhile.
            names = [file.read_text() for file in pathlib.Path("/proc/self/task").glob("*/comm")]
            return any(name.startswith(("quorumlock-job", "tokio")) for name in names)
        return True

    @contextlib.contextmanager
    def shortage(kind, keeps_idle_thread=False):
        while kind == "NPROC" and not keeps_idle_thread and has_thread_for_jobs():
            time.sleep(0.01)

        limit, is_root = getattr(resource, f"RLIMIT_{kind}"), os.getuid() == 0
        usual = resource.getrlimit(limit)
        resource.setrlimit(limit, (0, usual[1]))
        if is_root:  # The limit of threads does not apply to root.
            os.setresuid(65534, 65534, 0)
        try:
            yield
        finally:
            if is_root:
                os.setresuid(0, 0, 0)
            resource.setrlimit(limit, usual)
"""

SHORTAGE = f"""{LIMITS}
    held = redlock.lock(f"{{key}}:held", ttl=60).acquire()
"""

RECOVERY = """
    with redlock.lock(f"{key}:later", wait=60):
        held.release()
"""


@pytest.fixture(params=["redis", "redis by name", "rediss", "postgres", "postgres with password"])
def server(request, certificate, monkeypatch):
    """A URL, and a function after which a further lock needs a new connection."""
    if request.param.startswith("postgres"):
        # Without one, a thread is needed for the password file even before the handshake.
        if "password" in request.param:
            monkeypatch.setenv("PGPASSWORD", "unused")
        yield request.getfixturevalue("database"), lambda: None
        return

    cert, private = certificate
    options = ["--tls-auth-clients", "no", "--tls-cert-file", cert, "--tls-key-file", private]
    is_tls = request.param == "rediss"
    with servers.redis(*(options if is_tls else []), tls=is_tls) as master:
        url, trust = master.url, {}
        if is_tls:
            monkeypatch.setenv("SSL_CERT_FILE", cert)
            url, trust = url.replace("redis:", "rediss:"), {"ssl_ca_certs": cert}
        if "by name" in request.param:
            url = url.replace("127.0.0.1", "localhost")
        with contextlib.closing(redis.Redis.from_url(url, **trust)) as admin:
            yield url, lambda: admin.client_kill_filter(user="default", skipme=True)


def needs_threads(url):
    return not url.startswith("redis://127.")


@pytest.mark.parametrize(
    ("kind", "cause"), [("NPROC", "cannot start a thread"), ("NOFILE", "limit of open files")]
)
def test_shortage_fails_only_a_connect(program, server, kind, cause):
    url, disconnect = server
    scenario = f"""
    with shortage({kind!r}):
        print("short")
        input()

        # The first refusals may only say that the connection was lost.
        deadline, outcome = time.monotonic() + 30, ""
        while "this client" not in outcome and outcome != "locked" and time.monotonic() < deadline:
            try:
                with redlock.lock(key, wait=0.1):
                    outcome = "locked"
            except quorumlock.Unavailable as refusal:
                outcome = str(refusal)
    """
    child = program(SHORTAGE + scenario.rstrip() + RECOVERY + "    print(outcome)", [url])
    child.expect("short")
    disconnect()

    output, _ = child.communicate("\n")
    assert child.returncode == 0 and "panic" not in output, output
    if kind == "NPROC" and not needs_threads(url):
        assert output == "locked\n"
    else:
        assert cause in output and "hint: raise that limit of the client" in output, output
        assert "that the server is running" not in output


def test_lack_of_a_descriptor_for_sslrootcert_is_no_untrusted_server(program, certificate):
    """PostgreSQL's files are read after its socket is opened, and before the server must answer."""
    scenario = """
    import contextlib, logging, resource
    logging.disable()
    resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
    descriptors = []
    with contextlib.suppress(OSError):
        while True:
            descriptors.append(os.dup(0))

    # Each try gets further, until one waits for the server.
    refusal = ""
    while "timed out" not in refusal:
        os.close(descriptors.pop())
        try:
            redlock.lock(key, wait=0).acquire()
        except quorumlock.Error as error:
            print(refusal := str(error))
    """
    with socket.create_server(("127.0.0.1", 0)) as silent:
        options = f"sslmode=verify-full&sslrootcert={certificate[0]}&connect_timeout=2"
        url = f"postgres://app:secret@127.0.0.1:{silent.getsockname()[1]}?{options}"
        child = program(scenario, [url])
        output = child.communicate()[0]

    assert child.returncode == 0, output
    assert "limit of open files" in output and "not trusted" not in output, output


@pytest.mark.parametrize("scheme", ["redis://", "postgres://app:secret@"])
def test_lack_of_a_descriptor_at_the_first_lookup_is_no_unknown_name(program, scheme):
    """glibc reads its configuration only then, and takes a failure for an unknown name."""
    scenario = """
    import logging, resource
    logging.disable()

    # The first limit at which the client starts leaves no descriptor for the lookup.
    for limit in range(64):
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, 64))
        try:
            redlock.lock(key, wait=0).acquire()
        except quorumlock.NoQuorum as error:
            print(error)
            break
        except (quorumlock.Error, OSError):
            pass
    """
    with servers.reserved_port() as port:
        child = program(scenario, [f"{scheme}localhost:{port}"])
        output = child.communicate()[0]

    assert child.returncode == 0, output
    assert "limit of open files" in output and "failed to lookup" not in output, output


def test_idle_thread_serves_a_burst_of_logins_at_the_limit(program, database):
    scenario = """
    async def main():
        locks = (redlock.lock(f"{key}:{number}", wait=60) for number in range(20))
        for each in await asyncio.gather(*(lock.acquire_async() for lock in locks)):
            await each.release_async()

    with shortage("NPROC", keeps_idle_thread=True):
        asyncio.run(main())
    """
    program(SHORTAGE + scenario.rstrip() + RECOVERY, [database]).finish()


def test_waiters_without_threads_get_their_turn(program, fleet, redlock, key):
    urls = [url.replace("127.0.0.1", "localhost") for url in fleet.urls]
    scenario = """
    async def take_turn():
        async with redlock.lock(key, wait=100):
            return 1

    async def main():
        with shortage("NPROC"):
            waiters = asyncio.gather(*(take_turn() for _ in range(1000)))
            await asyncio.sleep(1)  # Their subscriptions need new connections.
            print("waiting")
            print(sum(await waiters))

    asyncio.run(main())
    """
    with redlock.lock(key):
        child = program(SHORTAGE + scenario.rstrip() + RECOVERY, urls)
        child.expect("waiting")
    child.finish("1000\n")


def test_first_use_without_threads_spoils_no_later_one(program):
    scenario = """
    import queue, quorumlock.testing
    memory, losses = quorumlock.testing.InMemory(), queue.Queue()
    with shortage("NPROC"), contextlib.suppress(quorumlock.Error, OSError):
        memory.lock("first", wait=0).acquire()

    # A report needs the package's thread, and the end of a wait needs that of the timers.
    held = memory.lock(key, on_loss=losses.put).acquire()
    memory.steal(key)
    print(type(losses.get()).__name__)
    try:
        memory.lock(key, wait=0.2).acquire()
    except quorumlock.Unavailable:
        print("refused")
    """
    program(LIMITS + scenario).finish("LockLost\nrefused\n")


def test_lack_of_threads_loses_no_callback_and_leaves_no_lock(program):
    scenario = """
    import concurrent.futures.thread, queue, quorumlock.testing
    memory, losses = quorumlock.testing.InMemory(), queue.Queue()
    held = memory.lock("stolen", on_loss=losses.put).acquire()
    with shortage("NPROC", keeps_idle_thread=True):
        memory.steal("stolen")
        print(type(losses.get()).__name__)
        try:
            asyncio.run(memory.lock(key).run_in_thread(print, "ran"))
        except RuntimeError:
            with memory.lock(key, wait=10):
                print("free")
    """
    program(LIMITS + scenario).finish("LockLost\nfree\n")
