//! Many callers against rslock on five local masters: without persistence, with `appendfsync always`,
//! and with eviction.

use crate::load::{Figures, Load, Side};
use crate::parts::evicting;
use crate::report::Report;
use quorumlock::Redlock;
use quorumlock_masters::{Fleet, Server, ServerBuilder};
use rslock::LockManager;

/// The ratios to rslock with 1, 64 and 512 tasks.
async fn compare(title: &str, settings: ServerBuilder) -> [Figures; 3] {
    let fleet = Fleet::with(5, |_| settings.clone()).unwrap();
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    let rslock = LockManager::new(fleet.urls());

    let with = async |tasks| {
        println!("{title}, {tasks} tasks");
        let ours = Side("quorumlock", &redlock, &fleet);
        let theirs = Side("rslock", &rslock, &fleet);
        Load::of(tasks).compare(ours, theirs).await
    };
    [with(1).await, with(64).await, with(512).await]
}

#[tokio::main]
pub(super) async fn run(report: &mut Report) {
    let [one, some, many] = compare("without persistence", Server::builder()).await;
    report.at_most("acquire p50, one task, ratio", one.acquire_p50, 1.6);
    report.at_least("cycles/s, 64 tasks, ratio", some.rate, 1.4);
    report.at_least("cycles/s, 512 tasks, ratio", many.rate, 2.4);
    report.at_most("client CPU, 512 tasks, ratio", many.client_cpu, 0.33);

    // These ratios have no limits, since they depend on the disk of the temporary directory.
    let persistent = Server::builder().persistent();
    let always = persistent.args(["--appendfsync", "always"]);
    compare("appendfsync always", always).await;

    // `evicting` limits what the ledger costs.
    compare("volatile-lru", evicting::settings("volatile-lru")).await;
}
