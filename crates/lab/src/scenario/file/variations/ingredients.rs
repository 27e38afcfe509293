//! The ingredients of a planned variation, and the order in which their combinations are tried.
//!
//! A bare quorum takes a cut link, so the classes for crashes and pauses have none.
//!
//! Invariants: any value of one ingredient goes with any value of another, and a class offers only
//! faults of its own kind. To close a gap in the search, add a value here. A single case belongs
//! in `known`, and only if it takes a disabled rule.

use super::aim::Roles;
use super::{FaultClass, Variations};

/// What goes wrong.
#[derive(Clone, Copy)]
pub(super) enum Fault {
    /// Only what the variation already has: the scenario's own faults, or a bare quorum.
    NoOther,
    /// The holder is cut off from all its masters.
    Isolation,
    Crash,
    Pause,
    DelayedWrite,
    /// A client then repeats its own job, which needs no rival.
    DelayedWriteAndPause,
    /// This many of the holder's masters lose their keys, by a restart or a clock jump.
    LostKeys(usize),
    /// All masters lose their keys, and the holder cannot reach them to start a quarantine.
    LostKeysAndIsolation,
}

/// The stage of the holder's job at which the fault begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    /// The scenario's faults keep their triggers, and an added one begins as with `Working`.
    AsWritten,
    /// A quorum has granted the lock, but the holder does not know yet.
    Granted,
    Working,
    /// After a watchdog's first extension, whose TTL may be longer.
    Extended,
    /// Between its last check and its write.
    Checked,
    /// As its write arrives.
    Charged,
}

/// How many of its masters the holder reaches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Quorum {
    /// A majority and no more, so that one lost key is enough for a second holder.
    Bare,
    Full,
}

/// When the rivals start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Arrival {
    AsWritten,
    /// At the same instant as the holder.
    Together,
    /// After the last fault has begun or, if masters restart, once they are back.
    AfterFault,
    /// Likewise, but as new processes, which know nothing of the masters' past.
    NewAfterFault,
    /// After the keys that existed then have expired.
    AfterExpiry,
    /// Just before that fault ends, so that a stale holder finds its successor at work.
    BeforeRecovery,
}

/// How long the clients work.
#[derive(Clone, Copy)]
pub(super) enum Work {
    AsWritten,
    /// All jobs are short.
    Short,
    /// The holder's job takes most of the TTL.
    Medium,
    /// The holder's job outlasts its first lock and an extension.
    Long,
    /// The rivals' jobs take most of the TTL.
    SlowRivals,
}

/// The ingredients that shape a fault.
#[derive(Clone, Copy)]
pub(super) struct Circumstances {
    pub(super) moment: Moment,
    pub(super) quorum: Quorum,
    pub(super) arrival: Arrival,
    pub(super) work: Work,
}

/// One value of each ingredient.
pub(super) struct Combination {
    pub(super) roles: Roles,
    pub(super) fault: Fault,
    pub(super) circumstances: Circumstances,
}

