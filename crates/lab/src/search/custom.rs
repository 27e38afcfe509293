//! Random plans with overridden settings.

use super::generate::{TTL, draw_on};
use super::shrink::span_of;
use super::{World, draw_with};
use crate::plan::{Plan, Trigger};
use crate::scenario::{FileError, Override};
use crate::time::Time;
use std::time::Duration;

/// The random plans of a [`World`], with overrides applied.
///
/// If the TTL is overridden, the durations of work and faults are scaled with it. They thus still
/// outlast a lock as often, and restarts stay as far apart as the assumptions require.
#[derive(Clone, Debug)]
pub struct Plans<'a> {
    world: World,
    faults: u8,
    changes: &'a [Override],
    masters: u8,
    ttl: Duration,
    /// Whether the clients follow the Redlock specification instead of using the library.
    is_plain: bool,
}

impl<'a> Plans<'a> {
    /// Validates the changes. `faults` is the maximum number of faults per plan.
    ///
    /// # Errors
    /// A change is invalid, or concerns a single client or fault.
    pub fn new(world: World, faults: u8, changes: &'a [Override]) -> Result<Self, FileError> {
        let file = Override::apply_to_random(changes, draw_with(world, 0, 0))?;
        let setting = file.plan().setting;
        let plans = Self {
            world,
            faults,
            changes,
            masters: u8::try_from(setting.masters).unwrap_or(u8::MAX),
            ttl: setting.ttl,
            is_plain: file.model().plain != 0,
        };
        plans.try_draw(0)?;
        Ok(plans)
    }

    /// Whether the changes select `lock=redlock`.
    pub fn is_plain(&self) -> bool {
        self.is_plain
    }

    /// Generates the plan for a seed.
    pub fn draw(&self, seed: u64) -> Plan {
        match self.try_draw(seed) {
            Ok(plan) => plan,
            Err(error) => unreachable!("a change is valid for all seeds or for none: {error}"),
        }
    }

    fn try_draw(&self, seed: u64) -> Result<Plan, FileError> {
        let mut plan = draw_on(self.world, self.masters, self.faults, seed);
        if self.changes.is_empty() {
            return Ok(plan);
        }
        self.stretch(&mut plan);

        let mut plan = Override::apply_to_random(self.changes, plan)?.plan();
        // It keeps the lower event limit of a random history.
        plan.model.is_scenario = false;
        Ok(plan)
    }

    fn stretch(&self, plan: &mut Plan) {
        let stretch = |span: Duration| {
            let micros = (span.as_micros() * self.ttl.as_micros()).div_ceil(TTL.as_micros());
            Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
                .min(Duration::from_secs(3_600))
        };
        let stretch_time = |time: Time| Time::ZERO.plus(stretch(time.since(Time::ZERO)));
        plan.setting.ends = plan.setting.ends.max(stretch_time(plan.setting.ends));
        for client in &mut plan.clients {
            client.work = stretch(client.work);
            client.more_work = stretch(client.more_work);
        }
        for fault in &mut plan.faults {
            match &mut fault.when {
                Trigger::At(time) => *time = stretch_time(*time),
                Trigger::Holds(_, after) => *after = stretch(*after),
                _ => {}
            }
            if let Some(span) = span_of(&mut fault.kind) {
                *span = stretch(*span);
            }
        }
    }
}
