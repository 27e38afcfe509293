"""The steady loads on PostgreSQL that steady.py runs. Times are in seconds."""

from dataclasses import dataclass, replace
from typing import Literal

# For how long the workers start new jobs.
DURATION = 20


@dataclass(frozen=True)
class Workers:
    """Threads of one client, which each repeat a job on a name of their own."""

    count: int
    hold: float
    # `None` waits for ever.
    wait: float | None
    prefix: str = "job"
    # Who takes a second lock inside the first: the thread, or another one for which it waits.
    nesting: Literal["same thread", "other thread"] | None = None
    # Whether each runs only one job.
    once: bool = False
    delay: float = 0


@dataclass(frozen=True)
class Rivals:
    """Sessions of another program, which pass each of `names` locks straight on after a second."""

    prefix: str
    names: int
    sessions: int


@dataclass(frozen=True)
class Load:
    name: str
    workers: tuple[Workers, ...]
    rivals: tuple[Rivals, ...] = ()
    # The client's `connection_limit`. Under its role, it would choose 16.
    stated_limit: int | None = None
    # Whether docs/performance.md lists it as failing. Its failures are only measured.
    is_overload: bool = False


def stated(load: Load, limit: int) -> Load:
    return replace(load, name=f"{load.name}, limit of {limit}", stated_limit=limit)


JOBS = Load("48 workers, jobs of 1.5 s", (Workers(48, 1.5, wait=8),))
PAIRS = Load("100 pairs of 1 s", (Workers(100, 1, wait=35, nesting="same thread", once=True),))
SHORT_WAITS = Load(
    "short waits beside 6 busy locks",
    (Workers(6, 0.05, wait=None), Workers(2, 0.05, wait=3, prefix="ledger", delay=3)),
    (Rivals("job", names=6, sessions=2), Rivals("ledger", names=2, sessions=1)),
)

LOADS = (
    JOBS,
    stated(JOBS, 16),
    PAIRS,
    stated(PAIRS, 16),
    # The client cannot see this nesting. Serving the newest jobs first would help here, but
    # starve the oldest of JOBS.
    Load(
        "100 pairs of 1 s, two threads",
        (Workers(100, 1, wait=45, nesting="other thread", once=True),),
        is_overload=True,
    ),
    SHORT_WAITS,
    # With four places in the server's queues, the short waits can run out. Letting any newer wait
    # displace an older one would serve them, but starve the waits for locks that are always busy.
    replace(stated(SHORT_WAITS, 8), is_overload=True),
)
