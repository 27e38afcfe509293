"""The manual's advice on Django's transactions and on stale rows, on PostgreSQL."""

import textwrap

import psycopg
import pytest
import sqlalchemy
from sqlalchemy import orm

from test_recipes import snippet

# `add_to_balance` reads and then writes, so only the lock keeps two requests from losing an update.
SITE = """
import concurrent.futures, django.conf, django.test, django.urls, logging, psycopg
from django.db import models, transaction
from django.http import HttpResponse

options = psycopg.conninfo.conninfo_to_dict({database!r})
default = dict(ENGINE="django.db.backends.postgresql", NAME="postgres", OPTIONS=options)
django.conf.settings.configure(
    DATABASES=dict(default=default | dict(ATOMIC_REQUESTS=True)),
    ROOT_URLCONF="__main__",
    ALLOWED_HOSTS=["testserver"],
    SECRET_KEY="test",
)
django.setup()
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
"""
RECIPE = snippet("def deposit") + "serve(deposit)\n"


@pytest.fixture
def balance(database, key):
    """Reads the balance of the account `key`."""
    with psycopg.connect(database, autocommit=True) as db:
        db.execute("CREATE TABLE accounts (name text PRIMARY KEY, balance int)")
        db.execute("INSERT INTO accounts VALUES (%s, 0)", [key])
        yield lambda: db.execute("SELECT balance FROM accounts").fetchone()[0]
        db.execute("DROP TABLE accounts")


@pytest.fixture
def site(program, database, balance):
    """Starts a program with a Django project that has `ATOMIC_REQUESTS`."""

    def start(*parts, **options):
        code = "".join(map(textwrap.dedent, parts))
        return program(SITE.format(database=database) + code, **options)

    return start


def test_recipe_keeps_every_update(site, balance, urls):
    code = """
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            print(list(pool.map(post, range(100))).count(200))
    """
    site(RECIPE, code, urls=urls).finish("100\n")
    assert balance() == 100


def test_recipe_frees_the_lock_after_a_rollback_unlike_on_commit(site, balance):
    code = """
        def add_to_balance(account, add=add_to_balance):
            add(account)
            raise ValueError

        print(post(), state())

        def with_on_commit(request, account):
            held = redlock.lock("account:" + account).acquire()
            transaction.on_commit(held.release)
            add_to_balance(account)

        serve(with_on_commit)
        print(post(), state())
    """
    site(RECIPE, code).finish("500 free\n500 held\n")
    assert balance() == 0


@pytest.mark.parametrize(
    "outer", ["transaction.non_atomic_requests(transaction.atomic(view))", "view"]
)
def test_lock_inside_a_transaction_loses_an_update(site, balance, outer):
    """The transaction is that of `atomic` or of `ATOMIC_REQUESTS`."""
    code = f"""
        reads = []

        def after_read():
            reads.append(True)
            if len(reads) == 2:
                both_have_read.set()

        def view(request, account):
            with redlock.lock("account:" + account):
                add_to_balance(account)
            both_have_read.wait()  # The commit is slow.
            return HttpResponse()

        both_have_read = threading.Event()
        serve({outer})
        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            print(*pool.map(post, range(2)))
    """
    site(code).finish("200 200\n")
    assert balance() == 1


def test_lock_outside_a_transaction_lasts_until_the_commit(site):
    code = f"""
        payment = "account:" + key

        def charge_unless_charged(payment):
            transaction.on_commit(lambda: print(state()))

        exec({snippet("commits, then releases")!r})
    """
    site(code).finish("held\n")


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
