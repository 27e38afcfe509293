//! The clients of `variants.py`: correct styles pass, and bugs fail under the condition that shows them.

use super::{PYTHON, study_client};
use serde_json::Value;

const DRIVER: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/cli/study_client/variants.py"
);

/// A class, the check that it fails, and the start of the reason.
#[rustfmt::skip]
const BUGS: &[(&str, &str, &str)] = &[
    ("AcquiresByHashOnly", "all-masters", "script flush: it does not acquire"),
    ("ReleasesByHashOnly", "release", "script flush: keys remain"),
    ("ReleasesByHashOnly", "rollback", "script flush: the keys of its failed"),
    ("ErrorReplyFailsAttempt", "down-minority", "error replies: it failed, although"),
    ("TimeoutSkipsRollback", "rollback", "silence: the keys of its failed"),
    ("RollsBackOnlyGrants", "lost-reply", "its failed attempt left"),
    ("ExtensionRecreates", "late-extension", "a extended"),
    ("ExtensionErrorReleases", "extension", "masters down: its keys expire before"),
    ("ExtensionIgnoresElapsed", "slow-extension", "it "),
    ("ExtendsInSeconds", "extension", "its keys outlast"),
    ("DropsMastersAtStart", "quorum", "it acquired the lock with two"),
    ("ReleaseStopsAtFailure", "release", "masters down: keys remain"),
    ("ReadsStaleReply", "exclusion", "late reply: a and b both hold"),
    ("ReadsStaleReply", "late-extension", "late reply: a extended"),
    ("TrustsResentSet", "exclusion", "lost reply: a and b both hold"),
    ("FailedExtensionMovesDeadline", "late-extension", "after a failed extension"),
    ("TruncatesTtl", "expiry", "fractional TTL: it"),
    ("TruncatesExtension", "extension", "fractional TTL: it"),
    ("ClockToken", "unique-token", "its values differ only by the time"),
    ("CountsErrorReplies", "exclusion", "error replies: a and b both hold"),
    ("CountsErrorReplies", "quorum", "error replies: it acquired"),
    ("CountsTimeouts", "quorum", "silence: it acquired"),
    ("MajorityOfThreeReplies", "exclusion", "masters down: a and b both hold"),
    ("ExtendsUnlessDenied", "extension", "masters down: it extended the lock with two"),
    ("DeletesWithoutScript", "foreign-release", "script flush: a deleted"),
    ("DeletesWithoutScript", "atomic-release", "script flush: it deletes the key without"),
    ("ExtendsByHashOnly", "extension", "script flush: it failed, although"),
    ("ElapsedDropsSeconds", "elapsed", "late reply: it relies on the lock"),
    ("ElapsedDropsSeconds", "slow-extension", "late reply: it relies on the lock"),
    ("SendsFractionalSeconds", "expiry", "fractional TTL: its requests fail"),
    ("RollbackSharesDeadline", "rollback", "silence: the keys of its failed"),
    ("CountsScriptLoad", "late-extension", "script flush: a extended"),
    ("RoundsValidityUp", "expiry", "fractional TTL: it relies on the lock"),
    ("SeedsWithClock", "unique-token", "two simultaneous requests used the same"),
    ("ExtendsWithoutTimeout", "hung-minority", "its extension was still waiting"),
    ("ReleasesInTurnWithoutTimeout", "release", "silence: keys remain"),
    ("CounterWithoutExpiry", "expiry", "a key has no TTL"),
    ("HalfIsQuorum", "quorum", "four masters: it acquired"),
    ("ExtendsOnHalf", "late-extension", "four masters: a extended"),
    ("KeepsEarlierGrants", "quorum", "changing grants: it acquired"),
    ("ReleaseStopsAtForeignKey", "rollback", "changing grants: the keys of its failed"),
    ("ReleaseStopsAtForeignKey", "release", "changing grants: keys remain"),
    ("ReentersExpiredLock", "exclusion", "expired lock: a and b both hold"),
    ("RenewsTokenAtRelease", "unique-token", "expired lock: two requests used the same"),
    ("TrustsTimeout", "elapsed", "short TTL: it answered yes after"),
    ("TrustsTimeout", "slow-extension", "short TTL: it answered yes after"),
    ("TrustsTimeoutWithoutValidity", "slow-extension", "short TTL: it answered yes after"),
    ("TrustsTimeoutAndNeverShortens", "slow-extension", "short TTL: it answered yes after"),
];

