//! Every check of the client simulation catches a bug that is planted in the client.
//!
//! By default, checks that each bug can be planted. With `--ignored`, plants all of them in one copy,
//! each behind a switch, so that it is compiled only once.
#![expect(clippy::print_stdout, reason = "shows the plan that catches each bug")]

use crate::files::{read, report, root, sources};
use crate::planted::{cargo_in, copy_sources};
use std::fs;

/// The check that must fail, an expression of the client, and what replaces it.
const BUGS: &[(&str, &str, &str)] = &[
    // A semaphore has one slot too many.
    ("Holders", "(0..permits)", "(0..permits + 1)"),
    // A quarantined master votes.
    ("Holders", "end > now", "false"),
    // A master that can evict keeps no ledger.
    (
        "Backing",
        "eviction == Eviction::Never && !identity.may_be_proxy",
        "true",
    ),
    // A master votes although its ledger is new.
    (
        "Holders",
        "by_marker.after_ledger(self.view(master), now)",
        "by_marker",
    ),
    // One replica confirms a write, however large the group is.
    ("Backing", "replicas.div_ceil(2)", "1"),
    // Nobody is woken when a lock expires.
    ("Loss", "self.announce_loss(loss, Some(due))", "()"),
    // A holder is reported as an outage.
    ("Report", "!answers.iter().any(is_denial)", "true"),
    // A waiter names a queue that it has not seen.
    ("Report", "matches!(position, Position::Behind(_))", "true"),
    // A lost counter is trusted.
    ("Fences", "counters.intact.remove(master)", "()"),
    // An explicit repair does not copy the highest counters.
    (
        "Fences",
        "all.len() == 1 || !repaired.iter().all(Answer::is_granted)",
        "true",
    ),
    // A finished period is not recorded.
    ("Periods", "self.complete_period(period).await", "Ok(())"),
    // A cancelled attempt is not rolled back.
    ("Cleanup", "self.core.send(Request::RollBack(claim))", "()"),
    // A delete that was in flight is not repeated on the next socket.
    ("Cleanup", "self.cleanup.handle_disconnected()", "()"),
    // A writer without a quorum keeps its marks.
    (
        "Progress",
        "self.waiter.wants_marks()",
        "self.waiter.is_next()",
    ),
    // A client that cannot win goes on setting keys.
    (
        "Progress",
        "cx.links.is_lagging(self.requests.timeout, now)",
        "false",
    ),
    // Readers and permits go one at a time.
    ("Latency", "self.share_room()", "()"),
    // A slow master is not recognized.
    (
        "Latency",
        "Slowness::judge(usable, &latencies, now)",
        "Slowness::judge(Members::NONE, &latencies, now)",
    ),
    // A master that loses packets keeps the queue.
    (
        "Latency",
        "cx.links.slowness(usable, now)",
        "cx.links.slowness(usable, Moment::MAX)",
    ),
    // A new lock is not extended.
    ("Lease", "cx.watchdog.schedule(&lock, now)", "()"),
    // An attempt ignores the end of the wait.
    ("Deadline", "Some(self.budget.deadline(clock))", "None"),
    // A new marker's maximum TTL is chosen from old readings.
    ("Lockout", "editor.is_changing()", "false"),
    // A wrong maximum TTL is never corrected.
    ("Lockout", "!editor.accepts(marker.max_ttl)", "false"),
    // A repair never succeeds.
    (
        "Procedure",
        "self.repair_periods(master).await",
        "Err::<(), _>(Fault::new(FaultKind::Timeout))",
    ),
    // A holder does not object to a roll call.
    (
        "Holders",
        "lock.claim.granted.get().contains(master)",
        "false",
    ),
    // Every flush starts a quarantine.
    ("Lockout", "!is_known_process", "true"),
    // A request fails during a roll call.
    ("Lockout", "state.machine.awaits_roll_call(now)", "false"),
    // A group's grant counts without a confirmation.
    ("Holders", "&unconfirmed", UNCONFIRMED_GRANT),
    // A group's extension counts without a confirmation.
    (
        "Holders",
        "&unconfirmed",
        "if matches!(request.command, Command::Extend { .. }) { &None } else { &unconfirmed }",
    ),
    // A quarantine starts while the old primary still has a majority.
    (
        "Holders",
        "matches!(self.reply_to, ReplyTo::Task(_))",
        "false",
    ),
    // A failover and back goes unnoticed on an open connection.
    ("Holders", "request.is_denied(&result)", "true"),
    // A primary that regains its majority is not quarantined.
    ("Holders", "usize::from(replicas / 2)", "0"),
    // A replica that has left counts as one that stayed.
    ("Holders", "line.acknowledged > offset", "true"),
    // A client follows another Cluster.
    ("Backing", "ids.is_disjoint(known)", "false"),
];

