"""A throwaway MariaDB server, and new databases on it or on PostgreSQL."""

import contextlib
import os
import subprocess
import tempfile
import uuid

import sqlalchemy

import servers


@contextlib.contextmanager
def mariadb():
    """Yields the URL of a server with the default settings."""
    with servers.reserved_port() as port, tempfile.TemporaryDirectory() as folder:
        options = ["--no-defaults", f"--datadir={folder}/data", f"--tmpdir={folder}"]
        if os.geteuid() == 0:
            options.append("--user=root")

        create = ["mariadb-install-db", *options, "--auth-root-authentication-method=normal"]
        subprocess.run(create, check=True, stdout=subprocess.DEVNULL)

        options += ["--bind-address=127.0.0.1", f"--port={port}", f"--socket={folder}/socket"]
        with servers.process(["/usr/sbin/mariadbd", *options], "ready for connections"):
            yield f"mysql://root@127.0.0.1:{port}/mysql"


@contextlib.contextmanager
def engine_for(url, **options):
    url = sqlalchemy.make_url(url)
    driver = "mysql+pymysql" if url.drivername == "mysql" else "postgresql+psycopg"
    engine = sqlalchemy.create_engine(url.set(drivername=driver), **options)
    try:
        yield engine
    finally:
        engine.dispose()


class Bank:
    """A new database with one user, and with accounts that are empty."""

    def __init__(self, server, accounts):
        name = f"bank_{uuid.uuid4().hex}"
        self.url = server
        self.execute(f"CREATE DATABASE {name}")

        url = sqlalchemy.make_url(server.replace("postgres:", "postgresql:"))
        self.url = url.set(database=name).render_as_string()
        self.execute(
            "CREATE TABLE users (token varchar(40) PRIMARY KEY)",
            "INSERT INTO users VALUES ('anns-token')",
            "CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL)",
            "INSERT INTO accounts VALUES " + ",".join(f"({n}, 0)" for n in range(accounts)),
        )

    def execute(self, *statements):
        with engine_for(self.url, isolation_level="AUTOCOMMIT") as engine, engine.connect() as db:
            for statement in statements:
                db.exec_driver_sql(statement)

    def total(self):
        with engine_for(self.url) as engine, engine.connect() as db:
            return int(db.exec_driver_sql("SELECT sum(balance) FROM accounts").scalar_one())

    def count(self, table):
        with engine_for(self.url) as engine, engine.connect() as db:
            return db.exec_driver_sql(f"SELECT count(*) FROM {table}").scalar_one()
