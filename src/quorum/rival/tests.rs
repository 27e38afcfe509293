use super::RivalVerdict::{Changed, NoRival, Postponed, Promoted, Undecided};
use super::*;

/// A reading at offset 70. Each word is a link's ID, which is also its address, and its state: it
/// has `a`cknowledged, is `s`ilent, `l`oads its snapshot, or `w`aits for it uncounted.
fn reading(links: &str) -> Replication {
    let line = |word: &str| ReplicaLine {
        acknowledged: 70 + u64::from(word.ends_with('a')),
        address: word[..1].parse().unwrap(),
        is_online: word.ends_with(['a', 's']),
        may_be_uncounted: word.ends_with('w'),
    };
    let lines = Vec::from_iter(links.split(' ').map(line));
    Replication {
        offset: 70,
        links: Some(lines.iter().map(|line| line.address).collect()),
        lines,
        omitted: 0,
        full_syncs: Some(3),
    }
}

fn check(replicas: u8, reading: &Replication) -> RivalCheck<'_> {
    RivalCheck {
        replicas,
        recorded_links: Some(&[1, 2]),
        recorded_syncs: Some(9),
        before: reading,
        after: reading,
        is_last: false,
    }
}

#[test]
fn enough_recorded_links_must_acknowledge() {
    for (replicas, links, at_first, at_last) in [
        (2, "1a 5l 6l", NoRival, NoRival),
        (2, "1s 2a", NoRival, NoRival),
        (2, "1s 5a", Undecided, Promoted),
        (2, "5a 6a", Promoted, Promoted),
        (4, "1a 2a 5s", NoRival, NoRival),
        (4, "1a 2s 5a", Undecided, Promoted),
        (4, "1a 5a 6a", Promoted, Promoted),
    ] {
        let reading = reading(links);
        let verdict = |is_last| {
            RivalCheck {
                is_last,
                ..check(replicas, &reading)
            }
            .verdict()
        };
        assert_eq!([false, true].map(verdict), [at_first, at_last], "{links}");
    }
}

#[test]
fn an_omitted_line_does_not_make_a_new_link_look_recorded() {
    let mut reading = reading("1s 5a");
    (reading.omitted, _) = (1, reading.lines.remove(0));
    assert_eq!(check(2, &reading).verdict(), Undecided);
}

#[test]
fn a_migration_is_discounted_only_if_both_lists_have_it() {
    for (omitted, before, after, expected) in [
        (2, &[8, 9][..], &[9, 8][..], NoRival),
        (1, &[8, 9], &[8], NoRival),
        (2, &[8], &[8], Undecided),
        (1, &[8], &[], Undecided),
        (1, &[], &[8], Undecided),
        (1, &[8], &[9], Undecided),
    ] {
        let mut reading = reading("1a 5a");
        reading.omitted = omitted;
        reading.discount_migrations(before, after);
        assert_eq!(
            check(2, &reading).verdict(),
            expected,
            "{before:?} {after:?}"
        );
    }
}

#[test]
fn a_link_that_is_newer_than_the_write_confirms_nothing() {
    let (before, after) = (&reading("5s"), reading("5a 6a"));
    assert!(after.confirms(before, 2) && !after.confirms(before, 3));
    assert_eq!(
        RivalCheck {
            before,
            ..check(3, &after)
        }
        .verdict(),
        Changed
    );
}

#[test]
fn without_a_list_the_count_needs_present_replicas() {
    for (replicas, recorded, links, expected) in [
        (2, 3, "1s 2a", NoRival),
        (2, 4, "1a 2a", Promoted),
        (2, 2, "1a 2s", NoRival),
        (2, 2, "1s 2a", Undecided),
        (2, 2, "1l 2a", Undecided),
        (2, 2, "1a 2w", Postponed),
        (2, 1, "1a 2l 2l", Promoted),
        (2, 1, "1a 2l 3l", NoRival),
        (2, 1, "1a 2s 3a", Undecided),
        (4, 2, "1a 2l 3a", Undecided),
    ] {
        let reading = Replication {
            links: None,
            ..reading(links)
        };
        let check = RivalCheck {
            recorded_syncs: Some(recorded),
            ..check(replicas, &reading)
        };
        assert_eq!(check.verdict(), expected, "{recorded}: {links}");
    }
}
