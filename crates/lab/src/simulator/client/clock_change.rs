//! Updates a client's recorded validity after its clock has changed.

use super::super::environment::Environment;
use super::{Client, NEVER, Stage};
use crate::history::EventKind;
use crate::rules::Rules;

impl<R: Rules> Client<R> {
    /// Records the true time at which the validity now ends.
    pub(crate) fn clock_changed(&mut self, env: &mut Environment) {
        // A lost or expired lock must not be revived.
        if let Stage::Holding(holding) = &self.stage
            && holding.is_valid(self.now(env))
        {
            let until = self.clock.when(holding.valid_until().as_nanos());
            env.record(EventKind::Extended(holding.token, until));
        }
        self.armed = NEVER;
    }
}

#[cfg(test)]
mod tests {
    use crate::history::{EventKind, History};
    use crate::plan::{ClientPlan, Fault, FaultKind, LockModel, Plan, Setting, Trigger};
    use crate::simulator::run_into;
    use crate::time::Time;
    use std::time::Duration;

    /// The lock is lost while the application is blocked, and the virtual machine freezes later.
    #[test]
    fn lost_lock_stays_lost() {
        let ms = Duration::from_millis;
        let fault = |(at, kind)| Fault {
            when: Trigger::At(Time::from_millis(at)),
            kind,
        };
        let partition = FaultKind::Part {
            clients: 1,
            masters: 0,
            breaks: false,
            span: ms(3_000),
        };
        let faults = [
            (100, partition),
            (100, FaultKind::Block(0, ms(4_000))),
            (2_000, FaultKind::Freeze(0, ms(300))),
        ];
        let plan = Plan {
            seed: 0,
            setting: Setting {
                ends: Time::from_millis(20_000),
                ..Setting::default()
            },
            clients: vec![ClientPlan {
                work: ms(500),
                watchdog: true,
                ..ClientPlan::default()
            }],
            faults: faults.map(fault).into(),
            model: LockModel::default(),
        };
        let mut history = History::default();
        run_into(&plan, &mut history);
        let lost = |what: &EventKind| matches!(what, EventKind::Lost(..));
        let mut after = history.events.iter().map(|event| event.what);
        let Some(EventKind::Lost(token, _)) = after.find(lost) else {
            panic!("nothing was lost");
        };
        assert!(!after.any(|what| matches!(what, EventKind::Extended(of, _) if of == token)));
    }
}
