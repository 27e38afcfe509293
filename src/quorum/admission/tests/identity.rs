//! Whose marker it is, where a `run_id` cannot show that.

use super::*;

/// Whether the marker is about the running process, once the scripts are taken into account.
fn is_own(seen: Observation, membership: Option<Marker>) -> bool {
    let editor: MarkerEditor = MarkerEditor::new(config(1, RestartPolicy::Usual), None);
    let seen = editor.identify(seen, membership);
    seen.live_marker().is_some() && !seen.lineage_changed
}

#[test]
fn without_info_a_missing_script_voids_the_marker_from_before_the_restart() {
    let [stored, earlier] = [5_000, 0].map(|since| member("-", ServerTime::from_millis(since)));

    #[rustfmt::skip]
    let cases = [
        ("no restart",                       Some(true),  false, stored,  true),
        ("the recorded script is gone",      Some(false), false, stored,  false),
        ("a snapshot without the record",    None,        true,  stored,  false),
        ("the same, with a later marker",    None,        true,  earlier, false),
        ("a new client has made the record", Some(true),  true,  stored,  false),
        ("and has replaced the marker",      Some(true),  true,  earlier, true),
    ];
    for (case, has_recorded_script, lacks_known_script, membership, expected) in cases {
        let mut seen = Observation::new(facts("-"), Some(stored));
        seen.identity = Identity {
            has_recorded_script,
            lacks_known_script,
            ..Identity::default()
        };
        assert_eq!(is_own(seen, Some(membership)), expected, "{case}");
    }
}

#[test]
fn with_info_a_marker_without_a_run_id_needs_its_script_or_an_older_primary() {
    let ago = |seconds| facts("now").time.minus(Duration::from_secs(seconds));

    for case @ (uptime, promoted, has_recorded_script, expected) in [
        (10, false, Some(true), true),
        (10, false, None, false),
        (200_000, false, None, true),
        (200_000, false, Some(false), false),
        (200_000, true, None, false),
    ] {
        let mut seen = Observation::new(facts("now"), Some(member("-", ago(100_000))));
        seen.server.promoted = promoted;
        seen.identity.started = Some(ago(uptime));
        seen.identity.has_recorded_script = has_recorded_script;
        assert_eq!(is_own(seen, None), expected, "{case:?}");
    }
}