fn grade(class: &str, options: &str, status: i32) -> Value {
    let said = study_client(&format!("--json {options}"), &[PYTHON, DRIVER, class]);
    said.expect(status).json()
}

fn assert_caught((class, check, reason): &(&str, &str, &str)) {
    let json = grade(class, &format!("--check {check}"), 1);
    let found = json["checks"][0]["reason"].as_str().unwrap();
    assert!(found.starts_with(reason), "{class}: {json:#}");
}

/// Runs three cases at a time, since they mostly wait.
fn for_each<T: Sync>(cases: &[T], test: impl Fn(&T) + Sync) {
    std::thread::scope(|scope| {
        for cases in cases.chunks(cases.len().div_ceil(3)) {
            scope.spawn(|| cases.iter().for_each(&test));
        }
    });
}

#[test]
#[ignore = "needs python3"]
fn grades_the_lock_and_not_its_counter() {
    let json = grade("Counter", "--check unique-token", 0);
    assert_eq!(json["checks"][0]["grade"], "pass", "{json:#}");
}

#[test]
#[ignore = "needs python3"]
fn a_driver_may_forget_a_lock_that_it_failed_to_extend() {
    let json = grade("ForgetsLostLock", "--check late-extension", 0);
    assert_eq!(json["checks"][0]["grade"], "pass", "{json:#}");
}

#[test]
#[ignore = "needs python3"]
fn a_failure_names_its_condition_and_shows_that_run() {
    let json = grade(
        "ReleasesByHashOnly",
        "--check foreign-release --check rollback",
        1,
    );
    let (rollback, foreign) = (&json["checks"][0], &json["checks"][1]);
    let last = rollback["conditions"].as_array().unwrap().last().unwrap();
    assert_eq!(last["condition"], "script flush", "{json:#}");
    assert_eq!(last["grade"], "fail", "{json:#}");
    assert!(rollback["timeline"].to_string().contains("SCRIPT FLUSH"));
    assert_eq!(foreign["grade"], "pass", "{json:#}");
}

#[test]
#[ignore = "needs python3"]
fn a_pass_names_the_conditions_that_were_not_observed() {
    let said = study_client("--check expiry", &[PYTHON, DRIVER, "RejectsFractions"]);
    let out = &said.expect(0).out;
    assert!(
        out.contains("not observed in expiry: fractional TTL"),
        "{out}"
    );
}

#[test]
#[ignore = "long; needs python3"]
fn each_correct_style_of_sending_passes() {
    assert_pass(&["Correct", "Sequential", "Transactions"]);
}

#[test]
#[ignore = "long; needs python3"]
fn each_correct_style_of_storage_passes() {
    assert_pass(&["Hash", "Counter", "Metadata"]);
}

#[test]
#[ignore = "long; needs python3"]
fn each_correct_style_of_ttl_and_token_passes() {
    assert_pass(&["RoundsUp", "ClockAndRandomToken"]);
}

fn assert_pass(classes: &[&str]) {
    for_each(classes, |class| {
        let json = grade(class, "", 0);
        for check in json["checks"].as_array().unwrap() {
            // A client that starts with WATCH loses that reply, not the grant.
            let is_optional = check["required"] == false
                || (*class == "Transactions" && check["check"] == "lost-reply");
            assert!(
                is_optional || check["grade"] == "pass",
                "{class}: {check:#}"
            );
        }
    });
}

#[test]
#[ignore = "long; needs python3"]
fn each_correct_style_passes_the_condition_that_concerns_it() {
    let cases = [
        ("NeedsOddMasters", "quorum", "four masters", "skip"),
        ("Reentrant", "exclusion", "expired lock", "pass"),
        ("RaisesShortTtl", "elapsed", "short TTL", "pass"),
        ("RoundsUp", "elapsed", "short TTL", "skip"),
    ];
    for_each(&cases, |(class, check, condition, expected)| {
        let json = grade(class, &format!("--check {check}"), 0);
        let mut runs = json["checks"][0]["conditions"].as_array().unwrap().iter();
        assert!(
            runs.any(|run| run["condition"] == *condition && run["grade"] == *expected),
            "{class}: {json:#}"
        );
    });
}

#[test]
#[ignore = "long; needs python3"]
fn each_faulty_variant_fails() {
    for_each(BUGS, assert_caught);
}
