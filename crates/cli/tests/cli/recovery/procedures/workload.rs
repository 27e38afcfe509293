//! Teams that keep taking a fenced lock, and trying to take it a second time, while a procedure runs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::recovery::Shell;
use crate::support::{output, run};

/// Prints the token, and fails if a rival gets the lock too. The rival must not know of its
/// parent's lock, so that it asks the masters.
const WORK: &str = r#"
    echo "$QUORUMLOCK_FENCE"
    unset QUORUMLOCK_ENCLOSING
    "$0" run account --no-wait -- true 2>/dev/null && exit 42
    sleep 0.1
"#;

/// Runs `procedure` beside the `teams`, and returns the errors of their refused requests.
///
/// Panics at a second holder, or at a token that does not grow.
pub(super) fn refusals_during(teams: &[Shell], procedure: impl FnOnce()) -> Vec<String> {
    /// Ends the teams' work also if the procedure panics.
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let stop = Stop(&is_over);
        let is_over = &is_over;
        let start = |team| scope.spawn(move || work(team, is_over));
        let workers = Vec::from_iter(teams.iter().map(start));
        procedure();
        drop(stop);

        let refusals = workers.into_iter().map(|worker| worker.join().unwrap());
        refusals.flatten().collect()
    })
}

/// As [`refusals_during`], for a procedure that must not pause locks.
#[track_caller]
pub(super) fn assert_undisturbed(teams: &[Shell], procedure: impl FnOnce()) {
    assert_eq!(refusals_during(teams, procedure), [""; 0]);
}

/// Its last request begins after the procedure has ended, and must succeed.
fn work(team: &Shell, is_over: &AtomicBool) -> Vec<String> {
    let program = env!("CARGO_BIN_EXE_quorumlock");
    let mut refusals = Vec::new();
    let mut last_token = 0;

    loop {
        let is_last = is_over.load(Ordering::Relaxed);
        // A wait below the maximum TTL covers a late release, but no quarantine.
        let options = "account --fenced --wait 2s --grace 0";
        let said = output(team.command(), run(options, &["sh", "-c", WORK, program]));
        assert_ne!(said.code(), 42, "a second holder: {said:?}");

        if let Ok(token) = said.out.trim().parse::<u64>() {
            assert!(token > last_token, "{token} follows {last_token}");
            last_token = token;
        }
        if is_last {
            said.expect(0);
            return refusals;
        }
        if said.code() != 0 {
            refusals.push(said.err);
        }
    }
}
