"""Flask with Flask-SQLAlchemy and Flask-Login."""

import flask
from flask_login import LoginManager, current_user, login_required
from flask_sqlalchemy import SQLAlchemy

from common import VARIANT, WAIT, recipe, redlock
from models import Account, add_to_balance, find_user, url_with

app = flask.Flask(__name__)
app.config.update(SECRET_KEY="test", SQLALCHEMY_DATABASE_URI=url_with("psycopg", "pymysql"))
db = SQLAlchemy(app)


@LoginManager(app).request_loader
def load_user(request):
    return find_user(db.session, request.authorization.token)


@app.get("/me")
@login_required
def me():
    return current_user.token


@login_required
def pay(account):
    db.session.commit()
    with redlock.lock(f"account:{account}", wait=WAIT), db.session.begin():
        add_to_balance(db.session, account)
    return ""


@login_required
def pay_after_refresh(account):
    """The mistake: the login's transaction is still open."""
    row = db.session.get_one(Account, account)
    with redlock.lock(f"account:{account}", wait=WAIT):
        db.session.refresh(row)
        row.balance += 1
        db.session.commit()
    return ""


@flask.stream_with_context
def answer(account):
    with db.session.begin():
        add_to_balance(db.session, account)
    yield "done"


if VARIANT == "refresh":
    app.post("/accounts/<int:account>")(pay_after_refresh)
elif VARIANT == "stream":
    locked_stream = recipe("def locked_stream(")["locked_stream"]
    recipe(
        "flask.Response", app=app, db=db, flask=flask, answer=answer, locked_stream=locked_stream
    )
    app.view_functions["turn"] = login_required(app.view_functions["turn"])
else:
    app.post("/accounts/<int:account>")(pay)
