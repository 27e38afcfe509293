//! `study sweep`: prints parameter sweeps as tables and renders them as charts.

use quorumlock_lab::page::{Chart, charts};
use quorumlock_lab::sweep::{self, Line, Sweep};
use serde_json::{Value, json};

use super::progress::Progress;
use super::run::line;
use super::{not_tried_line, with_page};
use crate::args::study::SweepArgs;
use crate::output::failure::Failure;
use crate::output::render::Answer;
use crate::sys::exit::Exit;

/// Measures one sweep, or all.
pub(super) fn sweep(args: &SweepArgs) -> Result<Answer, Failure> {
    if args.vary.is_some() || !args.set.is_empty() {
        return Err(Failure::bad_input(
            "--vary and --set need a scenario, not a built-in sweep".to_owned(),
        ));
    }
    let wanted = |sweep: &&Sweep| {
        args.name
            .as_deref()
            .is_none_or(|name| name.as_os_str() == sweep.name)
    };
    let sweeps = sweep::all().iter().filter(wanted);
    let mut text = format!(
        "Seeds 0 to {} for each point\n",
        args.each.saturating_sub(1)
    );
    let (mut drawn, mut json): (Vec<Chart<'_>>, Vec<Value>) = (Vec::new(), Vec::new());
    for sweep in sweeps {
        let progress = Progress::begin(sweep.name, sweep.histories(args.each));
        let lines = sweep.run(args.each, &mut |done| progress.set(done));
        drop(progress);
        line(&mut text, &table(sweep, &lines));
        let untried = sweep.not_tried();
        line(&mut text, &format!("{}\n", not_tried_line(&untried)));
        drawn.push(sweep.chart(&lines));
        let lines = lines
            .iter()
            .map(|line| json!({ "name": line.name, "points": line.points }));
        json.push(json!({
            "sweep": sweep.name,
            "x": sweep.x,
            "y": sweep.y,
            "values": sweep.values,
            "not_tried": untried,
            "lines": lines.collect::<Vec<Value>>(),
        }));
    }
    let name = args
        .name
        .as_ref()
        .map_or(String::new(), |name| format!(" {}", name.display()));
    line(
        &mut text,
        &format!("Replay: quorumlock study sweep{name} --each {}", args.each),
    );
    let answer = Answer {
        text,
        json: Some(json!({ "sweeps": json })),
        ..Answer::only(Exit::Done)
    };
    let page = || {
        let intro = "Each chart shows a failure rate or a latency as one parameter varies. Each \
                     point summarizes many simulated histories that differ only in their seed. \
                     No fault was tried but those that a chart names.";
        charts("The limits of the lock's guarantees", intro, &drawn)
    };
    Ok(with_page(answer, args.page.as_deref(), page))
}

fn table(sweep: &Sweep, lines: &[Line]) -> String {
    let mut text = format!("\n{}\n{}\n\n", sweep.title, sweep.story);
    line(&mut text, &format!("{} (y: {})", sweep.x, sweep.y));
    let values = sweep.values.iter().map(|value| format!("{value:>7}"));
    line(
        &mut text,
        &format!("{:32}{}", "", values.collect::<String>()),
    );
    for one in lines {
        let points = one.points.iter().map(|point| format!("{point:>7.1}"));
        line(
            &mut text,
            &format!("{:32}{}", one.name, points.collect::<String>()),
        );
    }
    text
}
