"""The steady loads on PostgreSQL that main.py runs. Times are in seconds."""

from dataclasses import dataclass, replace
from typing import Literal


@dataclass(frozen=True)
class Workers:
    """Threads of one client, which each repeat a job: take `depth` locks, and hold them."""

    count: int
    # Each job draws one of these.
    holds: tuple[float, ...]
    # `None` waits for ever.
    wait: float | None
    prefix: str = "job"
    # How many names they share. By default each has its own.
    names: int | None = None
    shared: bool = False
    depth: int = 1
    # How long a job works before it takes its next lock.
    between: float = 0
    # Who takes the inner locks: the thread, or another one for which it waits.
    nesting: Literal["same thread", "other thread"] = "same thread"
    # How many inner locks a job takes in turn.
    rounds: int = 1
    # Whether each runs only one job.
    once: bool = False
    delay: float = 0
    # They await locks that never come free, so their results do not count.
    standby: bool = False


@dataclass(frozen=True)
class Rivals:
    """Sessions of another program, which pass each of `names` locks straight on to each other."""

    prefix: str
    names: int
    sessions: int
    turn: float


@dataclass(frozen=True)
class Load:
    name: str
    workers: tuple[Workers, ...]
    rivals: tuple[Rivals, ...] = ()
    # How many locks with the prefix "partition" a leader holds throughout.
    partitions: int = 0
    # When another leader takes them over.
    takeover: float | None = None
    # The role's `CONNECTION LIMIT`. With -1, the server's default of 100 connections applies.
    role_limit: int = 20
    # The client's `connection_limit`.
    stated_limit: int | None = None
    # For how long the workers start new jobs.
    duration: float = 20
    # Whether the workers are asyncio tasks instead of threads.
    tasks: bool = False
    # Whether docs/performance.md lists it as failing. Its failures are only measured.
    is_overload: bool = False


def stated(load: Load) -> Load:
    """The same load with the limit that the client would choose under its role."""
    return replace(load, name=f"{load.name}, stated limit", stated_limit=16)


def standby(count: int, wait: float | None) -> Workers:
    return Workers(count, (0,), wait, prefix="partition", standby=True)


def ledger(wait: float | None, delay: float = 3) -> Workers:
    return Workers(1, (0.05,), wait, prefix="ledger", delay=delay)


BUSY_LEDGER = Rivals("ledger", names=1, sessions=3, turn=1)
# One session takes it again and again, so `pg_locks` shows no change of hands.
STEADY_LEDGER = Rivals("ledger", names=1, sessions=1, turn=0.3)

JOBS = Load("48 workers, jobs of 1.5 s", (Workers(48, (1.5,), wait=8),))
PAIRS = Load("100 pairs of 1 s", (Workers(100, (1,), wait=35, depth=2, once=True),))
STEADY_PAIRS = Load("48 workers, pairs of 0.2 s", (Workers(48, (0.2,), wait=8, depth=2),))
OWNERS = Load(
    "10 owners of inner jobs, 10 workers",
    (
        Workers(10, (0.5,), wait=3, prefix="owner", depth=2, rounds=20),
        Workers(10, (0.5,), wait=3, delay=1),
    ),
)
TURNS = Load(
    "12 names in turns of 1 s",
    (Workers(12, (0.05,), wait=10),),
    (Rivals("job", names=12, sessions=2, turn=1),),
)
RETRIES = Load(
    "ledger, 16 partitions retried",
    (standby(16, wait=2), ledger(wait=15)),
    (BUSY_LEDGER,),
    partitions=16,
    duration=30,
)
SHORT_WAITS = Load(
    "short waits beside 6 busy locks",
    (Workers(6, (0.05,), wait=None), Workers(2, (0.05,), wait=3, prefix="ledger", delay=3)),
    (Rivals("job", names=6, sessions=2, turn=1), replace(STEADY_LEDGER, names=2, turn=1)),
)

