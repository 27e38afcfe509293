"""Distributed locks on Redis, Valkey or PostgreSQL.

    redlock = quorumlock.Redlock(["redis://a", "redis://b", "redis://c"])
    with redlock.lock("account:7", wait=5, fenced=True) as held:
        charge(fence=held.fence)

A native thread extends the lock, so it stays held while the GIL or the event loop is blocked. A
paused process can still lose it, so let the database check the fencing token where that matters:
before you read what decides a write, and with every write. `Redlock.transaction` does that.

See also the modules `barriers` (PostgreSQL), `compat` (redis-py's interface), `django`, `metrics`
and `testing`.
"""

from . import _native
from . import metrics as metrics  # Not in `__all__`, where it could hide a program's own name.
from ._backend import _initialize
from ._client._election import Election, Observer
from ._client._redlock import Redlock, Stats
from ._client._status import Status
from ._client._transaction import Transaction
from ._errors import (
    AlreadyDone,
    Closed,
    ConfigurationError,
    Error,
    Holder,
    InvalidArgument,
    LockHeld,
    LockLost,
    MasterAnswer,
    MayHaveRun,
    NoQuorum,
    NotALock,
    Unavailable,
)
from ._locks._decorator import current
from ._locks._held import Held
from ._locks._lock import Lock
from ._options._advisory import AdvisoryKey
from ._options._request import LockOptions

_initialize.initialize()

__version__ = _native.VERSION

__all__ = [
    "AdvisoryKey",
    "AlreadyDone",
    "Closed",
    "ConfigurationError",
    "Election",
    "Error",
    "Held",
    "Holder",
    "InvalidArgument",
    "Lock",
    "LockHeld",
    "LockLost",
    "LockOptions",
    "MasterAnswer",
    "MayHaveRun",
    "NoQuorum",
    "NotALock",
    "Observer",
    "Redlock",
    "Stats",
    "Status",
    "Transaction",
    "Unavailable",
    "current",
]

# Tracebacks and pickles use the public names.
for _name in __all__:
    if isinstance(_class := globals()[_name], type) and issubclass(_class, Error | tuple):
        _class.__module__ = __name__
AdvisoryKey.__module__ = __name__
