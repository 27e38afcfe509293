//! Orders bundles of related events into the steps of a trace and collapses repetition.

use super::exchange::Exchanges;
use super::grouping::{Bundle, Topic, bundle, late_threshold};
use super::narrator::Narrator;
use super::repeat::Reported;
use super::sentence::{Sentence, Who};
use super::settings::standing_faults;
use crate::claims::{Break, Claim, Findings};
use crate::time::Time;
use std::collections::BTreeSet;
use std::time::Duration;

/// One line of a trace, describing a group of related events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// When it begins.
    pub at: Time,
    /// The time of its last event, excluding replies.
    pub(crate) until: Time,
    /// The main participant.
    pub(crate) who: Who,
    /// What happens.
    pub text: Sentence,
    /// Whether this is a minor step, shown with less emphasis.
    pub(crate) aside: bool,
    /// The claims that this step violates.
    pub breaks: Vec<Claim>,
    /// The claims that a later step violates by conflicting with this one.
    pub(crate) collides: Vec<Claim>,
    /// Indices into the history's events.
    pub events: Vec<usize>,
    /// Indices into the exchanges.
    pub(crate) exchanges: Vec<usize>,
}

/// Keys that expire within this window are reported in one step.
const TOGETHER: Duration = Duration::from_millis(20);

pub(super) fn steps(
    narrator: &Narrator<'_>,
    findings: &Findings,
    exchanges: &Exchanges,
) -> Vec<Step> {
    let standing = 0..standing_faults(narrator.plan).len();
    let mut bundles =
        Vec::from_iter(standing.map(|index| Bundle::new(Topic::Standing(index), Time::ZERO)));
    bundles.extend(bundle(narrator.plan, narrator.history, exchanges));
    bundles.extend(unseen_ends(narrator));
    bundles.extend(expiries(narrator));
    bundles.sort_by_key(|bundle| bundle.at);
    let broken = Claim::ALL
        .into_iter()
        .filter_map(|claim| Some((claim, findings.broken(claim)?)));
    let broken = broken.map(|(claim, broken)| {
        let at = narrator.breaks_at(claim, broken);
        (claim, Break { at, ..broken })
    });
    let broken: Vec<_> = broken.collect();
    let marked: BTreeSet<usize> = broken
        .iter()
        .flat_map(|(_, broken)| broken.with.into_iter().chain([broken.at]))
        .collect();
    let mut steps = Vec::new();
    for (group, sentence, aside) in groups(narrator, &bundles, &marked) {
        let events: Vec<usize> = group
            .iter()
            .flat_map(|bundle| &bundle.events)
            .copied()
            .collect();
        let claims = |selects: &dyn Fn(usize, Option<usize>) -> bool| {
            let here = broken
                .iter()
                .filter(|(_, broken)| selects(broken.at, broken.with));
            here.map(|(claim, _)| *claim).collect()
        };
        steps.push(Step {
            at: group[0].at,
            until: group
                .iter()
                .map(|bundle| bundle.until)
                .max()
                .unwrap_or_default(),
            who: who(narrator, &group[0]),
            text: sentence,
            aside,
            breaks: claims(&|at, _| events.contains(&at)),
            collides: claims(&|_, with| with.is_some_and(|with| events.contains(&with))),
            exchanges: group
                .iter()
                .flat_map(|bundle| &bundle.exchanges)
                .copied()
                .collect(),
            events,
        });
    }
    steps
}

/// Validities that end without the holder noticing promptly.
fn unseen_ends(narrator: &Narrator<'_>) -> Vec<Bundle> {
    let late = late_threshold(narrator.plan);
    let unseen = narrator
        .hold_intervals
        .iter()
        .enumerate()
        .filter(|(_, hold)| {
            hold.until < narrator.history.ended
                && hold
                    .noticed
                    .is_none_or(|noticed| noticed > hold.until.plus(late))
        });
    unseen
        .map(|(index, hold)| Bundle::new(Topic::RunsOut(index), hold.until))
        .collect()
}

