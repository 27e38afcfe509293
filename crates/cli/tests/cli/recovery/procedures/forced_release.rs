//! A forced release while one master is quarantined and another is stalled.

use super::{operator, start, teams};
use crate::recovery::Shell;
use crate::support::copy_to_all;

#[test]
fn a_forced_release_frees_a_lock_only_on_a_quorum_that_votes() {
    let fleet = start(3);
    let patient = |shell: Shell| shell.with("MAX_TTL", "10m");
    let operator = patient(operator(&fleet.urls()));
    let [team, _] = teams(&fleet.urls()).map(patient);
    team.run("acquire stuck --ttl 9m").expect(0);
    copy_to_all(&fleet, "locks:stuck");

    fleet[0].restart();
    fleet[1].pause();
    let release = "release stuck --force --timeout 2s --connect-timeout 2s";
    operator.run(release).expect(0);
    fleet[1].resume();
    assert_ne!(team.run("run stuck --no-wait -- true").code(), 0);

    operator.run("release stuck --force").expect(0);
    team.run("run stuck --no-wait -- true").expect(0);
}
