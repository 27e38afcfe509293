//! The cases of a [`Judgement`]. The time is 20 s, and admission's quarantine ends at 80 s.

use super::*;
use crate::quorum::Drift;

fn at(seconds: u64) -> Moment {
    Moment::ZERO.plus(Duration::from_secs(seconds))
}

fn judgement(run_id: &str, since: u64, from: u64, is_restart: bool) -> Judgement {
    Judgement {
        process: Process::new(run_id.parse().unwrap(), None),
        from: at(from),
        is_restart,
        marker: Marker::parse(format!("member {run_id} {since} 60000").as_bytes()).ok(),
        erasures: 0,
    }
}

/// The process started at 0 s.
fn evidence(marker_was_lost: bool, had_predecessor: bool) -> ErasureEvidence {
    ErasureEvidence {
        marker_was_lost,
        had_predecessor,
        after_start: Some(at(60)),
        recorded: None,
    }
}

#[test]
fn only_the_part_of_a_quarantine_that_an_erasure_caused_is_waived() {
    let current = judgement("b", 20, 80, true);
    let erased = Judgement {
        erasures: 1,
        ..current
    };
    let promoted = Judgement {
        process: Process::new(current.process.run_id, Some("id")),
        ..erased
    };

    // This client's earlier judgement.
    let cleared = Some(judgement("b", 0, 5, false));
    let waiting = Some(judgement("b", 1, 65, true));
    let served = Some(judgement("b", 1, 5, true));
    let shortened = Some(judgement("b", 1, 65, false));
    let waived = Some(judgement("b", 20, 5, false));
    let predecessor = Some(judgement("a", 0, 5, false));
    let counted = cleared.map(|it| Judgement { erasures: 1, ..it });

    let (nothing, flush, restart) = (
        evidence(false, false),
        evidence(true, false),
        evidence(false, true),
    );
    let no_uptime = ErasureEvidence {
        after_start: None,
        ..flush
    };
    let record = |end| ErasureEvidence {
        recorded: Some(at(end)),
        ..flush
    };

    // The result is the end of the wait, whether that is a restart's, and whether to record it.
    #[rustfmt::skip]
    let cases = [
        ("a restart",                         current,  None,          nothing,    (80, true, false)),
        ("a flush leaves the start's wait",   current,  None,          flush,      (60, false, false)),
        ("so does one that is only counted",  erased,   None,          nothing,    (60, false, false)),
        ("unless a restart was seen",         erased,   None,          restart,    (80, true, false)),
        ("or the uptime proves nothing",      erased,   None,          no_uptime,  (80, false, false)),
        ("a flush of a cleared process",      erased,   cleared,       flush,      (5, false, true)),
        ("the same marker again",             erased,   waived,        restart,    (5, true, true)),
        ("a new marker without an erasure",   current,  cleared,       nothing,    (80, true, false)),
        ("or after an old one",               erased,   counted,       nothing,    (60, false, false)),
        ("a flush during a restart's wait",   erased,   waiting,       record(20), (65, true, true)),
        ("a flush after that wait",           erased,   served,        flush,      (5, false, true)),
        ("or during another flush's wait",    erased,   shortened,     flush,      (60, false, false)),
        ("that wait without a flush",         current,  Some(current), nothing,    (80, true, false)),
        ("a restart, then a flush",           erased,   predecessor,   flush,      (80, true, false)),
        ("whatever another client recorded",  erased,   predecessor,   record(20), (80, true, false)),
        ("a failover and back, then a flush", promoted, cleared,       no_uptime,  (80, true, false)),
        ("another client's record",           erased,   None,          record(30), (30, false, false)),
        ("never later than admission",        erased,   None,          record(90), (80, false, false)),
    ];
    for (case, judgement, earlier, evidence, (from, is_restart, is_news)) in cases {
        let expected = Judgement {
            from: at(from),
            is_restart,
            ..judgement
        };
        assert_eq!(
            judgement.waive(earlier, evidence, at(20)),
            (expected, is_news),
            "{case}"
        );
    }
}

