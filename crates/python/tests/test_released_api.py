"""Programs written against the last release keep working.

Running this file with that release's package on the path printed its list.
Additions pass. A lost name, base class or parameter fails, and so does a new required parameter.
"""

import importlib
import inspect
import json

import pytest

from releases import FIXTURES

MODULES = [
    "quorumlock",
    "quorumlock.barriers",
    "quorumlock.compat",
    "quorumlock.metrics",
    "quorumlock.testing",
]
PROTOCOLS = {"init", "call", "enter", "exit", "aenter", "aexit", "iter", "next", "aiter", "anext"}
# Only the package creates these, from private objects.
INTERNAL = {f"quorumlock.{name}.__init__" for name in ["Election", "Held", "Lock", "Observer"]}


def is_public(name):
    return not name.startswith("_") or (name.startswith("__") and name.strip("_") in PROTOCOLS)


def is_ours(item):
    return item.__module__.startswith("quorumlock")


def describe(item):
    if inspect.isclass(item):
        bases = [base.__name__ for base in item.__mro__[1:-1] if is_public(base.__name__)]
        return {"bases": bases, "fields": list(getattr(item, "_fields", []))}
    # The interpreter calls protocol methods, so their parameters' names do not matter.
    if not inspect.isfunction(item) or item.__name__.strip("_") in PROTOCOLS - {"init"}:
        return {}
    parameters = inspect.signature(item).parameters.values()
    named = [p for p in parameters if p.kind not in (p.VAR_POSITIONAL, p.VAR_KEYWORD)]
    return {
        "async": inspect.iscoroutinefunction(item),
        "positional": [p.name for p in named if p.kind != p.KEYWORD_ONLY],
        "keywords": [p.name for p in named if p.kind != p.POSITIONAL_ONLY],
        "required": [p.name for p in named if p.default is p.empty],
        "options": any(p.kind == p.VAR_KEYWORD for p in parameters),
    }


def members(cls):
    for base in filter(is_ours, reversed(cls.__mro__)):
        yield from dict.fromkeys(inspect.get_annotations(base)).items()
        yield from vars(base).items()


def public_api():
    api = {}
    for module in map(importlib.import_module, MODULES):
        for name in module.__all__:
            item = getattr(module, name)
            path = f"{module.__name__}.{name}"
            api[path] = describe(item)
            if inspect.isclass(item):
                api |= {f"{path}.{n}": describe(m) for n, m in members(item) if is_public(n)}
    return {name: entry for name, entry in api.items() if name not in INTERNAL}


def is_compatible(old, new):
    if new is None or old.keys() - new.keys():
        return False
    if "bases" in old:
        # A tuple that grows breaks unpacking.
        return set(old["bases"]) <= set(new["bases"]) and old["fields"] == new["fields"]
    return not old or (
        old["async"] == new["async"]
        and old["positional"] == new["positional"][: len(old["positional"])]
        and set(old["keywords"]) <= set(new["keywords"])
        and set(new["required"]) <= set(old["required"])
        and old["options"] <= new["options"]
    )


def test_released_names_and_signatures_are_kept():
    lines = (FIXTURES / "last-release/python.jsonl").read_text().splitlines()
    recorded = dict(map(json.loads, lines))
    assert len(recorded) > 100
    current = public_api()
    broken = [name for name, old in recorded.items() if not is_compatible(old, current.get(name))]
    assert broken == []


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        (lambda name, ttl=1, wait=2, *, fenced=False, label=None: None, True),
        (lambda name, ttl=1: None, False),
        (lambda name, ttl, *, fenced=False: None, False),
        (lambda name, wait=2, ttl=1, *, fenced=False: None, False),
        (lambda name, /, ttl=1, *, fenced=False: None, False),
    ],
)
def test_only_additions_are_compatible(changed, expected):
    released = describe(lambda name, ttl=1, *, fenced=False: None)
    assert is_compatible(released, describe(changed)) == expected


if __name__ == "__main__":
    for entry in sorted(public_api().items()):
        print(json.dumps(entry))
