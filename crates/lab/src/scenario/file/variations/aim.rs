//! Starts rivals at the moments that a variation's faults create.
//!
//! A rival that tries once or connects late misses a short opening, and the lock then looks safe.
//! The openings are read from a *rehearsal*, a run in which the rivals do nothing, so they follow
//! the scenario's latencies, clocks and extensions.

use super::Variations;
use super::draw::{millis, parse};
use crate::history::{self, Event, EventKind};
use crate::plan::{FaultKind, Jobs};
use crate::rng::SeededRng;
use crate::scenario::Outcome;
use crate::time::Time;
use std::time::Duration;

/// The resolution of a variation's times.
const TICK: Duration = Duration::from_millis(1);

/// When the rivals arrive.
#[derive(Clone, Copy)]
pub(super) enum Opening {
    /// After the last fault has begun or, if masters restart, once they are back.
    Fault,
    /// After the keys that existed then have expired.
    Expiry,
}

/// The client that has the lock first, and the others in the order of their arrival.
#[derive(Clone)]
pub(super) struct Roles {
    pub(super) holder: u8,
    pub(super) rivals: Vec<u8>,
}

impl Variations<'_> {
    /// Every pair of a holder and a first rival, since the clients' settings may differ. Each client
    /// is the holder once before any is again, in the order of their starts.
    pub(super) fn roles(&self) -> impl Iterator<Item = Roles> {
        let mut clients = Vec::from_iter(0..self.file.size().clients);
        clients.sort_by_key(|client| self.plan_of(*client).starts);
        let count = clients.len();
        (0..(count * count.saturating_sub(1)).max(count)).map(move |index| {
            let mut rivals = clients.clone();
            let holder = rivals.remove(index % count);
            rivals.rotate_left(index / count);
            Roles { holder, rivals }
        })
    }

    /// Adds to `changes` those that start the rivals at an opening.
    pub(super) fn aim(
        &self,
        mut changes: Vec<String>,
        roles: &Roles,
        opening: Opening,
    ) -> Vec<String> {
        let Some(run) = self.rehearse(&changes, &roles.rivals) else {
            return changes;
        };
        let events = || run.history.events.iter();
        let is_restart = |event: &Event| match event.what {
            EventKind::Mended(fault) => matches!(
                run.plan.faults[usize::from(fault)].strike,
                FaultKind::Restart(..)
            ),
            _ => false,
        };
        let Some(fault) =
            events().rfind(|event| matches!(event.what, EventKind::Struck(_)) || is_restart(event))
        else {
            return changes;
        };
        let latency = self.file.setting.most_delay;
        let mut at = fault.at;
        if let Opening::Expiry = opening {
            let arrived = events().take_while(|event| event.at <= fault.at.plus(latency));
            at = arrived
                .filter_map(|event| self.expiry(event))
                .fold(at, Time::max);
        }
        for &rival in &roles.rivals {
            changes.extend(self.arrival(rival, at, is_restart(fault)));
            // Rivals that arrive together could split the vote, and all give up.
            at = at.plus(latency * 12 + TICK);
        }
        changes
    }

    /// The changes that start `rival` just after a random fault, recovery, acquisition or expiry.
    pub(super) fn aim_at_random(
        &self,
        changes: &[String],
        rival: u8,
        draws: &mut SeededRng,
    ) -> Vec<String> {
        let run = self.rehearse(changes, &[rival]);
        let events = run.iter().flat_map(|run| &run.history.events);
        let moments = Vec::from_iter(events.filter_map(|event| match event.what {
            EventKind::Struck(_) | EventKind::Mended(_) | EventKind::Holds { .. } => Some(event.at),
            _ => self.expiry(event),
        }));
        if moments.is_empty() {
            return Vec::new();
        }
        self.arrival(rival, draws.one_of(&moments), draws.happens(500))
    }

    /// When the first write of the holder arrives, if it has no rival.
    pub(super) fn first_write(&self, changes: &[String], roles: &Roles) -> Option<Duration> {
        let events = self.rehearse(changes, &roles.rivals)?.history.events;
        let write = events
            .iter()
            .find(|event| matches!(event.what, EventKind::Charged { .. }))?;
        Some(write.at.since(Time::ZERO))
    }

    fn rehearse(&self, changes: &[String], rivals: &[u8]) -> Option<Outcome> {
        let mut file = self.vary(&[parse(changes)])?;
        for rival in rivals {
            let plan = &mut file.clients[usize::from(*rival)].plan;
            (plan.jobs, plan.connects, plan.starts) =
                (Jobs::Own(0), Duration::ZERO, Duration::ZERO);
        }
        Some(file.run())
    }

    /// Starts a rival just after `at`, either as a new process or connected from the beginning.
    fn arrival(&self, rival: u8, at: Time, is_new: bool) -> Vec<String> {
        let at = at.since(Time::ZERO) + TICK;
        let (b, start) = (
            history::name(rival),
            at + self.file.setting.most_delay + TICK,
        );
        if !self.agrees_on_period(rival, start) {
            return Vec::new();
        }
        let connect = if is_new { millis(at) } else { "0s".to_owned() };
        vec![
            format!("{b}.connect={connect}"),
            format!("{b}.start={}", millis(start)),
        ]
    }

    /// Whether a client that starts then selects the true period, if the job is periodic. Otherwise
    /// the new start alone would repeat a job.
    fn agrees_on_period(&self, client: u8, start: Duration) -> bool {
        self.file.model().period.is_none_or(|period| {
            let length = period.length.as_millis();
            let ahead = self.file.clients[usize::from(client)].clock_ahead_ms;
            let elapsed = (start.as_millis() % length).checked_add_signed(ahead.into());
            // A start near the end of a period counts for the next one.
            elapsed.is_some_and(|elapsed| elapsed < length * 2 / 3)
        })
    }

    /// When the key that this event stores expires, or when it was deleted.
    fn expiry(&self, event: &Event) -> Option<Time> {
        match event.what {
            EventKind::Key { until, .. } if until != Time::NEVER => Some(until),
            // A history lacks the keys of permits and read locks. They outlast the validity a little.
            EventKind::Holds { until, .. } | EventKind::Extended(_, until)
                if self.file.model().is_shared() =>
            {
                let setting = &self.file.setting;
                Some(until.plus(setting.ttl / 2 + setting.most_delay))
            }
            _ => None,
        }
    }
}
