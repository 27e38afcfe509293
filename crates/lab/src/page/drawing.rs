//! Lays out the timeline: one lane per participant, with bars for intervals and marks for events.
//!
//! Horizontal positions are fractions of the width, to fit any screen; heights are in pixels. Every
//! item has text, so no meaning depends on colour alone.

use super::reveal::Reveal;
use super::scale::{Fraction, Scale};
use super::tone;
use crate::history::{Effect, EventKind, History, RequestKind};
use crate::narrative::{
    Exchange, FaultInterval, HoldInterval, KeyInterval, Narrative, NoVoteInterval, Step, Who,
    as_links, drifting_clocks, exact, is_alike, label, moment, rate, targets_of,
};
use crate::plan::{FaultKind, LockStrategy, Plan};
use crate::simulator::{Annotations, Listing};
use crate::time::Time;
use std::collections::BTreeMap;

/// One participant's row.
#[derive(Debug)]
pub(super) struct Lane {
    pub(super) who: Who,
    pub(super) name: String,
    /// From the top of the picture, in pixels.
    pub(super) top: u64,
    pub(super) height: u64,
    pub(super) bars: Vec<Bar>,
}

/// An interval in a lane, or an event if its width is zero.
#[derive(Debug)]
pub(super) struct Bar {
    pub(super) from: Fraction,
    pub(super) width: Fraction,
    /// From the top of its lane, in pixels.
    pub(super) top: u64,
    /// The CSS class for its type.
    pub(super) kind: &'static str,
    /// The CSS class for its label's alignment; empty for centred.
    pub(super) side: &'static str,
    /// The CSS class for its colour.
    pub(super) tone: String,
    pub(super) text: String,
    pub(super) tooltip: String,
    /// The index of the trace's step that it belongs to.
    pub(super) step: usize,
    /// The index of the step that reveals it.
    pub(super) appears: usize,
    /// `None` for an event.
    pub(super) ending: Option<Ending>,
}

/// What a bar tells of its end, which a reader who steps through the run learns later.
#[derive(Debug)]
pub(super) struct Ending {
    /// The index of the step that reveals it.
    pub(super) step: usize,
    /// These continue the bar's own text and tooltip.
    pub(super) text: String,
    pub(super) tooltip: String,
}

/// A message between two lanes.
#[derive(Debug)]
pub(super) struct Arrow {
    pub(super) from: (Fraction, u64),
    pub(super) to: (Fraction, u64),
    pub(super) tone: String,
    pub(super) kind: &'static str,
    pub(super) step: usize,
}

/// Heights in pixels: a labelled bar, a row of votes, a key, a fault, a counter, and the gap between rows.
pub(super) const MAIN: u64 = 24;
const DOTS: u64 = 11;
const KEY: u64 = 15;
const FAULT: u64 = 18;
const COUNTER: u64 = 11;
pub(super) const GAP: u64 = 4;

pub(super) struct Drawing<'a> {
    pub(super) plan: &'a Plan,
    pub(super) history: &'a History,
    pub(super) narrative: &'a Narrative,
    pub(super) quarantines: &'a [NoVoteInterval],
    pub(super) roll_calls: &'a [NoVoteInterval],
    pub(super) annotations: &'a Annotations,
    pub(super) scale: &'a Scale,
    pub(super) reveal: &'a Reveal<'a>,
}

/// A run with more exchanges shows only some of those of each long step.
const MAX_EXCHANGES: usize = 2_000;

/// The exchanges of a step that are drawn and listed: all, or in a long run the first and the last.
pub(super) fn shown_exchanges(narrative: &Narrative, step: &Step) -> Vec<usize> {
    let all = &step.exchanges;
    let half = (MAX_EXCHANGES / 2 / narrative.steps.len().max(1)).max(16);
    match narrative.exchanges.len() > MAX_EXCHANGES && all.len() > half * 2 {
        true => [&all[..half], &all[all.len() - half..]].concat(),
        false => all.clone(),
    }
}

