//! Reads the markers of quarantined masters again, before a wait gives up because of them.
//!
//! The regular checks notice an operator's admission up to a second late, which is all that such a
//! wait lasts.
//!
//! Invariant: any number of waits cost a master one reading per [`MIN_INTERVAL`].

use super::admission::AdmissionDriver;
use crate::engine::shared::until;
use crate::master::FaultKind;
use crate::quorum::Moment;
use crate::sys::clock;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::sync::Mutex;

/// The waits that are due within this time share a reading, and so end that much later at most.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct QuarantineCheck {
    /// When the latest reading began. Locked during a reading, so that others wait for its result.
    read_at: Mutex<Option<Moment>>,
}

impl QuarantineCheck {
    /// Returns once the verdicts show every admission from before `since`, on the masters that answer.
    pub(super) async fn run(&self, admission: &AdmissionDriver, since: Moment) {
        let mut read_at = self.read_at.lock().await;
        match *read_at {
            Some(latest) if latest >= since => return,
            Some(latest) => tokio::time::sleep(clock::now().until(latest.plus(MIN_INTERVAL))).await,
            None => {}
        }

        let (engine, now) = (&admission.engine, clock::now());
        *read_at = Some(now);

        let is_quarantined = |master: &usize| {
            let links = engine.links();
            let vote = links.check_voter(*master, now);
            links[*master].is_responsive()
                && vote.is_err_and(|fault| fault.kind() == FaultKind::Quarantined)
        };
        let masters = (0..engine.quorum_config.masters).filter(is_quarantined);
        let readings = join_all(masters.map(|master| admission.refresh(master)));
        until(engine.connect_deadline(), readings).await;
    }
}
