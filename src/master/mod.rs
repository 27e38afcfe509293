//! One master: its address, handshake, key names, commands, replies and faults.
//!
//! This layer knows nothing of quorums or other masters.

pub(crate) mod commands;
pub(crate) mod eviction;
mod fault;
mod group;
mod keys;
pub mod keyspace;
pub mod layout;
#[cfg(feature = "testing")]
mod memory;
mod net;
mod quoted;
pub(crate) mod restart;

pub(crate) use commands::counters::{Floors, raise, restore, spread};
pub(crate) use commands::entry::Entry;
pub use commands::entry::KeyState;
pub use commands::holder::Holder;
pub(crate) use commands::merge::merge;
pub(crate) use commands::period::{IfUnrecorded, period_record, stored_record};
pub(crate) use commands::primitive::{DeleteCommand, NotifyMode, Primitive, primitive_for};
pub(crate) use commands::read_lock::Listed;
pub(crate) use commands::scripts::Script;
pub use fault::{Fault, FaultKind, Reason};
pub(crate) use group::{Confirmation, Group, Survey, links};
pub(crate) use keys::{Key, Keys};
pub(crate) use layout::*;
#[cfg(all(test, feature = "testing"))]
pub(crate) use memory::{Front, Snapshot, Stream, script_name};
#[cfg(feature = "testing")]
pub(crate) use memory::{Memory, Route};
pub use net::address::MasterAddress;
use net::address::same_address;
pub(crate) use net::connect::{Connected, Extras, Identity, probe_delete_command, send_all};
pub(crate) use net::endpoint::Endpoint;
pub(crate) use net::subscriber::{Push, Subscriber};
pub(crate) use quoted::Quoted;
pub use quoted::Text;
pub use restart::cause::QuarantineCause;
pub(crate) use restart::check::{AdmissionCheck, Erased, MarkerCheck};
pub(crate) use restart::evicted::{EvictionReading, EvictionWatch};
pub(crate) use restart::marker::{ServerReport, own_time, server_time, swap, swapped, time_or_own};
#[cfg(any(test, fuzzing))]
pub(crate) use {net::connect::field as info_field, net::subscriber::parse_push};

/// Builds a command from its arguments.
pub(crate) fn ask(words: &[&[u8]]) -> redis::Cmd {
    let mut cmd = redis::Cmd::new();
    for word in words {
        cmd.arg(*word);
    }
    cmd
}
