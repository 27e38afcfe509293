"""Decorating reads only the parameters, so no annotation can make it fail."""

import inspect
import sys

import pytest

from quorumlock._locks import _names
from quorumlock._locks._signature import signature_of

# Only from 3.14 on are annotations lazy without this line.
LAZY = "" if sys.version_info >= (3, 14) else "from __future__ import annotations\n"

CALLABLES = """
def function(payment: {0}, /, retries=3, *more, note: {0} = "", **options) -> {0}: ...

@functools.wraps(function)
def wrapper(*args: {0}, **kwargs): ...

class Account:
    def __init__(self, payment: {0}): ...
    def __call__(self, payment: {0}, amount=1) -> Account: ...
    @functools.cache
    def cached(self, payment: {0}): ...
    @classmethod
    def open(cls, payment: {0}) -> Account: ...

class Savings(Account):
    def __new__(cls, payment: {0}, rate=2): return object.__new__(cls)

account = Account(1)
callables = [function, wrapper, functools.partial(function, note="late"), functools.cache(function)]
callables += [Account, Savings, account, account.__call__, account.cached, Account.open]
"""


def define(source, **names):
    exec(f"{LAZY}import functools, quorumlock\n{source}", names)
    return names


@pytest.fixture(params=["Unimported", "functools.missing", "'Account' | None", "1 / 0"])
def annotation(request):
    return request.param


def test_method_may_return_its_own_class(memory, annotation):
    source = f"""
class Account:
    @memory.locked("payment:{{payment}}")
    def charge(self, payment: {annotation}) -> Account:
        return quorumlock.current().resources
"""
    names = define(source, memory=memory)
    assert names["Account"]().charge(7) == ("payment:7",)


def test_literal_name_with_braces_is_still_checked(memory, annotation, caplog, monkeypatch):
    monkeypatch.setattr(_names, "_warned", set())  # Each case has the same code.
    source = f"""
@memory.lock("{{app}}:job")
def tagged(payment: {annotation}): return "ran"

@memory.lock("payment:{{payment}}")
def mistaken(payment: {annotation}): ...
"""
    assert define(source, memory=memory)["tagged"](7) == "ran"
    assert ["'payment'" in message for message in caplog.messages] == [True]


def test_every_kind_of_callable_keeps_its_parameters(annotation):
    def describe(signature):
        return [(p.name, p.kind, p.default) for p in signature.parameters.values()]

    plain = define(CALLABLES.format("int"))["callables"]
    failing = define(CALLABLES.format(annotation))["callables"]
    for expected, actual in zip(plain, failing, strict=True):
        assert describe(signature_of(actual)) == describe(inspect.signature(expected)), actual


UNUSUAL = """
def charge(self, payment: Unimported): ...

class Forwarding:
    def __call__(self, *args, **kwargs): ...
    def __getattr__(self, name): return getattr(charge, name)

class Static:
    __call__ = staticmethod(charge)

class Partial:
    __call__ = functools.partialmethod(charge)

callables = [Forwarding(), Static(), Partial(), Partial.__call__]
"""


def test_unusual_callable_may_name_a_type_that_is_not_imported():
    for function in define(UNUSUAL)["callables"]:
        assert "payment" in signature_of(function).parameters, function
