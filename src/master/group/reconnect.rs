//! Connects to the primary that discovery names or, if no Sentinel names any, to the last known one.
//!
//! The latter is as safe as a connection that never broke, for two reasons:
//!
//! 1. Its writes are [confirmed](super::confirm), so it grants nothing once it is replaced. With
//!    `replicas=0` only the Sentinels tell, so it is not tried.
//! 2. It must be the same process. Its address may have passed to the primary of another group, whose
//!    own replicas would confirm a lock that is held here.
//!
//! A Cluster needs none of this, because discovery asks its last known nodes.

use super::Group;
use crate::config::Topology;
use crate::config::group::Node;
use crate::master::net::connect::connect;
use crate::master::{Connected, Endpoint, Extras, Fault};
use crate::sys::lock;
use std::time::Duration;

impl Group {
    /// Connects to the primary, and returns its address if discovery has supplied one. `endpoint` is
    /// that of the URL's first host. The other arguments are those of [`connect`].
    ///
    /// # Cancel safety
    /// Dropping the future closes what was opened.
    pub(crate) async fn connect(
        &self,
        endpoint: &Endpoint,
        extras: Extras<'_>,
        timeout: Duration,
        on_end: impl Fn() + Clone + Send + Sync + 'static,
    ) -> Result<(Connected, Option<Node>), Fault> {
        let located = Box::pin(self.locate(endpoint, timeout)).await;
        let primary = self.primary();
        let discovery_fault = match located {
            Ok(located) => {
                let connected = connect(&located, self, None, extras, timeout, on_end).await?;
                if connected.objection.is_none() {
                    *lock(&self.last_primary) =
                        primary.clone().zip(connected.identity.run_id.clone());
                }
                return Ok((connected, primary));
            }
            Err(fault) => fault,
        };

        // Nobody has named a primary, so fall back to the last known one.
        let may_return = self.config.topology == Topology::Sentinel && self.confirms();
        let last = lock(&self.last_primary).clone();
        // The Sentinels may have named a successor before they fell silent.
        let last = last.filter(|(node, _)| may_return && Some(node) == primary.as_ref());
        let Some((node, run_id)) = last else {
            return Err(discovery_fault);
        };

        // The handshake refuses any other process than the one with this `run_id`.
        let endpoint = endpoint.at(&node);
        let connecting = connect(&endpoint, self, Some(&run_id), extras, timeout, on_end);
        let fault = match Box::pin(connecting).await {
            Ok(connected) => match connected.objection {
                None => return Ok((connected, primary)),
                Some(fault) => fault,
            },
            Err(fault) => fault,
        };
        Err(discovery_fault.followed_by(&format!("the last known primary, {node}: {fault}")))
    }
}