impl Drawing<'_> {
    /// The lanes from top to bottom: account, clients, masters.
    pub(super) fn lanes(&self) -> Vec<Lane> {
        let clients = 0..u8::try_from(self.plan.clients.len()).unwrap_or(u8::MAX);
        let masters = 0..u8::try_from(self.plan.setting.masters).unwrap_or(u8::MAX);
        let everybody = [Who::Account]
            .into_iter()
            .chain(clients.map(Who::Client))
            .chain(masters.map(Who::Master));
        let mut top = 0;
        let mut lanes = Vec::new();
        for who in everybody {
            let bars = match who {
                Who::Account => self.account(),
                Who::Client(client) => self.client(client),
                Who::Master(master) => self.master(master),
            };
            let lowest = bars.iter().map(|bar| bar.top + height_of(bar.kind)).max();
            // A lane with only requests is still as high as its name.
            let height = lowest.unwrap_or(GAP + MAIN).max(GAP + FAULT) + GAP;
            let name = match who {
                Who::Account => "account".to_owned(),
                Who::Client(_) => format!("client {who}"),
                Who::Master(_) => who.to_string(),
            };
            lanes.push(Lane {
                who,
                name,
                top,
                height,
                bars,
            });
            top += height;
        }
        lanes
    }

    pub(super) fn bar(&self, from: Time, until: Time, kind: &'static str, who: Who) -> Bar {
        Bar {
            from: self.scale.at(from),
            width: self.scale.between(from, until),
            top: GAP,
            kind,
            side: self.scale.at(from).side(),
            tone: tone(&who),
            text: String::new(),
            tooltip: String::new(),
            step: self.step_at(from, who),
            appears: self.reveal.time(from),
            ending: None,
        }
    }

    pub(super) fn ending(&self, until: Time) -> Ending {
        Ending {
            step: self.reveal.time(until),
            text: String::new(),
            tooltip: format!(" to {}", exact(until)),
        }
    }

    /// The last step up to `time` that concerns `who`, or else the last of any participant.
    fn step_at(&self, time: Time, who: Who) -> usize {
        let begun = self.narrative.steps.partition_point(|step| step.at <= time);
        let begun = &self.narrative.steps[..begun];
        let own = begun.iter().rposition(|step| step.who == who);
        own.unwrap_or(begun.len().saturating_sub(1))
    }

    fn client(&self, client: u8) -> Vec<Bar> {
        let who = Who::Client(client);
        let mut bars = self.attempts(client);
        self.thin(&mut bars);

        let holds = self.narrative.beliefs.iter();
        let holds = holds.filter(|hold| hold.token.client == client);
        bars.extend(holds.map(|hold| self.hold_bar(hold)));

        for (index, event) in self.history.events.iter().enumerate() {
            if matches!(event.what, EventKind::Checks(token) if token.client == client) {
                let mut bar = self.bar(event.at, event.at, "check", who);
                bar.top = GAP + MAIN;
                bar.text = "✓".to_owned();
                bar.tooltip = format!("{who} checks its lock at {}: still valid", exact(event.at));
                bar.appears = self.reveal.event(index);
                bars.push(bar);
            }
        }

        self.add_troubles(&mut bars, |clients, _| clients.contains(&client), who);
        bars
    }

    fn attempts(&self, client: u8) -> Vec<Bar> {
        let who = Who::Client(client);
        let mut bars = Vec::new();
        for (index, event) in self.history.events.iter().enumerate() {
            let token = match event.what {
                EventKind::Tries(token) if token.client == client => token,
                _ => continue,
            };

            let mut later = self.history.events[index..].iter();
            let end = later.find_map(|event| match event.what {
                EventKind::Refused(of, _) if of == token => Some((event.at, "tries")),
                EventKind::Holds { token: of, .. } if of == token => Some((event.at, "wins")),
                _ => None,
            });
            let (end, kind) = end.unwrap_or((self.history.ended, "tries"));

            let mut bar = self.bar(event.at, end, kind, who);
            bar.tooltip = format!("{who} tries to acquire the lock from {}", exact(event.at));
            bar.ending = Some(self.ending(end));
            bar.appears = self.reveal.event(index);
            bars.push(bar);
        }
        bars
    }

    fn hold_bar(&self, hold: &HoldInterval) -> Bar {
        let who = Who::Client(hold.token.client);
        let plan = self.plan.clients.get(usize::from(hold.token.client));
        let never_extends =
            plan.is_some_and(|plan| plan.recipe == LockStrategy::Quorumlock && !plan.watchdog);

        let kind = if hold.fence == 0 {
            "holds"
        } else {
            "holds fenced"
        };
        let mut bar = self.bar(hold.from, hold.until, kind, who);
        bar.text = match hold.fence {
            0 if never_extends => whole(&who, "holds the lock, without extending it"),
            0 => whole(&who, "holds the lock"),
            // A short bar must not cut off the token, so `style.css` adds the rest where it fits.
            fence => format!("token {fence}"),
        };
        bar.tooltip = format!("{who} relies on the lock from {}", exact(hold.from));
        bar.ending = Some(self.ending(hold.until));
        bar.appears = self.reveal.hold(hold);
        bar
    }

    fn key_bar(&self, key: &KeyInterval) -> Bar {
        let (who, holder) = (Who::Master(key.master), Who::Client(key.holder.client));
        let mut bar = self.bar(key.from, key.until, "key", holder);
        bar.top = GAP + DOTS;
        bar.text = holder.to_string();
        bar.tooltip = format!("{who} stores {holder}'s key from {}", exact(key.from));
        bar.appears = self.reveal.event_at(key.from, |event| {
            matches!(event, EventKind::Key { master, holder, .. } if (master, holder) == (key.master, Some(key.holder)))
        });

        let mut ending = self.ending(key.until);
        if key.expired {
            ending.text = format!(" until {}", moment(key.until));
            ending.tooltip = format!("; it expires at {}", exact(key.until));
        } else {
            ending.tooltip = format!("; it is removed at {}", exact(key.until));
        }
        bar.ending = Some(ending);
        bar
    }

    fn listing_bar(&self, listing: &Listing) -> Bar {
        let (who, holder) = (
            Who::Master(listing.master),
            Who::Client(listing.holder.client),
        );
        let mut bar = self.bar(listing.from, listing.until, "key listed", holder);
        bar.top = GAP + DOTS;
        bar.text = format!("ledger lists {holder}");
        bar.tooltip = format!(
            "Only the ledger of {who} lists {holder} from {}",
            exact(listing.from)
        );
        bar.ending = Some(self.ending(listing.until));
        bar
    }

    fn master(&self, master: u8) -> Vec<Bar> {
        let who = Who::Master(master);
        let keys = self
            .narrative
            .keys
            .iter()
            .filter(|key| key.master == master);
        let mut bars = keys.map(|key| self.key_bar(key)).collect();
        self.thin(&mut bars);

        let listings = self.annotations.listings.iter();
        let listings = listings.filter(|listing| listing.master == master);
        bars.extend(listings.map(|listing| self.listing_bar(listing)));

        let mut counters = self.counters(master, GAP + DOTS + KEY);
        self.thin(&mut counters);
        bars.extend(counters);

        for (step, exchange) in self.exchanges() {
            if let (true, Some((done, effect))) = (exchange.message.master == master, exchange.done)
            {
                let mut bar = self.bar(
                    done,
                    done,
                    vote(exchange, effect),
                    Who::Client(exchange.message.token.client),
                );
                if bar.kind == "raise" {
                    bar.text = "raise".to_owned();
                }
                bar.tooltip = exchange.sentence().to_string();
                bar.step = step;
                bar.appears = self.reveal.event_at(done, |event| {
                    event == EventKind::Done(exchange.message, effect)
                });
                bars.push(bar);
            }
        }
        let is_own =
            |clients: &[u8], masters: &[u8]| masters.contains(&master) && clients.is_empty();
        self.add_troubles(&mut bars, is_own, who);
        let is_link =
            |clients: &[u8], masters: &[u8]| masters.contains(&master) && !clients.is_empty();
        let links = self
            .fault_groups(is_link)
            .into_iter()
            .flat_map(|(interval, kinds)| {
                let strips = kinds.into_iter();
                strips.filter_map(move |kind| self.link_strip(interval, kind, who))
            });
        links.chain(bars).collect()
    }

    /// A strip behind a master's requests, for the fault of one link. The client's lane has its label.
    ///
    /// It covers only the time from that client's first request to its last reply. Otherwise a master
    /// would look faulty while the clients that use it can reach it.
    fn link_strip(&self, interval: FaultInterval, kind: FaultKind, who: Who) -> Option<Bar> {
        let (clients, _) = targets_of(kind);
        let requests = self.narrative.exchanges.iter();
        let times = requests
            .filter(|request| clients.contains(&request.message.token.client))
            .flat_map(|request| [request.sent, request.heard])
            .flatten();
        let from = times.clone().min()?.max(interval.from);
        let until = times.max()?.min(interval.until);

        let whole = self.fault_bar(interval, &[kind], who);
        let ending = Ending {
            step: self.reveal.time(until),
            ..self.ending(interval.until)
        };
        (from <= until).then(|| Bar {
            appears: whole.appears.max(self.first_request(&clients)),
            tooltip: whole.tooltip,
            ending: Some(ending),
            ..self.bar(from, until, "trouble link", who)
        })
    }

    /// The step in which one of these clients first sends a request.
    fn first_request(&self, clients: &[u8]) -> usize {
        let first = self.history.events.iter().position(|event| {
            matches!(event.what, EventKind::Sent(request) if clients.contains(&request.token.client))
        });
        first.map_or(0, |event| self.reveal.event(event))
    }

    fn fault_bar(&self, interval: FaultInterval, kinds: &[FaultKind], who: Who) -> Bar {
        let mut bar = self.bar(interval.from, interval.until, "trouble", who);
        bar.text = label(kinds, who);
        bar.tooltip = format!("{who}: {}, from {}", bar.text, exact(interval.from));
        bar.ending = Some(self.ending(interval.until));

        let begins = |event| event == EventKind::FaultBegins(interval.fault);
        bar.appears = self.reveal.event_at(interval.from, begins);
        bar
    }

    /// A clock drifts throughout the run.
    fn drift_bar(&self, ppm: i32, who: Who) -> Bar {
        let mut bar = self.bar(Time::ZERO, self.history.ended, "trouble", who);
        bar.text = format!("clock runs {}", rate(ppm));
        bar.tooltip = format!("{who}: {}, from the start", bar.text);
        bar.appears = 0;
        bar.ending = Some(self.ending(self.history.ended));
        bar
    }

    fn no_vote_bar(&self, interval: &NoVoteInterval, label: &str) -> Bar {
        let who = Who::Master(interval.master);
        let mut bar = self.bar(interval.from, interval.until, "trouble quarantine", who);
        bar.text = label.to_owned();
        bar.tooltip = format!("{who} may not vote from {}", exact(interval.from));
        bar.step = self.reveal.event(interval.event);
        bar.appears = bar.step;
        bar.ending = Some(self.ending(interval.until));
        bar
    }

    /// The exchanges to draw, each with the index of its first step.
    fn exchanges(&self) -> impl Iterator<Item = (usize, &Exchange)> {
        let mut steps = BTreeMap::new();
        for (index, step) in self.narrative.steps.iter().enumerate() {
            for exchange in shown_exchanges(self.narrative, step) {
                steps.entry(exchange).or_insert(index);
            }
        }
        let steps = steps.into_iter();
        steps.map(|(exchange, step)| (step, &self.narrative.exchanges[exchange]))
    }

    /// In a long run, drops the bars that would cover the same pixels as the one before.
    fn thin(&self, bars: &mut Vec<Bar>) {
        // An exchange has three events, but an attempt without a connection has no exchange.
        if self.history.events.len() > 3 * MAX_EXCHANGES {
            let width = self.scale.width();
            bars.dedup_by_key(|bar| {
                (
                    bar.kind,
                    bar.tone.clone(),
                    bar.from.pixels(width),
                    bar.width.pixels(width),
                )
            });
        }
    }

    /// Adds drift, faults, roll calls and quarantines below the lane's other bars, in as many rows as their labels need.
    fn add_troubles(&self, bars: &mut Vec<Bar>, concerns: impl Fn(&[u8], &[u8]) -> bool, who: Who) {
        let drift = drifting_clocks(self.plan).filter(|(owner, _)| *owner == who);
        let drift = drift.map(|(_, ppm)| self.drift_bar(ppm, who));

        let faults = self.fault_groups(concerns).into_iter();
        let faults = faults.map(|(interval, kinds)| self.fault_bar(interval, &kinds, who));

        let roll_calls = self.roll_calls.iter().map(|one| (one, "roll call"));
        let no_votes = roll_calls.chain(
            self.quarantines
                .iter()
                .map(|one| (one, "quarantine: no vote")),
        );
        let no_votes = no_votes.filter(|(one, _)| Who::Master(one.master) == who);
        let no_votes = no_votes.map(|(one, label)| self.no_vote_bar(one, label));

        let lowest = bars.iter().map(|bar| bar.top + height_of(bar.kind)).max();
        let lowest = lowest.unwrap_or(GAP + MAIN) + 1;
        let mut ends: Vec<u64> = Vec::new();
        for mut bar in drift.chain(faults).chain(no_votes) {
            let start = bar.from.pixels(self.scale.width());
            let (width, words) = (bar.width.pixels(self.scale.width()), width_of(&bar.text));
            // A bar below 96 pixels has its label beside it; see `@container` in `style.css`.
            let end = start + if width < 96 { width + words } else { width };
            let free = ends.iter().position(|end| start > *end);
            let row = free.unwrap_or(ends.len());
            ends.resize(ends.len().max(row + 1), 0);
            ends[row] = end;
            bar.top = lowest + FAULT * u64::try_from(row).unwrap_or(0);
            bars.push(bar);
        }
    }

    /// The matching faults, grouped by kind and interval.
    fn fault_groups(
        &self,
        concerns: impl Fn(&[u8], &[u8]) -> bool,
    ) -> Vec<(FaultInterval, Vec<FaultKind>)> {
        let mut groups: Vec<(FaultInterval, Vec<FaultKind>)> = Vec::new();
        let faults = self.narrative.troubles.iter().flat_map(|interval| {
            let fault = self.plan.faults.get(usize::from(interval.fault));
            let kinds = fault.map_or(Vec::new(), |fault| as_links(self.plan, fault.kind));
            kinds.into_iter().map(move |kind| (interval, kind))
        });
        for (interval, fault_kind) in faults {
            let (clients, masters) = targets_of(fault_kind);
            if !concerns(&clients, &masters) {
                continue;
            }

            let same = groups.iter_mut().find(|(other, kinds)| {
                (other.from, other.until) == (interval.from, interval.until)
                    && is_alike(kinds[0], fault_kind)
            });
            match same {
                Some((_, kinds)) => kinds.push(fault_kind),
                None => groups.push((*interval, vec![fault_kind])),
            }
        }
        groups
    }

    /// An arrow for every request and reply.
    pub(super) fn arrows(&self, lanes: &[Lane]) -> Vec<Arrow> {
        let height = |who: Who| {
            let lane = lanes.iter().find(|lane| lane.who == who);
            let middle = match who {
                Who::Master(_) => GAP + DOTS / 2,
                Who::Client(_) | Who::Account => GAP + MAIN / 2,
            };
            lane.map_or(0, |lane| lane.top + middle)
        };
        let mut arrows = Vec::new();
        for (step, exchange) in self.exchanges() {
            let client = exchange.message.token.client;
            let (here, there) = (
                height(Who::Client(client)),
                height(Who::Master(exchange.message.master)),
            );
            let mut arrow = |from: (Time, u64), to: (Time, u64), kind| {
                arrows.push(Arrow {
                    from: (self.scale.at(from.0), from.1),
                    to: (self.scale.at(to.0), to.1),
                    tone: tone(&Who::Client(client)),
                    kind,
                    step,
                });
            };
            if let Some(sent) = exchange.sent {
                match exchange.done {
                    Some((done, _)) => arrow((sent, here), (done, there), "asks"),
                    None => arrow((sent, here), (sent, u64::midpoint(here, there)), "lost"),
                }
            }
            if let (Some((done, _)), Some(heard)) = (exchange.done, exchange.heard) {
                arrow((done, there), (heard, here), "answers");
            }
        }
        arrows
    }
}

