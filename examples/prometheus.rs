//! Exports lock metrics to Prometheus.
//!
//! `eval "$(quorumlock masters start)"`, then `cargo run --example prometheus --features metrics`
//! and, while it waits for the first scrape, `curl` the address that it prints. It serves one
//! scrape and ends; a service goes on serving.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use quorumlock::Redlock;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// Histogram buckets in seconds, from a local round trip to a hold beyond the TTL.
const SECONDS: [f64; 8] = [0.001, 0.005, 0.02, 0.1, 0.5, 2.0, 10.0, 60.0];
/// Buckets for hold time divided by TTL; locks above 1 were extended.
const RATIOS: [f64; 6] = [0.01, 0.1, 0.25, 0.5, 1.0, 4.0];

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let seconds = Matcher::Suffix("_seconds".to_owned());
    let ratios = Matcher::Full("quorumlock_held_ttl_ratio".to_owned());
    let metrics = PrometheusBuilder::new()
        .set_buckets_for_metric(seconds, &SECONDS)?
        .set_buckets_for_metric(ratios, &RATIOS)?
        .install_recorder()?;
    tokio::spawn(keep_up(metrics.clone()));
    let listener = TcpListener::bind("127.0.0.1:0").await?;

    let masters = std::env::var("QUORUMLOCK_MASTERS").map_err(|_| "set QUORUMLOCK_MASTERS")?;
    let redlock = Redlock::connect(masters.split(',')).await?;
    for invoice in ["2026-1", "2026-2", "2026-3"] {
        let lock = redlock.lock(format!("invoice:{invoice}"));
        let sent = lock.while_held(async |_held| invoice).await?;
        assert_eq!(sent, invoice);
    }
    // Closing also flushes pending events to the recorder.
    let left = redlock.close(Duration::from_secs(1)).await;
    assert!(left.is_empty());

    println!("http://{}/metrics", listener.local_addr()?);
    let (scrape, _) = listener.accept().await?;
    serve(scrape, &metrics).await?;
    Ok(())
}

/// The recorder keeps every sample of a histogram until a scrape or an upkeep. Without this task, its
/// memory would grow with each lock while nobody scrapes it.
async fn keep_up(metrics: PrometheusHandle) {
    loop {
        tokio::time::sleep(Duration::from_secs(5)).await;
        metrics.run_upkeep();
    }
}

/// Answers one scrape; a service has a web framework for this.
async fn serve(mut scrape: TcpStream, metrics: &PrometheusHandle) -> std::io::Result<()> {
    let mut request = BufReader::new(&mut scrape).lines();
    while request
        .next_line()
        .await?
        .is_some_and(|line| !line.is_empty())
    {}
    let page = metrics.render();
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n",
        page.len()
    );
    scrape.write_all(head.as_bytes()).await?;
    scrape.write_all(page.as_bytes()).await?;
    scrape.shutdown().await
}
