//! Simplifies a failing plan while it goes on failing the same check.

use super::checks::Check;
use super::plan::{Client, FOREVER, Plan, Usage};
use super::world;

/// Timing changes with every simplification, so each gets this many seeds.
const SEEDS: u64 = 3;

pub(super) fn shrink(mut plan: Plan, check: Check) -> Plan {
    let fails = |plan: &Plan| {
        let violations = world::run(plan, false).violations;
        violations.iter().any(|violation| violation.check == check)
    };
    let reseeded = |plan: Plan| {
        let seeds = plan.seed..plan.seed + SEEDS;
        seeds.map(move |seed| Plan {
            seed,
            ..plan.clone()
        })
    };
    while let Some(simpler) = simplifications(&plan)
        .into_iter()
        .flat_map(reseeded)
        .find(fails)
    {
        plan = simpler;
    }
    plan
}

fn simplifications(plan: &Plan) -> Vec<Plan> {
    let mut plans = Vec::new();
    let mut add = |change: &dyn Fn(&mut Plan)| {
        let mut changed = plan.clone();
        change(&mut changed);
        if changed != *plan {
            plans.push(changed);
        }
    };
    for index in 0..plan.faults.len() {
        add(&|plan| _ = plan.faults.remove(index));
    }
    for index in 0..plan.triggers.len() {
        add(&|plan| drop(plan.triggers.remove(index)));
        add(&|plan| plan.triggers[index].faults.truncate(1));
    }
    add(&|plan| plan.procedure = None);
    let changes: [fn(&mut Client); 5] = [
        |client| client.usage = Usage::Release,
        |client| client.tasks = 0,
        |client| client.tasks = client.tasks.div_ceil(2),
        |client| client.cancels = false,
        |client| client.lifetime = FOREVER,
    ];
    for change in changes {
        for index in (0..plan.clients.len()).filter(|index| plan.clients[*index].tasks > 0) {
            add(&|plan| change(&mut plan.clients[index]));
        }
    }
    plans
}