#[test]
fn without_admission_a_server_waits_unless_it_is_new_or_was_judged_before() {
    use RestartPolicy::{Strict, Usual};

    let cleared = judgement("b", 0, 5, false);
    let predecessor = judgement("a", 0, 5, false);
    let readmitted = judgement("b", 7, 5, false).marker;
    let quarantined = at(80).plus(Drift::default().of(Duration::from_secs(60)));

    #[rustfmt::skip]
    let cases = [
        ("a new server",             Usual,  None,               None,              false, at(20)),
        ("one that lost nothing",    Usual,  cleared.marker,     None,              false, at(20)),
        ("strict mode",              Strict, None,               None,              false, quarantined),
        ("an inherited marker",      Usual,  predecessor.marker, None,              false, quarantined),
        ("a marker after a loss",    Usual,  readmitted,         None,              false, quarantined),
        ("nothing has changed",      Usual,  cleared.marker,     Some(cleared),     false, at(5)),
        ("the marker is gone",       Usual,  None,               Some(cleared),     false, quarantined),
        ("which may be ignored",     Usual,  None,               Some(cleared),     true,  at(5)),
        ("but not another process",  Usual,  None,               Some(predecessor), true,  quarantined),
    ];
    for (case, policy, stored, earlier, ignores_marker, from) in cases {
        let config = AdmissionConfig {
            masters: 1,
            max_ttl: Duration::from_secs(60),
            drift: Drift::default(),
            policy,
            roll_call: crate::quorum::ROLL_CALL,
        };
        let process = cleared.process;
        let judged =
            Judgement::without_admission(process, stored, earlier, ignores_marker, &config, at(20));
        assert_eq!(judged.from, from, "{case}");
    }
}

#[test]
fn a_server_is_not_taken_for_new_after_a_restart() {
    let running = judgement("b", 0, 0, false).process;
    for (earlier, is_remembered) in [
        (judgement("a", 0, 5, false), true),
        (judgement("b", 1, 65, true), true),
        (judgement("b", 1, 5, true), false),
        (judgement("b", 1, 65, false), false),
    ] {
        let expected = earlier.marker.filter(|_| is_remembered);
        let remembered = earlier.marker_to_remember(&running, at(20));
        assert_eq!(remembered, expected, "{earlier:?}");
    }
}

#[test]
fn a_hidden_run_id_stands_for_the_judged_process() {
    let earlier = Judgement {
        marker: judgement("-", 0, 5, false).marker,
        ..judgement("a", 0, 5, false)
    };
    let successor = judgement("b", 0, 0, false).process;

    assert_eq!(earlier.marker_to_remember(&earlier.process, at(20)), None);
    assert_eq!(
        earlier.marker_to_remember(&successor, at(20)),
        judgement("a", 0, 5, false).marker
    );
}

#[test]
fn a_marker_is_lost_unless_it_continues_or_was_dealt_with() {
    const FRESH: &str = "fresh a 100000 60000";
    const CALLED: &str = "member a 40000 060000";
    let parse = |text: &str| Marker::parse(text.as_bytes()).ok();

    #[rustfmt::skip]
    let cases = [
        ("a roll call goes on",          FRESH,  FRESH,                   false),
        ("it has ended",                 FRESH,  CALLED,                  false),
        ("an operator has ended it",     FRESH,  "member a 0 60000",      false),
        ("a flush",                      FRESH,  "",                      true),
        ("another roll call has begun",  FRESH,  "fresh a 100001 60000",  true),
        ("that one has ended",           FRESH,  "member a 40001 060000", true),
        ("on another process",           FRESH,  "member b 40000 060000", true),
        ("a new maximum TTL",            CALLED, "member a 40000 090000", false),
        ("a roll call after a flush",    CALLED, FRESH,                   true),
        ("a quarantine after a flush",   CALLED, "member a 200000 60000", false),
    ];
    for (case, before, stored, is_lost) in cases {
        let before = parse(before).unwrap();
        let quarantine = Duration::from_secs(60);
        assert_eq!(
            before.was_lost(parse(stored), quarantine),
            is_lost,
            "{case}"
        );
    }
}
