"""What the applications in this folder share. `test_applications.py` sends their requests.

Each has its framework's usual login, which reads the database, and its default pool. `POST
/accounts/N` adds one to a balance, and `GET /me` takes no lock. The variable VARIANT selects one of
the manual's ways to serve many waiters, or a mistake. In Python, WAIT replaces the recipe's `wait`.
"""

import os
import re
from pathlib import Path

from sqlalchemy import make_url

import quorumlock

PAGE = (Path(__file__).parents[4] / "docs/frameworks.md").read_text()
VARIANT = os.environ["VARIANT"]
WAIT = int(os.environ["WAIT"])
DATABASE_URL = os.environ["DATABASE_URL"]

redlock = quorumlock.Redlock()


def recipe(text, **names):
    """Runs the manual's block that has this text, and returns its names."""
    [code] = [each for each in re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL) if text in each]
    names |= dict(__name__="recipe", quorumlock=quorumlock, redlock=redlock)

    code = re.sub(r"wait=\d+", f"wait={WAIT}", code)
    exec(code.replace('"chat:', '"account:'), names)
    return names


def django_database():
    url = make_url(DATABASE_URL)
    return dict(
        ENGINE=f"django.db.backends.{url.drivername}",
        NAME=url.database,
        USER=url.query.get("user", url.username),
        HOST=url.query.get("host", url.host),
        PORT=url.port or "",
        # PyMySQL would load all authorities for each connection.
        OPTIONS=dict(ssl_disabled=True) if url.drivername == "mysql" else {},
    )


def record_arrival():
    """Tells the test that a request has logged in, so that its next step is to wait."""
    with open("arrivals", "a") as file:
        file.write(".")
