"""FastAPI with synchronous or asynchronous SQLAlchemy."""

import asyncio
from typing import Annotated

from fastapi import Depends, FastAPI
from fastapi.security import OAuth2PasswordBearer
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from common import VARIANT, recipe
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

    imports = dict(Annotated=Annotated, Depends=Depends, Session=Session)
    login = recipe("def current_user", engine=engine, oauth2=oauth2, find_user=find_user, **imports)
    return login["current_user"]


# ---- Routes that lock


def charge_on_pool(held, account):
    with Session(engine) as session, session.begin():
        add_to_balance(session, account)


async def answer(account):
    await asyncio.to_thread(charge_on_pool, None, account)
    yield "done"


def choose_routes():
    """Returns an application that has no login yet."""
    if VARIANT in ("async", "async_get_db"):
        return recipe(
            "AsyncSession(engine)",
            app=FastAPI(),
            asyncio=asyncio,
            AsyncSession=AsyncSession,
            engine=async_engine,
            charge_unless_charged=lambda session, account: session.run_sync(
                add_to_balance, account
            ),
        )["app"]
    if VARIANT == "bounded":
        return recipe("pool = ThreadPoolExecutor", app=FastAPI(), charge=charge_on_pool)["app"]
    if VARIANT == "stream":
        return recipe("class LockedStream", app=FastAPI(), answer=answer)["app"]

    work = recipe("import Session", engine=engine, charge_unless_charged=add_to_balance)
    return recipe("FastAPI()", charge=work["charge"])["app"]


login, routes = choose_login(), choose_routes()
app = FastAPI(dependencies=[Depends(login)], exception_handlers=routes.exception_handlers)
app.include_router(routes.router)


@app.get("/me")
def me(user: Annotated[object, Depends(login)]):
    return user.token
