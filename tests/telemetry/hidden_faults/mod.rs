//! A master's fault must reach the operator even though the quorum hides it from callers.

#[cfg(target_os = "linux")]
mod alerts;
#[cfg(feature = "testing")]
mod erratic;
mod service;

use crate::{ms, secs};
use quorumlock_masters::{Fleet, eventually, pause};
use service::{Load, Service, ran_as_service, total};

#[test]
fn a_leader_counts_failed_connects_to_dead_and_hung_masters() {
    if ran_as_service() {
        return;
    }

    let fleet = Fleet::start(5);
    let mut service = Service::start(&fleet.urls(), Load::Leader);
    fleet[0].kill();
    fleet[1].pause();

    for master in &fleet[..2] {
        let address = master.address().to_string();
        let is_counted = || {
            pause(ms(100));
            total(&service.scrape(), &["master_faults", &address, "connect"]) >= 2
        };
        assert!(eventually(secs(60), is_counted), "{:#?}", service.scrape());
    }
}