/// In each list of values, those that are likeliest to do harm come first.
impl Variations<'_> {
    /// The combination with this index, if there are so many. Every fault is tried with every holder
    /// before the circumstances change.
    pub(super) fn combination(&self, index: usize) -> Option<Combination> {
        let mut cases = Vec::new();
        for roles in self.roles() {
            let faults = self.faults_for(roles.holder);
            cases.extend(faults.into_iter().map(|fault| (roles.clone(), fault)));
        }

        let circumstances = *self.circumstances().get(index.checked_div(cases.len())?)?;
        let (roles, fault) = cases.swap_remove(index % cases.len());
        Some(Combination {
            roles,
            fault,
            circumstances,
        })
    }

    /// All circumstances, by their distance from the likeliest. A short search thus varies every
    /// ingredient a little, instead of one of them fully.
    fn circumstances(&self) -> Vec<Circumstances> {
        let mut ranked = Vec::new();
        for (quorum_rank, &quorum) in self.quorums().iter().enumerate() {
            for (moment_rank, &moment) in self.moments().iter().enumerate() {
                for (work_rank, work) in self.works().into_iter().enumerate() {
                    for (arrival_rank, arrival) in self.arrivals().into_iter().enumerate() {
                        let distance = quorum_rank + moment_rank + arrival_rank + work_rank;
                        let circumstances = Circumstances {
                            moment,
                            quorum,
                            arrival,
                            work,
                        };
                        ranked.push((distance, circumstances));
                    }
                }
            }
        }

        ranked.sort_by_key(|(distance, _)| *distance);
        ranked.into_iter().map(|(_, one)| one).collect()
    }

    fn faults_for(&self, holder: u8) -> Vec<Fault> {
        match self.class {
            FaultClass::Own if !self.may_cut_links() => vec![Fault::NoOther],
            FaultClass::Own => vec![Fault::NoOther, Fault::Isolation],
            FaultClass::Network => vec![Fault::Isolation, Fault::NoOther],
            FaultClass::ClientCrash => vec![Fault::Crash],
            FaultClass::Pause => vec![
                Fault::Pause,
                Fault::DelayedWrite,
                Fault::DelayedWriteAndPause,
            ],
            FaultClass::Restart | FaultClass::ClockJump => {
                let counts = 1..=self.plan_of(holder).list.len();
                let losses = counts.map(Fault::LostKeys);
                losses.chain([Fault::LostKeysAndIsolation]).collect()
            }
        }
    }

    fn moments(&self) -> &'static [Moment] {
        use Moment::{AsWritten, Charged, Checked, Extended, Granted, Working};
        match self.class {
            FaultClass::Own if self.file.faults.is_empty() => &[AsWritten],
            FaultClass::Own => &[AsWritten, Granted, Extended, Working, Checked],
            FaultClass::ClientCrash => &[Working, Charged, Granted, Checked],
            FaultClass::Pause => &[Checked, Working, Granted],
            FaultClass::Network | FaultClass::Restart | FaultClass::ClockJump => {
                &[Working, Extended, Granted, Checked]
            }
        }
    }

    fn quorums(&self) -> &'static [Quorum] {
        if self.may_cut_links() {
            &[Quorum::Bare, Quorum::Full]
        } else {
            &[Quorum::Full]
        }
    }

    fn may_cut_links(&self) -> bool {
        match self.class {
            FaultClass::Own => !self.file.faults.is_empty(),
            FaultClass::Network | FaultClass::Restart | FaultClass::ClockJump => true,
            FaultClass::ClientCrash | FaultClass::Pause => false,
        }
    }

    fn arrivals(&self) -> Vec<Arrival> {
        use Arrival::{
            AfterExpiry, AfterFault, AsWritten, BeforeRecovery, NewAfterFault, Together,
        };
        let aimed = match self.class {
            FaultClass::Own | FaultClass::ClockJump => {
                [AfterFault, AfterExpiry, NewAfterFault, BeforeRecovery]
            }
            FaultClass::Restart => [NewAfterFault, AfterFault, AfterExpiry, BeforeRecovery],
            FaultClass::Pause => [AfterExpiry, BeforeRecovery, AfterFault, NewAfterFault],
            FaultClass::Network | FaultClass::ClientCrash => {
                [AfterExpiry, AfterFault, BeforeRecovery, NewAfterFault]
            }
        };
        aimed.into_iter().chain([Together, AsWritten]).collect()
    }

    fn works(&self) -> [Work; 5] {
        use Work::{AsWritten, Long, Medium, Short, SlowRivals};
        match self.class {
            FaultClass::Own => [AsWritten, Long, Medium, SlowRivals, Short],
            FaultClass::Network => [Short, Long, Medium, SlowRivals, AsWritten],
            FaultClass::ClientCrash | FaultClass::Pause => {
                [Short, Medium, Long, SlowRivals, AsWritten]
            }
            FaultClass::Restart | FaultClass::ClockJump => {
                [Medium, Long, SlowRivals, Short, AsWritten]
            }
        }
    }
}
