//! A test harness with real Redis and PostgreSQL servers and fault injection.
//!
//! This crate is internal to quorumlock, and its API may change in any release.
//!
//! The API is blocking and needs no async runtime, so it also works while a test's own runtime is
//! blocked. It has no lock logic: it starts servers, injects faults and records requests.
//!
//! * [`Server`] and [`Fleet`]: server processes in temporary directories, removed on drop, with
//!   optionally adjustable wall clocks ([`Shift`]);
//! * [`Group`], [`SentinelGroup`] and [`Cluster`]: replicated servers that fail over on request;
//! * [`ClientProcess`]: a client that can be paused;
//! * [`Relay`]: a TCP proxy that logs requests and can delay, hold or drop traffic;
//! * [`ScriptedMaster`]: a real server behind a relay that replaces chosen replies;
//! * [`Postgres`], [`Database`], [`PgBouncer`] and [`Pgpool`]: a PostgreSQL server and its poolers;
//! * [`local`]: throwaway masters that outlive the process that started them.
//!
//! The replicated servers, the scripted master and PostgreSQL need the default feature `testing`.
//!
//! ```no_run
//! use quorumlock_masters::{Fleet, Relay, Rule};
//! use std::time::Duration;
//!
//! let fleet = Fleet::start(3);
//! let relay = Relay::to(fleet[2].address());
//! relay.answers(Rule::Delay(Duration::from_millis(150)));
//! fleet[0].pause();
//! let urls = [fleet[0].url(), fleet[1].url(), relay.url()];
//! # drop(urls);
//! fleet[0].resume();
//! fleet.assert_no_key("payment:4821", Duration::from_millis(500));
//! ```
//!
//! Invariants:
//! 1. A [`Server`] or [`ClientProcess`] never outlives its parent, even if the parent is killed.
//! 2. Every wait has a deadline, and its failure names what was awaited.
//! 3. Keys, values and commands are arbitrary bytes.

mod client;
mod clock;
mod fleet;
pub mod local;
mod log;
mod monitor;
mod network;
mod ports;
#[cfg(feature = "testing")]
mod postgres;
mod process;
mod program;
mod relay;
#[cfg(feature = "testing")]
mod replicated;
mod resp;
mod scratch;
#[cfg(feature = "testing")]
mod scripted;
mod sentinel_config;
mod server;
mod start;
mod wallclock;
mod wire;

pub use client::{ClientProcess, hear, say};
pub use clock::{Stopwatch, eventually, pause};
pub use fleet::Fleet;
pub use log::Request;
pub use monitor::Monitor;
pub use network::Network;
#[cfg(feature = "testing")]
pub use postgres::{Database, PgBouncer, Pgpool, Postgres, PostgresBuilder, SqlError};
pub use process::Process;
pub use program::Flavour;
pub use relay::{Answer, Close, Connections, Exchange, Relay, Rule};
#[cfg(feature = "testing")]
pub use replicated::{Cluster, Group, Migration, SentinelGroup};
pub use resp::{CommandParser, Reply};
#[cfg(feature = "testing")]
pub use scripted::{ConnectFault, Fault, FaultRule, RuleId, ScriptedMaster};
pub use server::Server;
pub use start::{ServerBuilder, StartError, TlsFiles};
pub use wallclock::Shift;
pub use wire::{CommandError, Wire};

/// The key in which lock clients store a master's admission state.
///
/// It outlives all locks, so the methods that list or count keys exclude it.
pub const MARKER: &[u8] = b"quorumlock:member";

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex and ignores poisoning, because a failing test must still clean up.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Fails the test. Only for functions that document the panic.
#[track_caller]
#[expect(
    clippy::panic,
    reason = "a harness failure fails the test; each caller documents the panic"
)]
pub(crate) fn fail(why: &str) -> ! {
    panic!("{why}")
}
