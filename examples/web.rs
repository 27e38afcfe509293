//! An axum service that charges an order under its lock, and tells "busy" (409) from "down" (503).
//!
//! `eval "$(quorumlock masters start)"`, then `cargo run --example web`, and in several shells at once
//! `curl -i -X POST 127.0.0.1:3000/orders/7/pay`. An argument replaces the address.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use anyhow::Context;
use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use quorumlock::{Redlock, config::MasterList};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

async fn pay(State(redlock): State<Redlock>, Path(order): Path<u64>) -> Response {
    let lock = redlock.lock(format!("order:{order}"));
    let lock = lock.wait(Duration::from_secs(1));
    // A server drops the handler when its client disconnects. A task of its own finishes the charge.
    match tokio::spawn(lock.while_held(move |_held| charge_unless_paid(order))).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) if error.is_held() => StatusCode::CONFLICT.into_response(),
        Ok(Err(error)) if !error.is_lost() => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        // The lock was lost or the work panicked, before or after the charge.
        _ => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

async fn charge_unless_paid(order: u64) -> Response {
    // Read the order and call the payment provider here, with an idempotency key.
    tokio::time::sleep(Duration::from_millis(400)).await;
    format!("order {order} is paid\n").into_response()
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let masters = std::env::var("QUORUMLOCK_MASTERS").context("set QUORUMLOCK_MASTERS")?;
    let redlock = Redlock::connect(masters.parse::<MasterList>()?).await?;
    let service = Router::new()
        .route("/orders/{order}/pay", post(pay))
        .with_state(redlock.clone());

    let mut term = signal(SignalKind::terminate())?;
    let shutdown = async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    let address = std::env::args().nth(1);
    let listener = TcpListener::bind(address.as_deref().unwrap_or("127.0.0.1:3000")).await?;
    println!("listening on {}", listener.local_addr()?);
    let server = axum::serve(listener, service);
    server.with_graceful_shutdown(shutdown).await?;
    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}
