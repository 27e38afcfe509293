"""The tables for SQLAlchemy."""

from sqlalchemy import orm

from common import DATABASE_URL, record_arrival


class Base(orm.DeclarativeBase):
    pass


class User(Base):
    __tablename__ = "users"
    token: orm.Mapped[str] = orm.mapped_column(primary_key=True)

    is_authenticated = True  # For Flask-Login.


class Account(Base):
    __tablename__ = "accounts"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    balance: orm.Mapped[int]


def url_with(postgresql, mysql):
    """The database's URL, with one of these drivers."""
    scheme, rest = DATABASE_URL.split(":", 1)
    return f"{scheme}+{mysql if scheme == 'mysql' else postgresql}:{rest}"


def find_user(session, token):
    user = session.get_one(User, token)
    record_arrival()
    return user


def add_to_balance(session, account):
    """Reads and then writes, so only the lock keeps two requests from losing an update."""
    session.get_one(Account, account).balance += 1
