"""Streamed responses: the manual's recipes on real servers, and the decorator's warning."""

import asyncio
import contextlib
import functools
import http.client
import re
import socket
import sys
from pathlib import Path

import flask
import pytest
from fastapi.responses import JSONResponse, StreamingResponse

import quorumlock
import servers

PAGE = (Path(__file__).parents[3] / "docs/frameworks.md").read_text()


def snippet(text):
    [code] = [each for each in re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL) if text in each]
    return code


# An answer goes on until the test creates the file `end`. It then records whether it was still
# under the lock when it ended. The short TTL makes a theft noticed soon.
HEAD = """
import asyncio, functools, pathlib, time, quorumlock
redlock = quorumlock.Redlock({urls!r}, timeout=20)
redlock.lock = functools.partial(redlock.lock, ttl=6)
END = pathlib.Path("end")

def record_end(chat):
    pathlib.Path(f"{{chat}}.{{redlock.status(f'chat:{{chat}}').state}}").touch()

def answer_sync(chat):
    try:
        while not END.exists():
            yield "word\\n"
            time.sleep(0.02)
    finally:
        record_end(chat)

async def answer_async(chat):
    try:
        while not END.exists():
            yield "word\\n"
            await asyncio.sleep(0.02)
    finally:
        record_end(chat)
"""

FASTAPI = f"""
{snippet("FastAPI()")}
answer = answer_async
{snippet("class LockedStream")}
"""
FASTAPI_MIDDLEWARE = """
@app.middleware("http")
async def forward(request, call_next):
    return await call_next(request)
"""
FLASK = f"""
import flask, unittest.mock
app, db = flask.Flask("web"), unittest.mock.Mock()  # test_applications.py has a real one.
answer = lambda chat: flask.stream_with_context(answer_sync(chat))
{snippet("def locked_stream(")}
{snippet("flask.Response")}
{snippet("@app.errorhandler")}
"""
DJANGO = f"""
import django.conf, django.core.asgi, django.core.wsgi, django.urls
from django.http import StreamingHttpResponse
{snippet("class LockErrors")}
MIDDLEWARE.append("web.LockErrors")
django.conf.settings.configure(ROOT_URLCONF="web", ALLOWED_HOSTS=["*"], MIDDLEWARE=MIDDLEWARE)
urlpatterns = [django.urls.path("chats/<int:chat>", turn)]
synchronous = lambda get_response: lambda request: get_response(request)
"""
DJANGO_WSGI = f"""
from django.db import transaction
{snippet("def locked_stream(")}
{snippet("StreamingHttpResponse(locked_stream(")}
answer, MIDDLEWARE = answer_sync, []
{DJANGO}
app = django.core.wsgi.get_wsgi_application()
"""
DJANGO_ASGI = f"""
{snippet("def locked_stream_async")}
answer = answer_async
{DJANGO}
app = django.core.asgi.get_asgi_application()
"""

UVICORN = "uvicorn --lifespan off --fd {} web:app", "Uvicorn running"
GUNICORN = "gunicorn --preload --threads 4 --no-control-socket -b fd://{} web:app", "Booting"
APPS = {
    "fastapi": (UVICORN, FASTAPI),
    "fastapi-middleware": (UVICORN, FASTAPI + FASTAPI_MIDDLEWARE),
    "fastapi-sync": (UVICORN, FASTAPI + "answer = answer_sync"),
    "fastapi-oldest": (UVICORN, FASTAPI),
    "flask": (GUNICORN, FLASK),
    "django-wsgi": (GUNICORN, DJANGO_WSGI),
    "django-asgi": (UVICORN, "MIDDLEWARE = []" + DJANGO_ASGI),
    "django-asgi-middleware": (UVICORN, "MIDDLEWARE = ['web.synchronous']" + DJANGO_ASGI),
}
WIDE = {"fastapi-sync", "fastapi-oldest", "fastapi-middleware-oldest", "django-asgi-middleware"}


