//! An ordinary application of axum and sqlx, with the recipe of `docs/recipes.md`.
//!
//! `../common.py` describes what all these applications do. The argument is the port.

use axum::Router;
use axum::extract::{FromRequestParts, Path, State};
use axum::http::{StatusCode, header::AUTHORIZATION, request::Parts};
use axum::routing::{get, post};
use quorumlock::{Error, Lock, Redlock};
use sqlx::{AnyConnection, AnyPool, AssertSqlSafe, query, query_scalar};
use std::io::Write;
use std::time::Duration;
use std::{env, fs, io};
use tokio::net::TcpListener;

#[derive(Clone)]
struct App {
    redlock: Redlock,
    pool: AnyPool,
    begins_early: bool,
}

struct User(String);

impl FromRequestParts<App> for User {
    type Rejection = StatusCode;

    async fn from_request_parts(request: &mut Parts, app: &App) -> Result<Self, StatusCode> {
        let header = request.headers.get(AUTHORIZATION);
        let token = header.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));

        // The two databases have different placeholders, so the comparison is made here.
        let users = query_scalar::<_, String>("SELECT token FROM users").fetch_all(&app.pool);
        let mut users = users.await.map_err(internal)?.into_iter();
        let user = users.find(|user| Some(user.as_str()) == token);
        user.map(Self).ok_or(StatusCode::UNAUTHORIZED)
    }
}

fn internal(error: impl std::fmt::Display) -> StatusCode {
    eprintln!("{error}");
    StatusCode::INTERNAL_SERVER_ERROR
}

fn record_arrival() -> io::Result<()> {
    let file = fs::File::options()
        .create(true)
        .append(true)
        .open("arrivals");
    file?.write_all(b".")
}

async fn balance_of(db: &mut AnyConnection, account: i32) -> sqlx::Result<i32> {
    let select = format!("SELECT balance FROM accounts WHERE id = {account}");
    query_scalar(AssertSqlSafe(select)).fetch_one(db).await
}

async fn add_to_balance(db: &mut AnyConnection, account: i32) -> sqlx::Result<()> {
    let balance = balance_of(db, account).await? + 1;
    let update = format!("UPDATE accounts SET balance = {balance} WHERE id = {account}");
    query(AssertSqlSafe(update)).execute(db).await.map(drop)
}

async fn deposit(lock: Lock, pool: AnyPool, account: i32) -> Result<sqlx::Result<()>, Error> {
    let lock = lock.wait(Duration::from_secs(10));
    lock.while_held(async |_held| {
        let mut transaction = pool.begin().await?;
        add_to_balance(&mut transaction, account).await?;
        transaction.commit().await
    })
    .await
}

/// The mistake that `docs/library.md` lists.
async fn deposit_beginning_early(lock: Lock, pool: AnyPool, account: i32) -> anyhow::Result<()> {
    let mut transaction = pool.begin().await?;
    balance_of(&mut transaction, account).await?;
    record_arrival()?;

    let _guard = lock.wait(Duration::from_secs(10)).acquire().await?;
    add_to_balance(&mut transaction, account).await?;
    Ok(transaction.commit().await?)
}

async fn pay(State(app): State<App>, _: User, Path(account): Path<i32>) -> Result<(), StatusCode> {
    let lock = app.redlock.lock(format!("account:{account}"));
    let work = tokio::spawn(async move {
        if app.begins_early {
            return deposit_beginning_early(lock, app.pool, account).await;
        }

        record_arrival()?;
        Ok(deposit(lock, app.pool, account).await??)
    });
    work.await.map_err(internal)?.map_err(internal)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    sqlx::any::install_default_drivers();
    let app = App {
        redlock: Redlock::builder().with_env()?.connect().await?,
        pool: AnyPool::connect(&env::var("DATABASE_URL")?).await?,
        begins_early: env::var("VARIANT")? == "begin_early",
    };
    let service = Router::new()
        .route("/accounts/{account}", post(pay))
        .route("/me", get(async |User(token)| token))
        .with_state(app);

    let port = env::args().nth(1).unwrap_or_default();
    let listener = TcpListener::bind(format!("127.0.0.1:{port}")).await?;
    println!("listening");
    Ok(axum::serve(listener, service).await?)
}
