//! An axum service that charges an order under its lock, and answers 503 if it cannot get the lock.
//!
//! `eval "$(quorumlock masters start)"`, then `cargo run --example web`, and in several shells at once
//! `curl -i -X POST 127.0.0.1:3000/orders/7/pay`. An argument replaces the address.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use anyhow::Context;
use axum::{Router, routing::post};
use quorumlock::config::MasterList;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use axum::extract::{Path, State};
use axum::http::{StatusCode, header::RETRY_AFTER};
use axum::response::{IntoResponse, Response};
use std::time::Duration;

#[derive(Clone)]
struct App {
    redlock: quorumlock::Redlock,
    /// Has a receiver for each running charge.
    charges: tokio::sync::watch::Sender<()>,
}

async fn pay(State(app): State<App>, Path(order): Path<u64>) -> Response {
    let lock = app.redlock.lock(format!("order:{order}"));
    let lock = lock.wait(Duration::from_secs(1));

    // A server drops the handler when its client disconnects. A task of its own finishes the charge.
    let running = app.charges.subscribe();
    let charge = tokio::spawn(async move {
        let _running = running;
        lock.while_held(|_held| charge_unless_paid(order)).await
    });
    match charge.await {
        Ok(Ok(status)) => status.into_response(),
        Ok(Err(error)) if !error.is_lost() => {
            // The lock is busy or the servers are down. After a restart, the error knows how long.
            let seconds = error.retry_after().unwrap_or_default().as_secs() + 1;
            (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, seconds)]).into_response()
        }
        // The lock was lost or the work panicked, before or after the charge.
        _ => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// Call this after the server's graceful shutdown, which waits only for connected clients.
async fn shut_down(app: App) {
    app.charges.closed().await;
    app.redlock.close(Duration::from_secs(1)).await;
}

async fn charge_unless_paid(order: u64) -> StatusCode {
    println!("charging order {order}");
    tokio::time::sleep(Duration::from_millis(400)).await; // the provider's call, with an idempotency key
    println!("charged order {order}");
    StatusCode::OK
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let masters = std::env::var("QUORUMLOCK_MASTERS").context("set QUORUMLOCK_MASTERS")?;
    let app = App {
        redlock: quorumlock::Redlock::connect(masters.parse::<MasterList>()?).await?,
        charges: tokio::sync::watch::Sender::new(()),
    };
    let service = Router::new()
        .route("/orders/{order}/pay", post(pay))
        .with_state(app.clone());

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
    shut_down(app).await;
    Ok(())
}
