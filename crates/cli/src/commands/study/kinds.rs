//! `study kinds`: searches the shipped kinds of lock, or replays a design that fails.

use quorumlock_lab::kinds::{DESIGNS, Design, Run};
use serde_json::{Value, json};

use super::examine::common;
use super::progress::Progress;
use super::{not_tried_line, threads, unknown, verdict};
use crate::args::study::KindsArgs;
use crate::output::failure::Failure;
use crate::output::layout;
use crate::output::render::Answer;

const SEEDS: u64 = 1_000_000;

pub(super) fn kinds(args: &KindsArgs) -> Result<Answer, Failure> {
    let Some(name) = &args.name else {
        let shipped: Vec<_> = DESIGNS
            .iter()
            .filter(|design| design.is_shipped())
            .collect();
        return Ok(search(&shipped, args));
    };
    let design = DESIGNS.iter().find(|design| design.name() == name);
    let design = design.ok_or_else(|| unknown("design", name, DESIGNS.iter().map(Design::name)))?;
    Ok(
        match design
            .scenario()
            .filter(|_| args.seeds.or(args.from).is_none())
        {
            Some(runs) => scenario(design, &runs),
            None => search(&[design], args),
        },
    )
}

fn scenario(design: &Design, [flawed, shipped]: &[Run; 2]) -> Answer {
    let (name, summary) = (design.name(), design.summary());
    let run = |run: &Run| json!({"violation": run.violation(), "trace": run.to_string()});
    answer(
        &format!(
            "{name}: {summary}\n\n{flawed}\nThe same clients and faults with quorumlock's design:\n\n{shipped}"
        ),
        json!({"name": name, "flawed": run(flawed), "shipped": run(shipped)}),
        flawed.violation().is_some() && shipped.violation().is_none(),
    )
}

fn search(designs: &[&Design], args: &KindsArgs) -> Answer {
    let from = args.from.unwrap_or_default();
    let seeds = from..from + args.seeds.unwrap_or(SEEDS);
    let progress = Progress::begin("designs", designs.len() as u64);
    let mut rows = vec![
        ["design", "histories", "tested", "broken", ""]
            .map(str::to_owned)
            .to_vec(),
    ];
    let (mut results, mut traces, mut as_expected) = (Vec::new(), String::new(), true);
    for (done, design) in (0..).zip(designs) {
        progress.set(done);
        let (name, found) = (design.name(), design.search(seeds.clone(), threads()));
        let [histories, tested, broken] =
            [found.histories, found.tested, found.broken].map(|count| count.to_string());
        rows.push(vec![
            name.to_owned(),
            histories,
            tested,
            broken,
            design.summary().to_owned(),
        ]);
        results.push(json!({"name": name, "histories": found.histories, "tested": found.tested, "broken": found.broken, "first": found.first}));
        as_expected &= design.is_shipped() == found.first.is_none();
        if let Some(seed) = found.first {
            traces += &format!(
                "\n\n{}\nReplay: quorumlock study kinds {name} --from {seed} --seeds 1",
                design.run(seed)
            );
        }
    }
    let untried = common(designs.iter().map(|design| design.not_tried(seeds.clone())));
    let table = layout::columns(&rows, false);
    answer(
        &format!(
            "{}\n\n{}{traces}",
            table.trim_end(),
            not_tried_line(&untried)
        ),
        json!({"from": from, "designs": results, "not_tried": untried}),
        as_expected,
    )
}

fn answer(text: &str, mut json: Value, as_expected: bool) -> Answer {
    json["as_expected"] = json!(as_expected);
    Answer {
        text: text.trim_end().to_owned(),
        json: Some(json),
        ..Answer::only(verdict(as_expected))
    }
}
