"""Explains the two ways in which SQLAlchemy's `engine.url` fails as a master."""

import re
from collections.abc import Iterable

from .._errors import Error

_REMEDY = "pass `url.render_as_string(hide_password=False)`"
_MASKED = re.compile(r"postgres(ql)?://[^:/@]*:\*\*\*@")


def refuse_object(master: object) -> None:
    """It is a tuple, so it would otherwise be read as a list of masters."""
    if isinstance(master, tuple) and hasattr(type(master), "render_as_string"):
        raise TypeError(f"a master must be a URL as str, not SQLAlchemy's URL; {_REMEDY}")


def explain_mask(refusal: Error, urls: Iterable[str]) -> None:
    """Adds a hint to a failed login. Until then, `***` may be the real password."""
    details = [master.detail or "" for master in refusal.masters]
    login_failed = any(detail.startswith("authentication failed") for detail in details)

    if login_failed and any(_MASKED.match(url) for url in urls):
        hint = f"the password is `***`, as in the `str` of SQLAlchemy's URL; {_REMEDY}"
        refusal.args = (f"{refusal}\n  hint: {hint}",)
