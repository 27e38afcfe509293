"""The app `quorumlock.django`, and `Redlock.transaction` in a Django project."""

import textwrap

import pytest

from databases import Bank

PROJECT = """
import django.conf, django.test, psycopg
from django.core.management import call_command
from django.db import connection, transaction

options = psycopg.conninfo.conninfo_to_dict({url!r})
default = dict(ENGINE="django.db.backends.postgresql", NAME=options.pop("dbname"), OPTIONS=options)
other = dict(ENGINE="django.db.backends.sqlite3", NAME=":memory:")
django.conf.settings.configure(
    DATABASES=dict(default=default, other=other),
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "quorumlock.django"],
)
django.setup()

def pay():
    with redlock.transaction(connection, key, once="p", wait=0) as tx:
        return tx.first
"""


@pytest.fixture
def project(program, database):
    url = Bank(database, accounts=1).url
    return lambda code: program(PROJECT.format(url=url) + textwrap.dedent(code))


def test_every_test_can_use_the_same_key(project):
    project("""
        import contextlib, io, unittest
        from django.test.runner import DiscoverRunner

        class Tests:
            def test_first(self):
                self.assertEqual((pay(), pay()), (True, False))
            test_second = test_first

        class Committing(Tests, django.test.TransactionTestCase): pass
        class RollingBack(Tests, django.test.TestCase): pass

        with contextlib.redirect_stderr(io.StringIO()) as log:
            with contextlib.redirect_stdout(log):
                failures = DiscoverRunner(interactive=False).run_tests(["__main__"])
        print(log.getvalue() if failures or "Ran 4 tests" not in log.getvalue() else "ok")
    """).finish("ok\n")


def test_only_a_flush_empties_the_tables(project):
    project("""
        from django.core.management.sql import emit_post_migrate_signal

        try:
            pay()
        except quorumlock.ConfigurationError as error:
            print("quorumlock.django" in str(error))

        call_command("migrate", verbosity=0)
        call_command("migrate", database="other", verbosity=0)
        call_command("makemigrations", "quorumlock", check=True, dry_run=True, verbosity=0)
        pay()

        call_command("migrate", verbosity=0)
        emit_post_migrate_signal(0, False, "default")  # As data migrations do, for permissions.
        call_command("migrate", "quorumlock", "zero", verbosity=0)
        call_command("migrate", verbosity=0)
        call_command("flush", database="other", interactive=False)
        print(pay())

        call_command("flush", interactive=False)
        print(pay())
    """).finish("True\nFalse\nTrue\n")


def test_caught_error_is_no_commit_but_a_deliberate_rollback_is_silent(project):
    project("""
        import contextlib, pytest
        call_command("migrate", verbosity=0)

        with pytest.raises(psycopg.errors.InFailedSqlTransaction):
            with redlock.transaction(connection, key, once="p"), contextlib.suppress(Exception):
                connection.cursor().execute("SELECT 1 / 0")
        with redlock.transaction(connection, key, once="p"):
            transaction.set_rollback(True)
        print(pay())
    """).finish("True\n")


def test_call_joins_a_transaction_and_releases_before_the_callbacks(project):
    project("""
        call_command("migrate", verbosity=0)
        show = lambda: print(redlock.status(key).state)

        with redlock.transaction(connection, key):
            transaction.on_commit(show)

        with transaction.atomic():
            transaction.on_commit(show)
            print(pay(), pay())
            show()
    """).finish("free\nTrue False\nheld\nfree\n")
