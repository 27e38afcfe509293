"""Chooses the set-ups in which the story runs.

To add a value, list it here and give it a meaning in `deployment` or `story`.
"""

import itertools
import random
from collections import Counter
from collections.abc import Iterable

Case = dict[str, str]

# Every combination of these runs, since a fault often needs three or four values at once.
CROSSED = {
    "mode": ["default", "strict", "watchful", "off"],
    "rights": ["full", "shipped", "no-dangerous"],
    "operator": ["as-clients", "defaults"],
    "event": ["none", "restart", "empty-restart", "flush", "disconnect", "absence"],
}
# Each of these meets every other value. One that is listed twice is chosen twice as often.
PAIRED = {
    "masters": ["one", "three", "group"],
    "persistence": ["none", "aof"],
    "prefix": ["none", "set"],
    "connection": ["plain", "plain", "plain", "self-signed", "v1-certificate", "proxy"],
    # The servers that the event happens to. A group's first server is its primary.
    "affected": ["first", "all"],
    # Whether the Python process runs through the event, or is started again afterwards.
    "service": ["stays", "exits"],
    # The program that has the first contact with the masters.
    "first": ["command", "python", "compat"],
}
# How many random completions of a case to choose from.
CANDIDATES = 50

Pair = tuple[tuple[str, object], ...]


def generate(seed: int) -> list[Case]:
    """Completes each crossed combination with the values whose pairs were used least so far."""
    rng = random.Random(seed)
    combinations = list(itertools.product(*CROSSED.values()))
    rng.shuffle(combinations)

    cases = []
    uses = Counter[Pair]()
    for combination in combinations:
        crossed = dict(zip(CROSSED, combination, strict=True))
        candidates = [
            {name: rng.randrange(len(values)) for name, values in PAIRED.items()}
            for _ in range(CANDIDATES)
        ]
        costs = [sum(uses[pair] for pair in pairs(crossed, places)) for places in candidates]
        chosen = candidates[costs.index(min(costs))]

        uses.update(pairs(crossed, chosen))
        cases.append(crossed | {name: PAIRED[name][place] for name, place in chosen.items()})
    return cases


def pairs(crossed: Case, places: dict[str, int]) -> Iterable[Pair]:
    return itertools.combinations([*crossed.items(), *places.items()], 2)


class Selector:
    """A condition on cases, such as `mode=off,strict masters=three`. An empty one selects all."""

    def __init__(self, text: str) -> None:
        self._wanted = {}
        dimensions = CROSSED | PAIRED
        for word in text.split():
            name, _, values = word.partition("=")
            if name not in dimensions:
                raise ValueError(f"`{word}` names none of: {', '.join(dimensions)}")
            self._wanted[name] = set(values.split(","))
            if not self._wanted[name] <= set(dimensions[name]):
                known = ", ".join(dict.fromkeys(dimensions[name]))
                raise ValueError(f"`{word}` has a value other than: {known}")

    def matches(self, case: Case) -> bool:
        return all(case[name] in values for name, values in self._wanted.items())


def describe(cases: list[Case]) -> str:
    """Returns the narrowest selector that matches all of these cases."""
    words = []
    for name, values in (CROSSED | PAIRED).items():
        used = {case[name] for case in cases}
        if used != set(values):
            words.append(f"{name}={','.join(sorted(used))}")
    return " ".join(words)
