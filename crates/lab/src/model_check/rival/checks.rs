//! The checks of the verdict on a group's primary: as it ships, and without each of its parts.

use super::super::spec::{CheckSpec, ONE_HOLDER, Space};
use super::Rule::{Count, Links};
use super::{Rivals, Variant};
use crate::claims::Verdict;

const STATED: &str = "the group has the stated replicas, and INFO lists links oldest first (A7)";
const COUNTED: &str =
    "a replica that has followed a rival returns by a counted synchronization (A7)";

const ONE: Rivals = Rivals {
    replicas: 2,
    clients: &[Links],
    new_links: 3,
    migrations: 0,
    has_record: true,
    uncounted: true,
    variant: Variant::Full,
};
const MIXED: Rivals = Rivals {
    clients: &[Links, Count],
    new_links: 1,
    ..ONE
};
const UPGRADE: Rivals = Rivals {
    has_record: false,
    uncounted: false,
    ..MIXED
};
const FIVE: Rivals = Rivals {
    replicas: 4,
    new_links: 1,
    ..ONE
};
const RESHARDING: Rivals = Rivals {
    new_links: 1,
    migrations: 2,
    ..ONE
};

const fn upheld(name: &'static str, title: &'static str, rivals: Rivals) -> CheckSpec {
    CheckSpec {
        name,
        title,
        without: None,
        assumed: if rivals.uncounted {
            &[STATED]
        } else {
            &[STATED, COUNTED]
        },
        expected: &[(ONE_HOLDER, Verdict::Upheld)],
        space: Space::Rivals(rivals),
    }
}

const fn broken(
    name: &'static str,
    title: &'static str,
    rivals: Rivals,
    variant: Variant,
) -> CheckSpec {
    CheckSpec {
        without: Some(if matches!(variant, Variant::Full) {
            "A7"
        } else {
            "R31"
        }),
        expected: &[(ONE_HOLDER, Verdict::Broken)],
        ..upheld(
            name,
            title,
            Rivals {
                variant,
                new_links: 1,
                ..rivals
            },
        )
    }
}

pub(in super::super) const ALL: [CheckSpec; 12] = [
    upheld(
        "group-links",
        "a replaced primary is noticed by its replication links",
        ONE,
    ),
    upheld("group-links-of-five", "the same with four replicas", FIVE),
    upheld(
        "group-links-mixed",
        "the same beside a client that can only count",
        MIXED,
    ),
    upheld(
        "group-links-resharding",
        "the same while other slots leave the shard",
        RESHARDING,
    ),
    upheld(
        "group-links-upgrade",
        "both kinds of client, from before links are recorded",
        UPGRADE,
    ),
    upheld(
        "group-count",
        "the count alone, where links cannot be listed",
        Rivals {
            clients: &[Count],
            new_links: 2,
            ..UPGRADE
        },
    ),
    broken(
        "group-links-silent",
        "a recorded link counts without an acknowledgement",
        ONE,
        Variant::Unacknowledged,
    ),
    broken(
        "group-links-late",
        "the links are recorded as they are after the verdict",
        ONE,
        Variant::LaterList,
    ),
    broken(
        "group-links-oldest",
        "a quarantine counts from the oldest link",
        ONE,
        Variant::OldestLink,
    ),
    broken(
        "group-links-twice",
        "WAIT counts a replica that reconnects twice",
        FIVE,
        Variant::WaitAlone,
    ),
    broken(
        "group-links-one-list",
        "a slot migration is discounted although only one list has it",
        RESHARDING,
        Variant::EitherList,
    ),
    broken(
        "group-replica-returns",
        "links cannot be listed, and a replica returns to a stale primary from an old snapshot",
        Rivals {
            clients: &[Count],
            ..ONE
        },
        Variant::Full,
    ),
];

pub(in super::super) const LONG: [CheckSpec; 2] = [
    upheld(
        "group-links-two-clients",
        "two clients record links",
        Rivals {
            clients: &[Links, Links],
            new_links: 1,
            ..ONE
        },
    ),
    upheld(
        "group-links-of-four",
        "three replicas, of which two return",
        Rivals {
            replicas: 3,
            new_links: 2,
            ..ONE
        },
    ),
];