@contextlib.contextmanager
def serving(folder, server, code):
    """Yields a function that starts a turn in a chat, and returns the response.

    Its attribute `server` is the server's process.
    """
    (folder / "web.py").write_text(code)
    options, ready = server

    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as stack:

        def turn(chat):
            connection = http.client.HTTPConnection(*listener.getsockname(), timeout=60)
            connection.request("POST", f"/chats/{chat}", headers={"Connection": "close"})
            stack.callback(connection.close)
            return stack.enter_context(connection.getresponse())

        command = [sys.executable, "-m", *options.format(listener.fileno()).split()]
        with servers.process(command, ready, cwd=folder, pass_fds=[listener.fileno()]) as process:
            turn.server = process
            yield turn


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.wide] * (name in WIDE)) for name in APPS]
)
def test_recipe_holds_the_lock_for_as_long_as_the_stream(fleet, older, key, tmp_path, name):
    server, app = APPS[name]
    before = older("fastapi", "0.100.0") if name == "fastapi-oldest" else ""
    abandoned, stolen, finished = (int(key[:12], 16) + number for number in range(3))

    def streaming(chat):
        response = turn(chat)
        assert (response.status, response.readline()) == (200, b"word\n")
        return response

    with serving(tmp_path, server, before + HEAD.format(urls=fleet.urls) + app) as turn:
        # A second request is refused, and another chat is not.
        first, other = streaming(abandoned), streaming(stolen)
        assert turn(abandoned).status == 503

        # A hang-up ends the answer, and then releases the lock.
        first.close()
        fleet.wait_for_no_key(f"chat:{abandoned}")
        assert name == "fastapi-sync" or (tmp_path / f"{abandoned}.held").exists()

        # A turn that follows a hang-up at once is not refused.
        streaming(abandoned).close()
        streaming(abandoned).close()

        # A loss stops the answer. Starlette's middleware may then end the response as if complete.
        fleet.steal(f"chat:{stolen}")
        expect = contextlib.suppress if name == "fastapi-middleware" else pytest.raises
        with expect(http.client.IncompleteRead):
            other.read()

        # An answer that ends by itself is complete, and releases the lock too.
        last = streaming(finished)
        (tmp_path / "end").touch()
        assert set(last.read().split()) <= {b"word"}
        fleet.wait_for_no_key(f"chat:{finished}")
        assert (tmp_path / f"{finished}.held").exists()


# A chat saves on a thread, when the test asks or at its end. A save lasts until the test ends it.
SAVING = """
import contextlib
from asgiref.sync import sync_to_async

@sync_to_async
def save(chat):
    pathlib.Path(f"{chat}.saving").touch()
    while not pathlib.Path(f"{chat}.finish").exists():
        time.sleep(0.02)
    record_end(chat)

async def answer(chat):
    try:
        yield "word\\n"
        while chat != SHORT:
            if pathlib.Path(f"{chat}.save").exists():
                await save(chat)
            yield "word\\n"
            await asyncio.sleep(0.02)
    finally:
        if chat == IN_FINALLY:
            await asyncio.sleep(0)
            await save(chat)

@contextlib.asynccontextmanager
async def slow_to_release(name, lock=redlock.lock, **options):
    async with lock(name, **options | {"wait": 0}):  # A wait would hide a late release.
        yield
        await asyncio.sleep(0.2)

redlock.lock = slow_to_release
"""
ASYNC_APPS = {name: app for name, (server, app) in APPS.items() if server == UVICORN}
del ASYNC_APPS["fastapi-sync"]
ASYNC_APPS["fastapi-middleware-oldest"] = FASTAPI + FASTAPI_MIDDLEWARE


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=[pytest.mark.wide] * (name in WIDE)) for name in ASYNC_APPS],
)
def test_next_turn_begins_once_the_last_is_saved(fleet, redlock, older, key, tmp_path, name):
    short, between_chunks, in_finally = (int(key[:12], 16) + number for number in range(3))
    code = older("fastapi", "0.100.0") if name.endswith("oldest") else ""
    code += HEAD.format(urls=fleet.urls) + ASYNC_APPS[name] + SAVING
    code += f"SHORT, IN_FINALLY = {short}, {in_finally}"

    def wait_until_saving(chat):
        servers.wait_until((tmp_path / f"{chat}.saving").exists, "the save")

    def assert_rival_waits_for_the_save(chat):
        with pytest.raises(quorumlock.LockHeld), redlock.lock(f"chat:{chat}", wait=1):
            pass

        (tmp_path / f"{chat}.finish").touch()
        with redlock.lock(f"chat:{chat}", wait=20):
            assert (tmp_path / f"{chat}.held").exists()

    with serving(tmp_path, UVICORN, code) as turn:
        # A client that has read the whole answer is not refused its next turn.
        for _ in range(2):
            response = turn(short)
            assert (response.status, response.read()) == (200, b"word\n")

        # A hang-up does not release while a thread writes.
        with turn(between_chunks):
            (tmp_path / f"{between_chunks}.save").touch()
            wait_until_saving(between_chunks)
        assert_rival_waits_for_the_save(between_chunks)

        # Nor does it cancel the generator's cleanup, which a shutdown waits for too.
        with turn(in_finally) as response:
            assert response.readline() == b"word\n"
        wait_until_saving(in_finally)
        turn.server.terminate()
        assert_rival_waits_for_the_save(in_finally)