/// The CSS classes for a master's reply.
fn vote(exchange: &Exchange, effect: Effect) -> &'static str {
    match (exchange.message.kind, effect) {
        (
            RequestKind::Admit
            | RequestKind::Inspect
            | RequestKind::Listen
            | RequestKind::Count
            | RequestKind::Spread,
            _,
        ) => "dot quiet",
        (RequestKind::Raise, Effect::Yes) => "raise",
        (_, Effect::Yes) => "dot yes",
        (_, Effect::ToAnother(_)) => "dot wrong",
        _ => "dot no",
    }
}

fn height_of(kind: &str) -> u64 {
    match kind {
        "trouble" | "trouble quarantine" | "key" | "key listed" | "check" => FAULT,
        "counter" => COUNTER,
        "raise" => DOTS,
        _ if kind.starts_with("dot") => DOTS,
        _ => MAIN,
    }
}

/// Estimates a label's width in pixels: 7 per character, plus padding.
pub(super) fn width_of(words: &str) -> u64 {
    u64::try_from(words.chars().count()).unwrap_or(0) * 7 + 20
}

/// A name followed by `words`. Their spaces are non-breaking, so that a narrow bar shows all of
/// them or none.
fn whole(name: &Who, words: &str) -> String {
    format!("{name} {}", words.replace(' ', "\u{a0}"))
}
