"""FastAPI with synchronous or asynchronous SQLAlchemy."""

import asyncio
import functools
from typing import Annotated

from fastapi import Depends, FastAPI
from fastapi.security import OAuth2PasswordBearer
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from common import VARIANT, WAIT, recipe, redlock
from models import add_to_balance, find_user, url_with

oauth2 = OAuth2PasswordBearer("token")
Token = Annotated[str, Depends(oauth2)]

engine = create_engine(url_with("psycopg", "pymysql"))
async_engine = create_async_engine(url_with("asyncpg", "aiomysql"))


# ---- Logins


def get_db():
    with Session(engine) as session:
        yield session


async def get_async_db():
    async with AsyncSession(async_engine) as session:
        yield session


def login_on_get_db(token: Token, session: Annotated[Session, Depends(get_db)]):
    return find_user(session, token)


async def login_on_get_async_db(
    token: Token, session: Annotated[AsyncSession, Depends(get_async_db)]
):
    return await session.run_sync(find_user, token)


def own_login(token: Token):
    with Session(engine, expire_on_commit=False) as session, session.begin():
        return find_user(session, token)


async def async_login(token: Token):
    async with AsyncSession(async_engine) as session:
        return await session.run_sync(find_user, token)


def choose_login():
    if VARIANT == "get_db":
        return login_on_get_db
    if VARIANT == "async_get_db":
        return login_on_get_async_db
    if VARIANT == "async":
        return async_login
    return own_login


# ---- Routes that lock


def charge_on_pool(held, account):
    with Session(engine) as session, session.begin():
        add_to_balance(session, account)


async def answer(account):
    await asyncio.to_thread(charge_on_pool, None, account)
    yield "done"


async def pay_async(account: int):
    async with redlock.lock(f"account:{account}", wait=WAIT):
        async with AsyncSession(async_engine) as session, session.begin():
            await session.run_sync(add_to_balance, account)


def choose_routes():
    """Returns an application that has no login yet."""
    app = recipe("FastAPI()")["app"]
    if VARIANT in ("async", "async_get_db"):
        app.post("/accounts/{account}")(pay_async)
    elif VARIANT == "bounded":
        recipe("pool = ThreadPoolExecutor", app=app, charge=charge_on_pool)
    elif VARIANT == "stream":
        recipe("class LockedStream", app=app, answer=answer)
    else:
        recipe("run_in_thread(charge", app=app, charge=functools.partial(charge_on_pool, None))
    return app


login, routes = choose_login(), choose_routes()
app = FastAPI(dependencies=[Depends(login)], exception_handlers=routes.exception_handlers)
app.include_router(routes.router)


@app.get("/me")
def me(user: Annotated[object, Depends(login)]):
    return user.token
