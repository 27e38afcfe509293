//! Masters to lock on: real servers, a relay that spoils the network, and a scripted master.
//!
//! Everything here blocks and needs no async runtime, so it serves tests of any kind, also while their own runtime is
//! stuck. It knows nothing of locks, tokens or quorums: it starts servers, breaks them, and says what they were sent.
//!
//! * [`Server`] and [`Fleet`]: processes of the caller's own, in their own folders, gone when dropped; their wall clocks
//!   can be made to jump ([`Shift`]);
//! * [`ClientProcess`]: a client that can be stopped and killed;
//! * [`Relay`]: a TCP proxy that delays, holds, drops and cuts, and logs each request;
//! * [`ScriptedMaster`]: a real server behind a proxy that replaces chosen replies;
//! * [`Postgres`] and [`Database`]: the database that an application already has, and [`PgBouncer`] before it;
//! * [`local`]: throwaway masters that outlive the process that started them.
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
//! Invariants
//! 1. No process started by [`Server`] or [`ClientProcess`] outlives the process that started it, not even when that one is killed.
//! 2. No call waits without an end: every wait has a deadline, and its failure says what was waited for.
//! 3. Keys, values and commands are bytes, any bytes.

mod client;
mod clock;
mod fleet;
mod lateness;
pub mod local;
mod log;
mod monitor;
mod network;
mod ports;
mod postgres;
mod process;
mod program;
mod relay;
mod resp;
mod scripted;
mod server;
mod start;
mod wallclock;
mod wire;

pub use client::{ClientProcess, hear, say};
pub use clock::{Stopwatch, eventually, pause, since_boot};
pub use fleet::Fleet;
pub use lateness::lateness;
pub use log::Request;
pub use monitor::Monitor;
pub use network::Network;
pub use postgres::{Database, PgBouncer, Postgres, PostgresBuilder, SqlError};
pub use process::Process;
pub use program::Flavour;
pub use relay::{Answer, Close, Connections, Exchange, Relay, Rule};
pub use resp::{CommandParser, Reply};
pub use scripted::{
    ConnectFault, Fault, FaultRule, RuleId, ScriptCall, ScriptedMaster, Store, WRONG_TYPE,
};
pub use server::Server;
pub use start::{ServerBuilder, StartError, TlsFiles};
pub use wallclock::Shift;
pub use wire::{CommandError, Wire};

/// The key under which lock clients keep what they know of a master itself.
///
/// It stays when every lock is gone, so that what counts keys leaves it out.
pub const MARKER: &[u8] = b"quorumlock:member";

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, also after a thread panicked while holding it: a failing test must still clean up.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Ends a test with what went wrong; for the calls whose documentation says that they panic.
#[track_caller]
#[expect(
    clippy::panic,
    reason = "a harness call that cannot do its work fails its test; each such call documents it"
)]
pub(crate) fn fail(why: &str) -> ! {
    panic!("{why}")
}
