//! Each kind of lock under 512 tasks, against the plain lock. And readers of one name in one handle or ten.

use crate::clients::{Client, Kind, Request, Work};
use crate::load::{Load, Side};
use crate::report::Report;
use quorumlock::Redlock;
use quorumlock_masters::Fleet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Each kind, and its lowest rate relative to the plain lock that is no regression.
const KINDS: [(&str, Request, f64); 4] = [
    ("permit", |it, name| it.lock(name).permits(4), 0.7),
    ("fenced", |it, name| it.lock(name).fenced(), 0.5),
    ("labelled", |it, name| it.lock(name).label("bench"), 0.33),
    ("read lock", |it, name| it.lock(name).shared(), 0.4),
];

/// Readers of one name, which use these handles in turn.
#[derive(Clone)]
struct Readers(Arc<[Kind]>);

impl Client for Readers {
    async fn cycle(&self, name: &str, work: impl Work) {
        static TURN: AtomicUsize = AtomicUsize::new(0);
        let handle = &self.0[TURN.fetch_add(1, Ordering::Relaxed) % self.0.len()];
        handle.cycle(name, work).await;
    }
}

#[tokio::main]
pub(super) async fn run(report: &mut Report) {
    let fleet = Fleet::start(5);
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    let load = Load::of(512);

    for (title, request, limit) in KINDS {
        println!("{title}");
        let kind = Kind(redlock.clone(), request);
        let plain = Side("plain", &redlock, &fleet);
        let ratios = load.compare(Side(title, &kind, &fleet), plain).await;
        report.at_least(&format!("cycles/s, {title}, ratio"), ratios.rate, limit);
    }

    println!("readers of one name");
    let mut handles = Vec::new();
    for _ in 0..10 {
        let handle = Redlock::connect(fleet.urls()).await.unwrap();
        handles.push(Kind(handle, |it, _| it.lock("hot").shared()));
    }
    let one = Readers(handles[..1].into());
    let ten = Readers(handles.into());
    let apart = Side("ten handles", &ten, &fleet);
    load.compare(Side("one handle", &one, &fleet), apart).await;
}