/// Keys that expire instead of being deleted.
fn expiries(narrator: &Narrator<'_>) -> Vec<Bundle> {
    let mut expired: Vec<_> = narrator.keys.iter().filter(|key| key.expired).collect();
    expired.sort_by_key(|key| (key.until, key.holder));
    let mut bundles: Vec<Bundle> = Vec::new();
    for key in expired {
        let topic = Topic::Expiry(key.holder);
        let same = bundles
            .iter_mut()
            .find(|bundle| bundle.topic == topic && key.until <= bundle.at.plus(TOGETHER));
        match same {
            Some(bundle) => bundle.until = key.until,
            None => bundles.push(Bundle::new(topic, key.until)),
        }
    }
    bundles
}

/// A step's bundles, its sentence, and whether it is minor.
type Group<'b> = (&'b [Bundle], Sentence, bool);

fn groups<'b>(
    narrator: &Narrator<'_>,
    bundles: &'b [Bundle],
    marked: &BTreeSet<usize>,
) -> Vec<Group<'b>> {
    let mut groups = Vec::new();
    let mut rest = bundles;
    let mut reported = Reported::default();
    let is_marked = |index: &usize| {
        bundles[*index]
            .events
            .iter()
            .any(|event| marked.contains(event))
    };
    let marked: Vec<usize> = (0..bundles.len()).filter(is_marked).collect();
    while let Some(first) = rest.first() {
        // A step that takes part in a violation is never collapsed.
        let done = bundles.len() - rest.len();
        let next = marked.iter().find(|index| **index >= done);
        let unmarked = next.map_or(rest, |next| &bundles[done..*next]);
        let (count, sentence, aside) = match reported.repeated(narrator, unmarked) {
            Some((count, sentence)) => (count, Sentence::read(&sentence), true),
            None => {
                let is_minor = is_aside(first.topic) && !narrator.is_objection(first);
                (1, narrator.sentence(first), is_minor)
            }
        };
        let group = &rest[..count];
        group
            .iter()
            .for_each(|bundle| reported.remember(narrator, bundle));
        groups.push((group, sentence, aside));
        rest = &rest[count..];
    }
    groups
}

fn is_aside(topic: Topic) -> bool {
    match topic {
        Topic::Admission(_) | Topic::Restoring(_) | Topic::Look(_) | Topic::Finish(_) => true,
        Topic::Attempt(_)
        | Topic::Decision(_)
        | Topic::Holds(_)
        | Topic::Extension(_)
        | Topic::Loss(_)
        | Topic::Release(_)
        | Topic::Late(_)
        | Topic::Check(_)
        | Topic::Charge(_)
        | Topic::Inspection(_)
        | Topic::FailedRollback(_)
        | Topic::Standing(_)
        | Topic::Fault
        | Topic::Recovery
        | Topic::RunsOut(_)
        | Topic::Expiry(_) => false,
    }
}

fn who(narrator: &Narrator<'_>, bundle: &Bundle) -> Who {
    match bundle.topic {
        Topic::Attempt(token)
        | Topic::Decision(token)
        | Topic::Holds(token)
        | Topic::Extension(token)
        | Topic::Loss(token)
        | Topic::Release(token)
        | Topic::Look(token)
        | Topic::Check(token)
        | Topic::Charge(token)
        | Topic::Inspection(token)
        | Topic::FailedRollback(token)
        | Topic::Expiry(token) => Who::Client(token.client),
        Topic::Late(client)
        | Topic::Admission(client)
        | Topic::Restoring(client)
        | Topic::Finish(client) => Who::Client(client),
        Topic::RunsOut(hold) => Who::Client(narrator.hold_intervals[hold].token.client),
        Topic::Standing(index) => standing_faults(narrator.plan)[index].0,
        Topic::Fault | Topic::Recovery => narrator.fault_target(bundle),
    }
}
