"""A shop as a new user writes it, in each framework. `test_shop.py` submits each payment twice.

With the variant "lock", a view takes a plain lock inside the request's transaction. With "call", it
is the manual's recipe.
"""

import time
from typing import Annotated

import sqlalchemy

from common import DATABASE_URL, VARIANT, WAIT, django_database, recipe, redlock

AMOUNT = 1


def charge(execute, account):
    """Reads and then writes, so only the lock keeps two requests from losing an update."""
    [balance] = execute(f"SELECT balance FROM accounts WHERE id = {account}").fetchone()
    execute(f"UPDATE accounts SET balance = {balance + AMOUNT} WHERE id = {account}")


def pay_under_a_lock(execute, account, payment):
    with redlock.lock(f"account:{account}", wait=WAIT):
        if not execute(f"SELECT 1 FROM charges WHERE payment = '{payment}'").fetchone():
            execute(f"INSERT INTO charges VALUES ('{payment}')")
            charge(execute, account)
    time.sleep(0.05)  # The rest of the request.


def engine_url():
    url = sqlalchemy.make_url(DATABASE_URL)
    driver = "mysql+pymysql" if url.drivername == "mysql" else "postgresql+psycopg"
    return url.set(drivername=driver)


def through(session):
    return lambda statement: session.execute(sqlalchemy.text(statement))


def with_fastapi():
    from fastapi import Depends, FastAPI
    from sqlalchemy.orm import Session

    app = FastAPI()
    engine = sqlalchemy.create_engine(engine_url(), isolation_level="READ COMMITTED")

    def get_db():
        with Session(engine) as session:
            session.execute(sqlalchemy.text("SELECT * FROM users"))  # The login.
            yield session
            if VARIANT == "lock":
                session.commit()

    def pay(account: int, payment: str, session: Annotated[Session, Depends(get_db)]):
        pay_under_a_lock(through(session), account, payment)

    if VARIANT == "lock":
        app.post("/accounts/{account}/payments/{payment}")(pay)
        return app

    names = dict(Annotated=Annotated, Depends=Depends, Session=Session, get_db=get_db)
    work = lambda db, account, amount: charge(through(db), account)  # noqa: E731
    return recipe("Depends(get_db)", app=app, charge=work, **names)["app"]


def with_flask():
    import flask
    from flask_sqlalchemy import SQLAlchemy

    app = flask.Flask(__name__)
    app.config.update(SQLALCHEMY_DATABASE_URI=engine_url())
    db = SQLAlchemy(app)

    work = lambda account: charge(through(db.session), account)  # noqa: E731
    return recipe("request.get_data()", app=app, db=db, request=flask.request, charge=work)["app"]


def with_django():
    import pymysql
    from django.conf import settings
    from django.core.wsgi import get_wsgi_application
    from django.db import connection
    from django.http import HttpResponse
    from django.urls import path

    def execute(statement):
        cursor = connection.cursor()
        cursor.execute(statement)
        return cursor

    def pay(request, account, payment):
        pay_under_a_lock(execute, account, payment)
        return HttpResponse()

    if VARIANT == "call":
        work = lambda account: charge(execute, account)  # noqa: E731
        pay = recipe("request.body", HttpResponse=HttpResponse, charge=work)["pay"]

    globals()["urlpatterns"] = [path("accounts/<int:account>/payments/<payment>", pay)]
    pymysql.install_as_MySQLdb()
    settings.configure(
        ALLOWED_HOSTS=["*"],
        DATABASES=dict(default=django_database() | dict(ATOMIC_REQUESTS=True)),
        LOGGING_CONFIG=None,  # Errors go to the standard error.
        ROOT_URLCONF=__name__,
    )
    return get_wsgi_application()
