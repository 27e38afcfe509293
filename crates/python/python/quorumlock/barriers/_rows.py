"""Discards what a SQLAlchemy session has loaded before the lock, which would lose updates."""

import contextlib
import sys
from typing import Any

from ._drivers import is_a

# Each takes a query. A request has few rows, such as its user's; a batch job can have any number.
_MAX_RELOADED = 16


def expire(db: Any) -> None:
    if is_a(db, "sqlalchemy.orm", "Session"):
        _expire(db, reloads=not db.expire_on_commit)


async def expire_async(db: Any) -> None:
    if is_a(db, "sqlalchemy.ext.asyncio", "AsyncSession"):
        await db.run_sync(_expire, reloads=True)


def _expire(session: Any, *, reloads: bool) -> None:
    """`reloads` is for an application that expects no query when it reads an attribute."""
    session.flush()
    rows = session.identity_map.values()[:_MAX_RELOADED] if reloads else []
    session.expire_all()

    for row in rows:
        # The previous holder may have deleted it.
        with contextlib.suppress(sys.modules["sqlalchemy.exc"].InvalidRequestError):
            session.refresh(row)
