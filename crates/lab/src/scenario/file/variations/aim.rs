//! Starts rivals at the moments that a variation's faults create.
//!
//! A rival that tries once or connects late misses a short opening, and the lock then looks safe.
//! The openings are read from a *rehearsal*, a run in which the rivals do nothing, so they follow
//! the scenario's latencies, clocks and extensions.

use super::Variations;
use super::draw::{millis, parse};
use super::ingredients::Arrival;
use crate::history::{self, Event, EventKind};
use crate::plan::{FOREVER, FaultKind, Jobs};
use crate::rng::SeededRng;
use crate::scenario::Outcome;
use crate::time::Time;
use std::time::Duration;

/// The resolution of a variation's times.
const TICK: Duration = Duration::from_millis(1);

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

    /// The changes that start the rivals of a variation.
    pub(super) fn aim(&self, changes: &[String], roles: &Roles, arrival: Arrival) -> Vec<String> {
        let rivals = roles.rivals.iter().copied();
        let start = self.plan_of(roles.holder).starts;
        let rehearsal = || self.rehearse(changes, &roles.rivals);
        let opening = match arrival {
            Arrival::AsWritten => None,
            Arrival::Together => {
                let starts = rivals.map(|rival| self.start(rival, Duration::ZERO, start));
                return starts.flatten().collect();
            }
            Arrival::AfterFault | Arrival::NewAfterFault => {
                rehearsal().and_then(|run| last_fault(&run, start))
            }
            Arrival::AfterExpiry => {
                rehearsal().and_then(|run| Some(self.last_expiry(&run, last_fault(&run, start)?)))
            }
            Arrival::BeforeRecovery => rehearsal().and_then(|run| self.before_recovery(&run)),
        };
        let Some(opening) = opening else {
            return Vec::new();
        };

        // Rivals that arrive together could split the vote, and all give up.
        let gap = self.file.setting.most_delay * 12 + TICK;
        let is_new = arrival == Arrival::NewAfterFault;
        (0..)
            .zip(rivals)
            .flat_map(|(place, rival)| self.arrive_after(rival, opening.plus(gap * place), is_new))
            .collect()
    }

    /// When the keys that exist at `at`, or are on their way, have all expired.
    fn last_expiry(&self, run: &Outcome, at: Time) -> Time {
        let arrived = at.plus(self.file.setting.most_delay);
        let events = run.history.events.iter();
        events
            .take_while(|event| event.at <= arrived)
            .filter_map(|event| self.expiry(event))
            .fold(at, Time::max)
    }

    /// Half a short job before the last fault ends, unless it is permanent.
    fn before_recovery(&self, run: &Outcome) -> Option<Time> {
        let mut events = run.history.events.iter().rev();
        let (began, length) = events.find_map(|event| match event.what {
            EventKind::FaultBegins(fault) => {
                Some((event.at, run.plan.faults[usize::from(fault)].kind.lasts()))
            }
            _ => None,
        })?;
        (length < FOREVER).then(|| began.plus(length.saturating_sub(self.file.setting.ttl / 20)))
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
            EventKind::FaultBegins(_) | EventKind::FaultEnds(_) | EventKind::Holds { .. } => {
                Some(event.at)
            }
            _ => self.expiry(event),
        }));
        if moments.is_empty() {
            return Vec::new();
        }
        self.arrive_after(rival, draws.one_of(&moments), draws.happens(500))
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
    fn arrive_after(&self, rival: u8, at: Time, is_new: bool) -> Vec<String> {
        let at = at.since(Time::ZERO) + TICK;
        let connect = if is_new { at } else { Duration::ZERO };
        self.start(rival, connect, at + self.file.setting.most_delay + TICK)
    }

    fn start(&self, rival: u8, connect: Duration, start: Duration) -> Vec<String> {
        if !self.agrees_on_period(rival, start) {
            return Vec::new();
        }

        let name = history::name(rival);
        let time = |at: Duration| match at.is_zero() {
            true => "0s".to_owned(),
            false => millis(at),
        };
        vec![
            format!("{name}.connect={}", time(connect)),
            format!("{name}.start={}", time(start)),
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

/// When the last fault begins, or the last restart ends. If none follows the holder's `start`, its
/// acquisition stands in.
fn last_fault(run: &Outcome, start: Duration) -> Option<Time> {
    let events = || run.history.events.iter();
    let is_fault = |event: &&Event| match event.what {
        EventKind::FaultBegins(_) => true,
        EventKind::FaultEnds(fault) => matches!(
            run.plan.faults[usize::from(fault)].kind,
            FaultKind::Restart(..)
        ),
        _ => false,
    };

    let fault = events().rfind(is_fault);
    let fault = fault.filter(|fault| fault.at.since(Time::ZERO) > start);
    let acquisition = || events().find(|event| matches!(event.what, EventKind::Holds { .. }));
    fault.or_else(acquisition).map(|event| event.at)
}
