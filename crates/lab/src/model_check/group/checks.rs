//! The checks of a replicated group: with all rules and assumptions, and without each one.
//!
//! R31 is the rule of confirmed writes in `VERIFICATION.md`. A7 and A8 are the assumptions in
//! `docs/replicas.md`.

use super::super::spec::{CLOCKS, CheckSpec, ONE_HOLDER, Space};
use super::{Groups, Variant};
use crate::claims::Verdict;

const MAJORITY: &str = "the group has the stated replicas (A7)";
const SLOT: &str = "a migration is finished or reversed, between shards with stable primaries (A8)";

/// A group of three as the only master.
pub(super) const ALONE: Groups = Groups {
    sizes: [3, 0],
    independent: 0,
    faults: 1,
    migrations: 0,
    variant: Variant::Full,
};
/// A group as one of three masters.
const VOTER: Groups = Groups {
    independent: 2,
    ..ALONE
};
/// Two cluster shards of two nodes each, and one slot migration.
pub(super) const SHARDS: Groups = Groups {
    sizes: [2, 2],
    migrations: 1,
    ..ALONE
};

const fn upheld(name: &'static str, title: &'static str, groups: Groups) -> CheckSpec {
    CheckSpec {
        name,
        title,
        without: None,
        assumed: match groups.migrations {
            0 => &[CLOCKS, MAJORITY],
            _ => &[CLOCKS, MAJORITY, SLOT],
        },
        expected: &[(ONE_HOLDER, Verdict::Upheld)],
        space: Space::Groups(groups),
    }
}

const fn broken(
    name: &'static str,
    without: &'static str,
    title: &'static str,
    groups: Groups,
    variant: Variant,
) -> CheckSpec {
    CheckSpec {
        without: Some(without),
        assumed: match without.as_bytes() {
            b"A7" => &[CLOCKS],
            _ => &[CLOCKS, MAJORITY],
        },
        expected: &[(ONE_HOLDER, Verdict::Broken)],
        ..upheld(name, title, Groups { variant, ..groups })
    }
}

pub(in super::super) const ALL: [CheckSpec; 21] = [
    upheld(
        "group",
        "confirmed writes, failovers and restarts",
        Groups { faults: 2, ..ALONE },
    ),
    upheld(
        "group-of-two",
        "the same with a single replica",
        Groups {
            sizes: [2, 0],
            faults: 3,
            ..ALONE
        },
    ),
    upheld("group-as-voter", "a group as one master of three", VOTER),
    upheld("group-migration", "a slot migrates key by key", SHARDS),
    broken(
        "group-grant",
        "R31",
        "a grant counts without WAIT",
        ALONE,
        Variant::UnconfirmedGrant,
    ),
    broken(
        "group-extension",
        "R31",
        "an extension counts without WAIT",
        ALONE,
        Variant::UnconfirmedExtension,
    ),
    broken(
        "group-write",
        "R31",
        "no write precedes WAIT, which succeeds on old acknowledgements",
        ALONE,
        Variant::WaitWithoutWrite,
    ),
    broken(
        "group-lineage",
        "R31",
        "the marker and the replication ID are not checked after a grant",
        Groups { faults: 2, ..ALONE },
        Variant::UncheckedLineage,
    ),
    broken(
        "group-quarantine",
        "R31",
        "a quarantine starts before a WAIT has succeeded",
        ALONE,
        Variant::QuarantineBeforeWait,
    ),
    broken(
        "group-uptime",
        "R31",
        "a quarantine counts from the start of the process",
        ALONE,
        Variant::QuarantineFromUptime,
    ),
    broken(
        "group-new",
        "R31",
        "a primary without a marker is taken for a new deployment",
        ALONE,
        Variant::AlwaysNew,
    ),
    broken(
        "group-new-statistics",
        "R31",
        "a primary without a marker is taken for a new deployment if its statistics show no history",
        Groups { faults: 2, ..ALONE },
        Variant::NewByStatistics,
    ),
    broken(
        "group-new-early",
        "R31",
        "a deployment is judged to be new before a WAIT has succeeded",
        ALONE,
        Variant::NewBeforeWait,
    ),
    broken(
        "group-new-uptime",
        "R31",
        "a long uptime makes a deployment new, although a replica had another history",
        ALONE,
        Variant::NewByUptime,
    ),
    broken(
        "group-voter-extension",
        "R31",
        "beside other masters, an extension counts on a group that is not admitted",
        VOTER,
        Variant::QuarantinedExtension,
    ),
    broken(
        "group-syncs",
        "R31",
        "the links are not checked, so the majority returns to a stale primary unnoticed",
        ALONE,
        Variant::UncheckedLinks,
    ),
    broken(
        "group-syncs-unproved",
        "R31",
        "a new link is recorded although no recorded one has stayed",
        ALONE,
        Variant::UnprovedLinks,
    ),
    broken(
        "group-extra-replica",
        "A7",
        "the group has three replicas, but is configured with two",
        Groups {
            sizes: [4, 0],
            ..ALONE
        },
        Variant::Full,
    ),
    broken(
        "group-migration-abandoned",
        "A8",
        "a migration is cancelled although a key has moved",
        SHARDS,
        Variant::AbandonedMigration,
    ),
    broken(
        "group-migration-failover",
        "A8",
        "a shard loses its primary during a migration",
        SHARDS,
        Variant::FailoverNearMigration,
    ),
    broken(
        "group-migration-stale",
        "A8",
        "a slot migrates while its shard has a stale primary",
        Groups {
            sizes: [3, 2],
            ..SHARDS
        },
        Variant::StalePrimaryInMigration,
    ),
];

pub(in super::super) const LONG: [CheckSpec; 3] = [
    upheld(
        "group-three-faults",
        "three promotions or restarts",
        Groups { faults: 3, ..ALONE },
    ),
    upheld(
        "group-as-voter-two-faults",
        "one master of three fails over and back",
        Groups { faults: 2, ..VOTER },
    ),
    upheld(
        "group-migration-back",
        "a slot migrates and returns",
        Groups {
            migrations: 2,
            ..SHARDS
        },
    ),
];