const UNCONFIRMED_GRANT: &str = "if request.creates().is_some() { &None } else { &unconfirmed }";

/// The bugs that random plans rarely show, each with the test whose plan does. A bug is named by
/// its expression, or by its replacement if another bug has the same expression.
const PINNED: &[(&str, &str)] = &[
    (UNCONFIRMED_GRANT, "a_stale_primary_grants_no_new_lock"),
    (
        "matches!(self.reply_to, ReplyTo::Task(_))",
        "a_quarantine_starts_only_when_the_old_primary_has_lost_its_majority",
    ),
    (
        "matches!(position, Position::Behind(_))",
        "a_competing_call_is_not_reported_as_a_queue",
    ),
    (
        "cx.links.is_lagging(self.requests.timeout, now)",
        "distant_clients_do_not_starve_a_near_one",
    ),
    (
        "all.len() == 1 || !repaired.iter().all(Answer::is_granted)",
        "tokens_grow_when_five_masters_become_three",
    ),
];

/// The bugs that show only on masters that evict, which have a search of their own.
const ON_EVICTING_MASTERS: &[&str] = &[
    "eviction == Eviction::Never && !identity.may_be_proxy",
    "by_marker.after_ledger(self.view(master), now)",
];

/// The file that has `expression`, if it occurs exactly once.
fn file_of(expression: &str) -> Option<String> {
    let files = sources(&[
        "src/engine",
        "src/lock",
        "src/master/group",
        "src/quorum/admission",
        "src/quorum/rival",
    ]);
    let mut places = files
        .iter()
        .flat_map(|file| file.text.matches(expression).map(|_| file.path.clone()));
    places.next().filter(|_| places.next().is_none())
}

#[test]
fn every_check_has_a_bug_that_can_be_planted() {
    let missing = BUGS
        .iter()
        .filter(|(_, original, _)| file_of(original).is_none());
    let mut faults =
        Vec::from_iter(missing.map(|(_, original, _)| format!("`{original}` must occur once")));
    let source = read("src/simulation/checks/mod.rs");
    let (_, variants) = source.split_once("enum Check {").expect("the checks");
    let lines = variants.lines().take_while(|line| *line != "}");
    let checks = lines
        .filter(|line| !line.contains("///"))
        .filter_map(|line| line.trim().strip_suffix(','));
    let untested = checks.filter(|check| BUGS.iter().all(|bug| bug.0 != *check));
    faults.extend(untested.map(|check| format!("no bug for the check {check}")));
    report(&faults);
}

#[test]
#[ignore = "long: planted_mutations"]
fn every_planted_client_bug_is_caught() {
    let copy = root().join("target/planted-client");
    copy_sources(&root(), &copy).expect("a copy of the sources");
    for (index, (_, original, mutated)) in BUGS.iter().enumerate() {
        let file = copy.join(file_of(original).expect("the expression occurs exactly once"));
        let switch =
            format!("(if crate::is_planted({index}) {{ {mutated} }} else {{ {original} }})");
        let text = fs::read_to_string(&file).expect("a source file");
        fs::write(&file, text.replace(original, &switch)).expect("a writable copy");
    }
    let is_planted = "fn is_planted(bug: usize) -> bool {
        static PLANTED: std::sync::OnceLock<Option<usize>> = std::sync::OnceLock::new();
        *PLANTED.get_or_init(|| std::env::var(\"QUORUMLOCK_BUG\").ok()?.parse().ok()) == Some(bug)
    }";
    fs::write(copy.join("src/lib.rs"), read("src/lib.rs") + is_planted).expect("a writable copy");
    let mut faults = Vec::new();
    for (index, (check, original, mutated)) in BUGS.iter().enumerate() {
        let mut search = cargo_in(&copy);
        search.args("test --profile histories -p quorumlock --features testing --lib".split(' '));
        let names = [*original, *mutated];
        let histories = match ON_EVICTING_MASTERS.contains(original) {
            true => "histories_on_evicting_masters",
            false => "random_histories",
        };
        let (test, evidence) = match PINNED.iter().find(|pinned| names.contains(&pinned.0)) {
            Some((_, test)) => (*test, format!("Violation {{ check: {check},")),
            None => (histories, format!("{check}, shrunk from ")),
        };
        search
            .arg(test)
            .env("QUORUMLOCK_BUG", index.to_string())
            .env("QUORUMLOCK_CHECK", check)
            .env("QUORUMLOCK_SEEDS", "0..5000");
        let output = search.output().expect("cargo can be run");
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(
            stdout.contains("test result: "),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        match stdout.split_once(&evidence) {
            Some((_, plan)) => println!(
                "`{original}`: {}",
                Vec::from_iter(plan.lines().take(2)).join(" ")
            ),
            None => faults.push(format!("{check} does not notice a bug in `{original}`")),
        }
    }
    report(&faults);
}
