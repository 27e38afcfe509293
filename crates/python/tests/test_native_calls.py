"""No native call runs Python code, in which a daemon thread could be ended at exit."""

WATCH = """
    import contextlib, gc

    # A finalizer is not the call's doing.
    gc.disable()
    running, seen, nested = threading.local(), set(), set()

    def is_native(function):
        owner = getattr(function, "__self__", None)
        return owner is quorumlock._native or type(owner) in vars(quorumlock._native).values()

    def watch(frame, event, function):
        if event == "call" and getattr(running, "call", None):
            nested.add((running.call, frame.f_code.co_qualname))
        elif event.startswith("c_") and is_native(function):
            running.call = function.__qualname__ if event == "c_call" else None
            seen.add(function.__qualname__)

    threading.setprofile(watch)
    sys.setprofile(watch)
"""


def test_no_native_call_runs_python_code(program, urls):
    code = """
    async def in_a_task():
        async with redlock.lock(key, shared=True):
            pass
        await redlock.lock(key).run_in_thread(int)

    with redlock.lock(key, ttl=30, wait=30, fenced=True) as held:
        held.check()
        with contextlib.suppress(quorumlock.Unavailable):
            redlock.lock(key, wait=0).acquire()
    with redlock.lock(key, once_per="day", time_zone="UTC"):
        pass
    redlock.forget(key)
    if redlock._connection.settings.is_postgres:
        redlock.lock(quorumlock.AdvisoryKey(7, 42), shared=True).acquire().release()
    else:
        redlock.lock([key, key + "2"], label="set").acquire().release()
        redlock.status(key)
    asyncio.run(in_a_task())
    redlock.close()

    print("Client.acquire" in seen, sorted(nested))
    """
    program(WATCH + code, urls).finish("True []\n")


def test_wait_does_not_poll_after_its_sleep(program):
    """Python runs signal handlers only between calls. One that raised would lose the result."""
    code = """
    timer = quorumlock._native.sleep(1000)
    print(timer.wait(600_000), bool(timer.wait(0)))
    """
    program(code).finish("None True\n")
