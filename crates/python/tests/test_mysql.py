"""What the manual says of MySQL, on MariaDB with its default settings."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy
from sqlalchemy import orm, text

from databases import Bank, engine_for
from quorumlock import InvalidArgument, barriers

pytestmark = pytest.mark.wide


class Base(orm.DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "accounts"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    balance: orm.Mapped[int]


@pytest.fixture
def bank(mariadb):
    return Bank(mariadb, accounts=1)


@pytest.fixture
def engine(bank):
    with engine_for(bank.url) as engine:
        yield engine


@pytest.mark.parametrize(("begins_inside", "remaining"), [(False, 10), (True, 40)])
def test_refresh_sees_the_previous_holder_only_in_a_new_transaction(
    memory, bank, engine, begins_inside, remaining
):
    all_have_read = threading.Barrier(4)

    def deposit(_):
        with orm.Session(engine) as session:
            row = session.get(Account, 0)
            if begins_inside:
                session.commit()
            all_have_read.wait()

            # From MariaDB 11.6 on, the stale write fails instead of overwriting.
            with memory.lock("account:0"), contextlib.suppress(sqlalchemy.exc.OperationalError):
                session.refresh(row)
                row.balance += 1
                session.commit()
            all_have_read.wait()

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(deposit, range(40)))
    assert bank.total() == remaining


def test_barriers_refuse_it(memory, engine):
    with memory.lock("k", fenced=True) as held:
        for check in (lambda db: barriers.fence(db, held), lambda db: barriers.once(db, "k", "")):
            with engine.begin() as db, pytest.raises(InvalidArgument, match="need PostgreSQL"):
                check(db)


def test_own_checks_reject_a_stale_holder_and_a_repeated_payment(memory, bank, engine):
    bank.execute(
        "ALTER TABLE accounts ADD fence bigint DEFAULT 0, ADD token text",
        "CREATE TABLE payments (name varbinary(40) UNIQUE)",
    )

    def pay(held, payment):
        with engine.begin() as db:
            read = "SELECT fence, token, balance FROM accounts WHERE id = 0 FOR UPDATE"
            fence, token, balance = db.execute(text(read)).one()
            if held.fence <= fence and (held.fence, held.token) != (fence, token):
                return "stale"

            db.execute(text("INSERT INTO payments VALUES (:name)"), {"name": payment})
            write = "UPDATE accounts SET fence = :fence, token = :token, balance = :balance"
            db.execute(text(write), dict(fence=held.fence, token=held.token, balance=balance + 1))
            return "paid"

    lock = memory.lock("account:0", fenced=True)
    with lock as earlier:
        assert pay(earlier, "first") == "paid"
    with lock as later:
        with pytest.raises(sqlalchemy.exc.IntegrityError):
            pay(later, "first")
        assert pay(later, "FIRST") == "paid"  # Another key.

    assert pay(earlier, "third") == "stale"
    assert bank.total() == 2
