//! A replicated group that acts as one master (rule R31 in `VERIFICATION.md`).
//!
//! Safety rests on [confirmed writes](confirm), and on the quarantine of a primary that is new or
//! [may have been replaced](links). [Discovery](discovery) must stay within the group, where a wrong address only costs time.

mod confirm;
mod discovery;
pub(crate) mod links;
mod reconnect;

pub(crate) use confirm::{Confirmation, Survey};

use super::keys::hash_tag;
use super::{Fault, FaultKind, Floors};
use crate::config::Topology;
use crate::config::group::{GroupConfig, Node};
use crate::quorum::MARKER_KEY;
use redis::Value;
use std::sync::Mutex;

/// How one master is replicated. The default is an independent server.
#[derive(Default)]
pub(crate) struct Group {
    config: GroupConfig,
    /// In a Cluster, the prefix's hash tag with its braces.
    tag: Vec<u8>,
    floors: Floors,
    found: Mutex<discovery::Found>,
    /// The address and `run_id` of the latest primary that accepted a connection.
    last_primary: Mutex<Option<(Node, String)>>,
}

impl Group {
    /// Fails for a Cluster if `prefix` has no hash tag.
    pub(crate) fn new(config: GroupConfig, prefix: &[u8]) -> Result<Self, String> {
        let tag = match config.topology {
            Topology::Cluster => hash_tag(prefix).ok_or(
                "in a Cluster all keys must share a slot, so the prefix needs a hash tag: a name \
                 in braces, as in the prefix '{locks}:'. All clients must use the same prefix",
            )?,
            Topology::Single | Topology::Sentinel => &[],
        };
        Ok(Self {
            config,
            tag: tag.to_vec(),
            floors: Floors::with_tag(tag),
            found: Mutex::default(),
            last_primary: Mutex::default(),
        })
    }

    /// Whether the URL has `replicas`, and so says that another server can take over.
    pub(crate) fn can_fail_over(&self) -> bool {
        self.config.replicas.is_some()
    }

    /// The URL's number of replicas.
    pub(crate) fn replicas(&self) -> u8 {
        self.config.replicas.unwrap_or(0)
    }

    /// Whether only its name leads to a new primary, and an old one can still grant locks.
    pub(crate) fn follows_name(&self) -> bool {
        self.config.topology == Topology::Single && !self.confirms()
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.config.topology == Topology::Cluster
    }

    /// Whether both are sent the same commands for the same requests.
    pub(crate) fn encodes_like(&self, other: &Self) -> bool {
        self.config.replicas == other.config.replicas && self.tag == other.tag
    }

    /// The key of a record about the whole master.
    pub(crate) fn key(&self, name: &str) -> Vec<u8> {
        [name.as_bytes(), &self.tag].concat()
    }

    pub(crate) fn floors(&self) -> &Floors {
        &self.floors
    }

    pub(crate) fn marker_key(&self) -> Vec<u8> {
        self.key(MARKER_KEY)
    }

    /// Whether this master can store the records of the lock `key`: in a Cluster, only those of its tag.
    pub(crate) fn serves(&self, key: &[u8]) -> bool {
        !self.is_cluster() || hash_tag(key) == Some(&self.tag)
    }

    /// In a Cluster, makes a redirect the transient failure of its whole request.
    pub(crate) fn classify(&self, result: Result<Value, Fault>) -> Result<Value, Fault> {
        if !self.is_cluster() {
            return result;
        }
        let result = result.map_err(Fault::in_cluster)?;
        for value in result.as_sequence().unwrap_or_default() {
            if let Value::ServerError(error) = value {
                let fault = Fault::from_redis(error.clone().into()).in_cluster();
                if fault.kind() == FaultKind::Redirected {
                    return Err(fault);
                }
            }
        }
        Ok(result)
    }
}
