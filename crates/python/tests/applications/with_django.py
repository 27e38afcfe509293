"""Django with its sessions and users. A variant with `+pool` in its name sets that option."""

import functools
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import django
import pymysql
from asgiref.sync import iscoroutinefunction, sync_to_async
from django.conf import settings
from django.contrib import auth
from django.core.asgi import get_asgi_application
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.db import connections, models, transaction
from django.http import HttpResponse, StreamingHttpResponse
from django.urls import path

from common import VARIANT, WAIT, django_database, recipe, record_arrival, redlock

RECIPE, _, POOL = VARIANT.partition("+")


def database():
    settings = django_database() | dict(ATOMIC_REQUESTS=RECIPE in ("atomic_requests", "stream"))
    settings["OPTIONS"] |= dict(pool=True) if POOL else {}
    return settings


pymysql.install_as_MySQLdb()
settings.configure(
    ALLOWED_HOSTS=["*"],
    DATABASES=dict(default=database()),
    INSTALLED_APPS=[f"django.contrib.{name}" for name in ("auth", "contenttypes", "sessions")],
    LOGGING_CONFIG=None,  # Errors go to the standard error.
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.auth.middleware.LoginRequiredMiddleware",
    ],
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
)
django.setup()


class Account(models.Model):
    balance = models.IntegerField()

    class Meta:
        app_label, db_table = "bank", "accounts"


def add_to_balance(name):
    """Takes an account's number, or its lock's name."""
    row = Account.objects.get(id=str(name).removeprefix("account:"))
    row.balance += 1
    row.save()


def log_in():
    """Stores the session whose cookie the test sends."""
    from django.contrib.sessions.backends.db import SessionStore

    call_command("migrate", verbosity=0)
    user = auth.get_user_model().objects.create_user("ann")
    session = {
        auth.SESSION_KEY: str(user.pk),
        auth.BACKEND_SESSION_KEY: settings.AUTHENTICATION_BACKENDS[0],
        auth.HASH_SESSION_KEY: user.get_session_auth_hash(),
    }
    SessionStore.get_model_class().objects.save(
        "anns-token", session, datetime(9000, 1, 1, tzinfo=UTC)
    )
    connections.close_all()


def answer(account):
    with transaction.atomic():
        add_to_balance(account)
    yield "done"


async def answer_async(account):
    await sync_to_async(transaction.atomic(add_to_balance))(account)
    yield "done"


run = functools.partial(
    recipe,
    HttpResponse=HttpResponse,
    StreamingHttpResponse=StreamingHttpResponse,
    sync_to_async=sync_to_async,
    transaction=transaction,
)


def plain_view(request, account):
    with redlock.lock(f"account:{account}", wait=WAIT), transaction.atomic():
        add_to_balance(account)
    return HttpResponse()


async def async_view(request, account):
    return await sync_to_async(plain_view)(request, account)


def choose_view():
    if RECIPE == "atomic_requests":
        return transaction.non_atomic_requests(plain_view)
    if RECIPE == "stream":
        names = dict(answer=answer, locked_stream=run("def locked_stream(")["locked_stream"])
        return run("StreamingHttpResponse(locked_stream(", **names)["turn"]
    if RECIPE == "async_stream":
        return run("def locked_stream_async", answer=answer_async)["turn"]
    return async_view if RECIPE == "async" else plain_view


def before_waiting():
    assert not connections["default"].in_atomic_block
    if POOL == "pool_closed":  # As the manual advises.
        connections.close_all()
    record_arrival()


def after_login(view):
    """Returns the view with `before_waiting` as its first step."""

    def synchronous(request, number):
        before_waiting()
        return view(request, number)

    async def asynchronous(request, number):
        await sync_to_async(before_waiting)()
        return await view(request, number)

    return functools.wraps(view)(asynchronous if iscoroutinefunction(view) else synchronous)


view = after_login(choose_view())
urlpatterns = [
    path("accounts/<int:number>", view),
    path("chats/<int:number>", view),
    path("me", lambda request: HttpResponse(request.user.username)),
]

# uvicorn imports this module in its event loop, where Django refuses to query.
with ThreadPoolExecutor(1) as thread:
    thread.submit(log_in).result()

app = get_asgi_application() if iscoroutinefunction(view) else get_wsgi_application()
