//! Turns a combination of [ingredients](super::ingredients) into changes to the scenario.

use super::aim::Roles;
use super::draw::{TriggerKeys, cut, millis, names, new_fault, set_of};
use super::ingredients::{Arrival, Combination, Fault, Moment, Quorum, Work};
use super::{FaultClass, Variations};
use crate::history;
use crate::plan::Trigger;
use crate::time::Time;
use std::time::Duration;

/// Later seeds are random even if combinations remain, so that a brief search has both.
pub(super) const MAX_PLANNED: u64 = 400;
/// Below this seed, a scenario's own row leaves every second seed to chance. Those only vary the
/// timing, which finds narrow windows and gives the simplest counterexamples.
const ALTERNATING: u64 = 50;

impl Variations<'_> {
    /// The index of a seed's combination, unless it has none.
    fn combination_index(&self, seed: u64) -> Option<usize> {
        if self.is_narrow || seed >= MAX_PLANNED {
            return None;
        }

        let index = match self.class {
            FaultClass::Own if seed >= ALTERNATING => seed - ALTERNATING / 2,
            FaultClass::Own if seed.is_multiple_of(2) => return None,
            FaultClass::Own => seed / 2,
            _ => seed,
        };
        usize::try_from(index).ok()
    }

    /// The changes of a planned seed, or `None` if it is left to chance.
    pub(super) fn planned(&self, seed: u64) -> Option<Vec<String>> {
        if self.class == FaultClass::Own && seed == 0 {
            return Some(Vec::new());
        }

        let Combination {
            roles,
            fault,
            circumstances,
        } = self.combination(self.combination_index(seed)?)?;
        let mut changes = self.set_work(&roles, circumstances.work);
        if circumstances.arrival != Arrival::AsWritten {
            changes.push(format!("{}.connect=0s", history::name(roles.holder)));
        }
        if circumstances.arrival == Arrival::Together {
            // The latencies decide a race, so each race gets its own.
            changes.push(format!("seed={seed}"));
        }
        if circumstances.quorum == Quorum::Bare {
            changes.extend(self.leave_bare_quorum(&roles, fault));
        }

        let trigger = self.trigger(circumstances.moment, &changes, &roles)?;
        if circumstances.moment != Moment::AsWritten {
            changes.extend(self.move_own_faults(&trigger));
        }
        changes.extend(self.add_fault(fault, roles.holder, &trigger));

        let arrivals = self.aim(&changes, &roles, circumstances.arrival);
        Some([changes, arrivals].concat())
    }

    /// The longest TTL that a key can have.
    fn longest_key_ttl(&self) -> Duration {
        let setting = &self.file.setting;
        setting.ttl.max(setting.extension.unwrap_or_default())
    }

    fn set_work(&self, roles: &Roles, work: Work) -> Vec<String> {
        let short = self.file.setting.ttl / 10;
        let medium = self.file.setting.ttl * 4 / 5;
        let (holder, rivals) = match work {
            Work::AsWritten => return Vec::new(),
            Work::Short => (short, short),
            Work::Medium => (medium, short),
            Work::Long => (self.longest_key_ttl() * 2, short),
            Work::SlowRivals => (short, medium),
        };

        let changes = (0..self.file.size().clients).map(|client| {
            let work = if client == roles.holder {
                holder
            } else {
                rivals
            };
            format!("{}.work={}", history::name(client), millis(work))
        });
        changes.collect()
    }

    /// The set of masters that a variation's faults affect, apart from their links.
    fn affected_masters(&self, holder: u8, fault: Fault) -> u64 {
        match fault {
            Fault::LostKeys(count) => set_of(self.plan_of(holder).list.iter().take(count)),
            Fault::LostKeysAndIsolation => set_of(0..self.file.size().masters),
            _ => {
                let faults = self.kept_faults().iter();
                let of_masters = faults.filter(|fault| fault.clients.is_empty());
                set_of(of_masters.flat_map(|fault| fault.masters.iter().copied()))
            }
        }
    }

    /// Cuts the holder off from the masters that it can spare, unless the fault affects them all anyway.
    ///
    /// It keeps the weakest: those that a fault affects, that its rival does not ask, or whose clocks
    /// are fastest.
    fn leave_bare_quorum(&self, roles: &Roles, fault: Fault) -> Option<String> {
        let plan = self.plan_of(roles.holder);
        let spare = self
            .spare_masters(roles.holder)
            .filter(|spare| *spare > 0)?;

        let affected = self.affected_masters(roles.holder, fault);
        if set_of(plan.list.iter()) & !affected == 0 {
            return None;
        }

        let rival = roles.rivals.first();
        let asked = set_of(
            rival
                .iter()
                .flat_map(|rival| self.plan_of(**rival).list.iter()),
        );

        let mut masters = Vec::from_iter(plan.list.iter());
        masters.reverse();
        masters.sort_by_key(|&master| {
            let clock = self.file.setting.clocks_ppm[usize::from(master)];
            (affected >> master & 1 == 1, asked >> master & 1 == 0, clock)
        });

        let length = plan.starts + plan.work + self.longest_key_ttl() * 3;
        let masters = set_of(masters.into_iter().take(spare));
        Some(cut(roles.holder, masters, length))
    }

    /// `None` if the holder never gets that far.
    fn trigger(&self, moment: Moment, changes: &[String], roles: &Roles) -> Option<TriggerKeys> {
        let setting = &self.file.setting;
        let when = |event: &str| ("when", format!("{} {event}", history::name(roles.holder)));
        let holds_for = |span| vec![when("holds"), ("after", millis(span))];
        let masters = self.plan_of(roles.holder).list.len();
        let quorum = self
            .spare_masters(roles.holder)
            .map(|spare| masters - spare);
        Some(match moment {
            Moment::Granted => vec![when(&format!("granted {}", quorum.unwrap_or(1)))],
            // A naive client, which has no quorum, never checks its lock.
            Moment::Checked if quorum.is_some() => vec![when("checks")],
            Moment::AsWritten | Moment::Working | Moment::Checked => {
                match self.file.model().period {
                    // A periodic job first consults the masters.
                    Some(_) => holds_for(setting.most_delay * 6),
                    None => vec![when("holds")],
                }
            }
            Moment::Extended => holds_for(setting.ttl * 3 / 5),
            Moment::Charged => {
                let at = self.first_write(changes, roles)?;
                vec![("at", format!("{}us", at.as_micros()))]
            }
        })
    }

    /// Gives the scenario's own faults another trigger. Those that exist from the start set the stage
    /// for the others, and stay unless there are no others.
    fn move_own_faults(&self, trigger: &TriggerKeys) -> Vec<String> {
        let faults = self.kept_faults();
        let is_initial = |when| when == Trigger::At(Time::ZERO);
        let are_all_initial = faults.iter().all(|fault| is_initial(fault.when));

        let mut changes = Vec::new();
        for (number, fault) in (1..).zip(faults) {
            if are_all_initial || !is_initial(fault.when) {
                let keys = trigger.iter();
                changes.extend(keys.map(|(key, value)| format!("fault.{number}.{key}={value}")));
            }
        }
        changes
    }

    fn add_fault(&self, fault: Fault, holder: u8, trigger: &TriggerKeys) -> Vec<String> {
        let list = self.plan_of(holder).list;
        let client = format!(r#"client="{}""#, history::name(holder));
        let beyond_expiry = millis(self.file.setting.max_ttl * 2);

        let stall = |kind| format!(r#"kind="{kind}",{client},for="{beyond_expiry}""#);
        let isolation = || {
            let masters = names(set_of(list.iter()));
            format!(r#"kind="cut",{client},master={masters},for="{beyond_expiry}""#)
        };
        let lost_keys = || {
            let masters = names(self.affected_masters(holder, fault));
            if self.class == FaultClass::Restart {
                let outage = millis(self.file.setting.ttl / 100);
                format!(r#"kind="restart",for="{outage}",master={masters}"#)
            } else {
                format!(r#"kind="clock-jump",by="{beyond_expiry}",master={masters}"#)
            }
        };

        let tables = match fault {
            Fault::NoOther => Vec::new(),
            Fault::Isolation => vec![isolation()],
            Fault::Crash => vec![format!(r#"kind="crash",{client}"#)],
            Fault::Pause => vec![stall("pause")],
            Fault::DelayedWrite => vec![stall("delay-write")],
            Fault::DelayedWriteAndPause => vec![stall("delay-write"), stall("pause")],
            Fault::LostKeys(_) => vec![lost_keys()],
            Fault::LostKeysAndIsolation => vec![isolation(), lost_keys()],
        };
        tables.iter().map(|keys| new_fault(keys, trigger)).collect()
    }
}