LOADS = (
    # More jobs than connections.
    JOBS,
    stated(JOBS),
    Load("200 workers, default server", (Workers(200, (1.5,), wait=8),), role_limit=-1),
    Load("48 workers, jobs of 0.05 or 5 s", (Workers(48, (0.05, 5), wait=12),)),
    Load("24 workers, jobs of 4 s", (Workers(24, (4,), wait=10),)),
    Load("48 workers, jobs of 0.2 s", (Workers(48, (0.2,), wait=3),)),
    Load("48 workers on 24 names", (Workers(48, (0.5,), wait=10, names=24),)),
    Load(
        "40 readers and 2 writers",
        (
            Workers(40, (1.5,), wait=12, names=4, shared=True),
            Workers(2, (0.2,), wait=12, delay=2),
        ),
    ),
    # Nested locks.
    PAIRS,
    stated(PAIRS),
    STEADY_PAIRS,
    replace(STEADY_PAIRS, name="48 tasks, pairs of 0.2 s", tasks=True),
    Load("24 workers, pairs of 1.5 + 0.2 s", (Workers(24, (0.2,), 20, depth=2, between=1.5),)),
    Load("12 workers, pairs of 0.2 s", (Workers(12, (0.2,), wait=3, depth=2),)),
    Load("40 triples of 0.05 s", (Workers(40, (0.05,), wait=12, depth=3, once=True),)),
    Load(
        "16 pairs of 1 s, two threads",
        (Workers(16, (1,), wait=10, depth=2, between=0.5, nesting="other thread", once=True),),
    ),
    # The client cannot see this nesting. Serving the newest jobs first would help here, but
    # starve the oldest jobs of the first loads above.
    Load(
        "100 pairs of 1 s, two threads",
        (Workers(100, (1,), wait=45, depth=2, nesting="other thread", once=True),),
        is_overload=True,
    ),
    Load("24 workers, 3 inner jobs each", (Workers(24, (0.2,), wait=20, depth=2, rounds=3),)),
    OWNERS,
    stated(OWNERS),
    # More waits than places in the server's queues.
    TURNS,
    stated(TURNS),
    RETRIES,
    replace(
        RETRIES,
        name="ledger, 64 retried, default server",
        workers=(standby(64, wait=2), ledger(wait=25)),
        partitions=64,
        role_limit=-1,
    ),
    Load(
        "ledger, 16 partitions awaited",
        (standby(16, wait=None), ledger(wait=10, delay=12)),
        (BUSY_LEDGER,),
        partitions=16,
        duration=30,
    ),
    Load(
        "ledger, 16 awaited, one takeover",
        (standby(16, wait=None), ledger(wait=15, delay=20)),
        (BUSY_LEDGER,),
        partitions=16,
        takeover=5,
        duration=45,
    ),
    # Only a newer wait can take over a place. So the standbys' waits outlast this load: one that
    # started again just after the ledger's would keep its place. The jobs are short, because each
    # step of the ledger's wait queues behind them for a connection.
    Load(
        "ledger of one session, limit of 4",
        (standby(5, wait=60), Workers(4, (0.1,), wait=3), ledger(wait=3, delay=0.5)),
        (STEADY_LEDGER,),
        partitions=5,
        stated_limit=4,
    ),
    Load(
        "ledger of one session, equal waits",
        (standby(24, wait=10), ledger(wait=10)),
        (STEADY_LEDGER,),
        partitions=24,
    ),
    Load(
        "ledger of one session, equal short waits",
        (standby(16, wait=2), ledger(wait=2)),
        (STEADY_LEDGER,),
        partitions=16,
    ),
    Load(
        "ledger of one session, one takeover",
        (standby(8, wait=None), ledger(wait=5, delay=18)),
        (STEADY_LEDGER,),
        partitions=8,
        takeover=3,
        duration=30,
    ),
    Load(
        "ledger beside 2 long queues",
        (Workers(2, (0.05,), wait=None), ledger(wait=3, delay=9)),
        (Rivals("job", names=2, sessions=12, turn=0.5), STEADY_LEDGER),
        stated_limit=4,
        duration=16,
    ),
    Load(
        "slow ledger beside 3 older waits",
        (Workers(3, (0.05,), wait=None, once=True), ledger(wait=20, delay=5)),
        (Rivals("job", names=3, sessions=20, turn=0.5), replace(STEADY_LEDGER, turn=2.9)),
        stated_limit=4,
    ),
    SHORT_WAITS,
    # With four places, the short waits can run out. Letting any newer wait displace an older one
    # would serve them, but starve the waits of TURNS and RETRIES.
    replace(SHORT_WAITS, name=f"{SHORT_WAITS.name}, limit of 8", stated_limit=8, is_overload=True),
    Load(
        "8 names in turns of 2 s, 4 of 0.1 s",
        (Workers(8, (0.05,), wait=20), Workers(4, (0.5,), wait=20, prefix="fast")),
        (Rivals("job", names=8, sessions=2, turn=2), Rivals("fast", names=4, sessions=2, turn=0.1)),
        duration=30,
    ),
)
