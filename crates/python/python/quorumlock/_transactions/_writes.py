"""Records through which transactions the code inside a block writes.

That is the code in the block's context, and in the contexts that were copied from it.
"""

import operator
import re
import weakref
from contextvars import ContextVar

# Whitespace, comments and brackets before a statement's first word.
_START = r"(?:[\s(]|/\*.*?\*/|--[^\n]*)*+"
_READ = re.compile(
    rf"""{_START}(?:
        (?:savepoint|release|rollback|begin|set|show|describe|explain|pragma|values|table)\b
        | with\b (?!.*\b(?:insert|(?<!for\s)update|delete|merge)\b)
        | select\s+(?:now|set_config|current_\w+|version|nextval|pg_\w+)\(
        # Another function that is selected from nowhere is called for its effect, as ours are.
        | select\b (?!\s+[\w."]+\((?!.*\bfrom\b)) (?!.*\bquorumlock\.)
    )""",
    re.IGNORECASE | re.DOTALL | re.VERBOSE,
)


class Writes:
    """One lock's record of transactions, and of sessions that may have changes to flush."""

    def __init__(self) -> None:
        # Weak, since a leader's block can see any number of them.
        self._noted: set[weakref.ref[object]] = set()

        # A block may end in another context, which cannot reset this one. So it drops its record,
        # and each new block drops the dead references.
        _recording.set((*filter(operator.call, _recording.get()), weakref.ref(self)))

    def note(self, subject: object) -> None:
        self._noted.add(weakref.ref(subject, self._noted.discard))

    def has_noted(self) -> bool:
        return bool(self._noted)

    def noted(self) -> list[object]:
        return [subject for each in self._noted.copy() if (subject := each()) is not None]


_recording: ContextVar[tuple[weakref.ref[Writes], ...]] = ContextVar(
    "quorumlock.writes", default=()
)


def recording() -> list[Writes]:
    """The records of the blocks that the caller is inside."""
    references = _recording.get()
    return [writes for each in references if (writes := each())] if references else []


def may_write(statement: object) -> bool:
    return not (isinstance(statement, str) and _READ.match(statement))