# Both the view and the answer use the database, whose pool has one connection.
POOLED = """
from django.utils import translation
from psycopg.conninfo import conninfo_to_dict

options = conninfo_to_dict(DATABASE) | {"pool": {"min_size": 1, "timeout": 20}}
default = dict(ENGINE="django.db.backends.postgresql", NAME=options.pop("dbname"), OPTIONS=options)
django.conf.settings.DATABASES["default"] = default
query = sync_to_async(lambda: connections["default"].ensure_connection())

async def answer(chat):
    await query()
    yield translation.get_language()

async def view(request, chat):
    translation.activate("de")
    await query()
    return await turn(request, chat)

urlpatterns = [django.urls.path("chats/<int:chat>", view)]
"""


@pytest.mark.parametrize(
    "name", ["django-asgi", pytest.param("django-asgi-middleware", marks=pytest.mark.wide)]
)
def test_django_turn_keeps_its_context_and_one_connection(fleet, database, key, tmp_path, name):
    code = HEAD.format(urls=fleet.urls) + ASYNC_APPS[name] + f"DATABASE = {database!r}" + POOLED
    with serving(tmp_path, UVICORN, code) as turn:
        for _ in range(2):
            assert turn(int(key[:12], 16)).read() == b"de"


def test_error_for_a_generator_names_the_recipes(memory):
    with pytest.raises(TypeError, match="generator") as raised:
        memory.locked("k")(lambda: (yield))
    assert '"Streamed responses" in docs/frameworks.md' in str(raised.value)
    assert "\n## Streamed responses\n" in PAGE


def chunks():
    yield "word"


def warned_of(caplog):
    """The functions that the warnings so far have named."""
    messages = [each for each in caplog.messages if "lock ends before the body is sent" in each]
    return [message.split()[0].rpartition(".")[2] for message in messages]


def test_each_function_that_returns_a_stream_is_warned_of_once(memory, caplog):
    class Subclass(StreamingResponse):
        pass

    def plain():
        return StreamingResponse(chunks())

    async def awaited():
        return Subclass(chunks())

    def threaded(body):
        return StreamingResponse(body)

    def flask_response():
        return flask.Response(chunks())

    def flask_status():
        return flask.Response(chunks()), 201

    def flask_generator():
        return chunks(), {"Content-Type": "text/csv"}

    views = [flask_response, flask_status, flask_generator]
    for _ in range(3):  # Each round decorates anew.
        assert isinstance(memory.locked("k")(plain)(), StreamingResponse)
        asyncio.run(memory.locked("k")(awaited)())
        asyncio.run(memory.lock("k").run_in_thread(functools.partial(threaded, chunks())))
        with flask.Flask("web").test_request_context():
            for view in views:
                memory.lock("k")(view)()

    assert warned_of(caplog) == ["plain", "awaited", "threaded", *(it.__name__ for it in views)]


def test_server_sent_events_are_warned_of(memory, caplog):
    class EventSourceResponse:
        __module__ = "sse_starlette.sse"

    def events():
        return EventSourceResponse()

    memory.locked("k")(events)()
    assert warned_of(caplog) == ["events"]


def test_other_results_cause_no_warning(memory, caplog):
    results = [None, (), JSONResponse({}), flask.Response("word"), (flask.Response("word"), 200)]
    results += [(chunks(), {}), StreamingResponse]
    results.append(functools.reduce(lambda pair, number: (pair, number), range(5000)))
    for result in results:
        assert memory.locked("k")(lambda it: it)(result) is result

    with flask.Flask("web").test_request_context():
        memory.locked("k")(lambda: (chunks(), 7))()
    assert warned_of(caplog) == []


def test_django_views_are_warned_of_by_name_and_no_framework_is_imported(program):
    code = """
        redlock.locked(key)(lambda: (1, 2))()
        assert not {"django", "flask", "starlette", "werkzeug"} & sys.modules.keys()

        import django.conf
        django.conf.settings.configure()
        from django.http import HttpResponse, StreamingHttpResponse
        from django.test import RequestFactory
        from django.utils.decorators import method_decorator
        from django.views import View

        class Export(View):
            get = lambda self, request: StreamingHttpResponse(["word"])

        class Report(Export):
            pass

        class Chat(View):
            @method_decorator(redlock.lock(key))
            def get(self, request):
                return StreamingHttpResponse(["word"])

        views = [redlock.lock(key)(each.as_view()) for each in (Export, Report)]
        for view in [*views, Chat.as_view(), redlock.lock(key)(lambda _: HttpResponse())] * 2:
            assert view(RequestFactory().get("/")).status_code == 200
    """
    child = program(code)
    output = child.communicate()[0]
    names = [line.partition(" returned a streaming")[0] for line in output.splitlines()]
    assert names == ["__main__.Export", "__main__.Report", "__main__.Chat.get"], output
    assert child.returncode == 0
