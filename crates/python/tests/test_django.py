"""A lock outlasts the Django transaction that its block has written through."""

import textwrap

import psycopg
import pytest
import sqlalchemy
from sqlalchemy import orm

# `add_to_balance` reads and then writes, so only the lock keeps two requests from losing an update.
SITE = """
import concurrent.futures, django.conf, django.test, django.urls, logging, psycopg
from django.db import models, transaction
from django.http import HttpResponse

options = psycopg.conninfo.conninfo_to_dict({database!r})
default = dict(ENGINE="django.db.backends.postgresql", NAME="postgres", OPTIONS=options)
django.conf.settings.configure(
    DATABASES=dict(default=default | dict(ATOMIC_REQUESTS=True), other=default),
    ROOT_URLCONF="__main__",
    ALLOWED_HOSTS=["testserver"],
    SECRET_KEY="test",
)
django.setup()
redlock = quorumlock.Redlock({urls!r}, **{options!r})  # After the set-up, as in a project.
logging.getLogger("django.request").disabled = True

class Account(models.Model):
    name = models.TextField(primary_key=True)
    balance = models.IntegerField()

    class Meta:
        app_label, db_table = "bank", "accounts"

def add_to_balance(account):
    row = Account.objects.get(name=account)
    after_read()
    row.balance += 1
    row.save()

def after_read():
    pass

urlpatterns = [django.urls.path("<account>", lambda request, account: None)]

def serve(view):
    urlpatterns[0].callback = view

def post(_=None):
    return django.test.Client(raise_request_exception=False).post("/" + key).status_code

def state():
    return redlock.status("account:" + key).state

@redlock.locked("account:{{account}}", wait=60)
def deposit(request, account):
    add_to_balance(account)
    return HttpResponse()

def lock():
    return redlock.lock("account:" + key, wait=0)
"""


@pytest.fixture
def balance(database, key):
    """Reads the balance of the account `key`."""
    with psycopg.connect(database, autocommit=True) as db:
        db.execute("CREATE TABLE accounts (name text PRIMARY KEY, balance int)")
        db.execute("INSERT INTO accounts VALUES (%s, 0)", [key])
        yield lambda: db.execute("SELECT balance FROM accounts").fetchone()[0]
        db.execute("DROP TABLE accounts")


@pytest.fixture
def site(program, fleet, database, balance):
    """Starts a program with a Django project that has `ATOMIC_REQUESTS`."""

    def start(code, urls=fleet.urls):
        site = SITE.format(database=database, urls=urls, options=fleet.options(urls))
        return program(site + textwrap.dedent(code))

    return start


def test_decorated_view_keeps_every_update(site, balance, urls):
    code = """
        def slow_to_commit(request, account):
            response = deposit(request, account)
            time.sleep(0.005)
            return response

        serve(slow_to_commit)
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            print(list(pool.map(post, range(100))).count(200))
    """
    site(code, urls=urls).finish("100\n")
    assert balance() == 100


def test_rollback_releases_and_a_loss_rolls_back(site, balance):
    code = """
        def failing(request, account):
            deposit(request, account)
            print(state())
            raise ValueError

        serve(failing)
        print(post())
        lock().acquire().release()

        import quorumlock.testing
        logging.disable()
        with quorumlock.testing.InMemory(replacing=redlock) as masters:
            after_read = lambda: masters.steal("account:" + key)
            serve(deposit)
            print(post())
    """
    site(code).finish("held\n500\n500\n")
    assert balance() == 0


def test_callbacks_find_the_lock_free_and_the_transaction_enters_again(site, balance):
    code = """
        import celery

        @celery.Celery().task
        def task():
            deposit(None, key)

        with transaction.atomic():
            with lock():
                transaction.on_commit(lambda: print(state()))
                add_to_balance(key)
            task.apply().get()
            with redlock.lock([key, "account:" + key], wait=0):
                add_to_balance(key)
            print(state())
    """
    site(code).finish("held\nfree\n")
    assert balance() == 3


def test_savepoints(site):
    code = """
        def fail_in_savepoint(work):
            with transaction.atomic():
                work()
                transaction.set_rollback(True)

        with transaction.atomic():
            fail_in_savepoint(lambda: deposit(None, key))
            with lock():  # Waits for the release, which runs in the background.
                pass
            print(state())

            with transaction.atomic(), lock():
                fail_in_savepoint(lambda: add_to_balance(key))
                add_to_balance(key)
            fail_in_savepoint(lambda: deposit(None, key))
            print(state())
        print(state())
    """
    site(code).finish("free\nheld\nfree\n")


def test_lock_waits_for_the_databases_that_were_written(site):
    code = """
        with transaction.atomic(using="other"):
            with transaction.atomic(), lock():
                Account.objects.using("other").get()
                add_to_balance(key)
            print(state())

            with transaction.atomic(), lock():
                Account.objects.using("other").create(name="new", balance=0)
                add_to_balance(key)
            print(state())
        print(state())
    """
    site(code).finish("free\nheld\nfree\n")


def test_async_block_inside_a_transaction(site):
    code = """
        from asgiref.sync import async_to_sync, sync_to_async

        async def work():
            async with lock():
                await sync_to_async(add_to_balance)(key)

        with transaction.atomic():
            async_to_sync(work)()
            async_to_sync(work)()
            print(state())
        print(state())
    """
    site(code).finish("held\nfree\n")


def test_lock_ends_with_its_block_where_no_commit_is_announced(site):
    code = """
        import unittest

        class Test(django.test.TestCase):
            def runTest(self):
                with transaction.atomic():
                    deposit(None, key)
                    print(state())

        assert unittest.TestSuite([Test()]).run(unittest.TestResult()).wasSuccessful()

        transaction.set_autocommit(False)
        with transaction.atomic():
            deposit(None, key)
            print(state())
    """
    site(code).finish("free\nfree\n")


def test_applications_wrappers_are_undisturbed(site):
    code = """
        seen = []
        wrapper = lambda execute, sql, *rest: seen.append(sql) or execute(sql, *rest)
        with django.db.connection.execute_wrapper(wrapper), transaction.atomic():
            deposit(None, key)
        with transaction.atomic():
            deposit(None, key)
            print(len(seen), state())
    """
    site(code).finish("2 held\n")


def test_row_from_before_the_lock_is_stale_until_it_is_refreshed(site):
    code = """
        row = Account.objects.get(name=key)
        add_to_balance(key)  # As the previous holder does.
        with redlock.lock(key):
            print(row.balance)
            row.refresh_from_db()
            print(row.balance)
    """
    site(code).finish("0\n1\n")


def test_sqlalchemy_keeps_a_stale_row_even_if_it_is_queried_again(memory, database, balance, key):
    class Base(orm.DeclarativeBase):
        pass

    class Account(Base):
        __tablename__ = "accounts"
        name: orm.Mapped[str] = orm.mapped_column(primary_key=True)
        balance: orm.Mapped[int]

    engine = sqlalchemy.create_engine(
        "postgresql+psycopg://", creator=lambda: psycopg.connect(database)
    )
    with orm.Session(engine) as session:
        row = session.get(Account, key)
        with engine.begin() as previous_holder:
            previous_holder.execute(sqlalchemy.update(Account).values(balance=1))

        with memory.lock(key):
            stale = session.scalars(sqlalchemy.select(Account)).one().balance
            session.refresh(row)
            assert (stale, row.balance) == (0, 1)
    engine.dispose()
