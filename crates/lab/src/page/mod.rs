//! Renders runs and charts as self-contained HTML pages.
//!
//! Markup, CSS and JavaScript are in `templates/`. The text comes from [`narrative`](crate::narrative)
//! and the layout from `drawing.rs`.

mod account;
mod charts;
mod counters;
mod drawing;
mod glossary;
mod legend;
mod reveal;
mod scale;

pub use self::charts::{Axis, Chart, Line, Numbers, Spacing, charts};
use self::drawing::{Arrow, Drawing, Lane, shown_exchanges};
use self::reveal::Reveal;
use self::scale::{Fraction, Scale};
use crate::claims::{Claim, Findings, Verdict};
use crate::history::History;
use crate::narrative::{
    Narrative, Part, Sentence, Step, Summary, Who, annotations, moment, narrate_with, quarantines,
    roll_calls,
};
use crate::plan::{LockModel, Plan};
use crate::time::Time;
use askama::Template;

/// The input for a run's page.
#[derive(Clone, Copy, Debug)]
pub struct PageOf<'a> {
    /// Its headline.
    pub title: &'a str,
    /// The introductory paragraph.
    pub story: &'a str,
    /// Labelled footer notes, such as the source and the assumption.
    pub notes: &'a [(&'a str, &'a str)],
    /// What was run.
    pub plan: &'a Plan,
    /// What happened.
    pub history: &'a History,
    /// The verdicts.
    pub findings: &'a Findings,
    /// The expected verdicts, if any.
    pub expected: &'a [(Claim, Verdict)],
    /// The command that replays the run.
    pub replay: &'a str,
}

/// The variables of the template `run.html`.
#[derive(Template)]
#[template(path = "run.html")]
struct Run<'a> {
    style: &'static str,
    script: &'static str,
    of: &'a PageOf<'a>,
    summary: &'a Summary,
    /// The CSS class of the overall verdict.
    result: &'static str,
    as_expected: bool,
    claims: Vec<(Claim, Verdict)>,
    untested: Vec<(Claim, Verdict)>,
    /// The time scale as JSON; see `Scale::to_json`.
    knots: String,
    /// The timeline's minimum width, in pixels.
    min_width: u64,
    height: u64,
    ticks: Vec<Mark>,
    /// The compressed parts of the axis.
    folds: Vec<Mark>,
    marks: Vec<Mark>,
    lanes: Vec<Lane>,
    arrows: Vec<Arrow>,
    legend: Vec<(&'static str, &'static str)>,
    steps: Vec<StepView<'a>>,
}

/// A step in the list.
struct StepView<'a> {
    at: String,
    text: &'a Sentence,
    kind: &'static str,
    from: Fraction,
    width: Fraction,
    breaks: Vec<&'static str>,
    messages: Vec<Sentence>,
    /// The number of messages from the middle of the step that are left out.
    omitted: usize,
}

/// A moment across all lanes.
struct Mark {
    at: Fraction,
    width: Fraction,
    kind: &'static str,
    text: String,
    /// The indices of the steps that reveal its beginning and its end.
    appears: usize,
    ends: usize,
}

/// The script of a run's page. It defines `enableSteps()`, to be called once a run is in the document.
pub const SCRIPT: &str = concat!(
    include_str!("../../templates/future.js"),
    include_str!("../../templates/run.js")
);

/// The style sheet of all pages.
pub const STYLE: &str = include_str!("../../templates/style.css");

/// The width in pixels that a hold needs to show its fencing token.
const TOKEN_WIDTH: u64 = 56;

/// Renders a run as a self-contained HTML page.
pub fn page(of: &PageOf<'_>) -> String {
    let annotations = annotations(of.plan, of.history);
    let narrative = narrate_with(of.plan, of.history, of.findings, &annotations);
    let reveal = Reveal::new(of.history, &narrative.steps);

    let busy = narrative
        .steps
        .iter()
        .filter(|step| step.exchanges.len() > 2 && !step.aside);
    let busy: Vec<(Time, Time)> = busy.map(|step| (step.at, step.until)).collect();
    let mut scale = Scale::new(moments(of, &narrative), &busy);
    for hold in narrative.beliefs.iter().filter(|hold| hold.fence != 0) {
        scale.widen(hold.from, hold.until, TOKEN_WIDTH);
    }

    let drawing = Drawing {
        plan: of.plan,
        history: of.history,
        narrative: &narrative,
        quarantines: &quarantines(of.history, &annotations.admissions),
        roll_calls: &roll_calls(of.history, &annotations.admissions),
        annotations: &annotations,
        scale: &scale,
        reveal: &reveal,
    };
    let lanes = drawing.lanes();
    let (arrows, folds) = (drawing.arrows(&lanes), folds(&scale, &reveal));
    let marks = marks(&narrative, &scale, &reveal, &of.plan.model);

    let is_met = |(claim, verdict): &(Claim, Verdict)| of.findings.verdict(*claim) == *verdict;
    // The headline describes the first violation, which must therefore be an expected one.
    let leads = |(claim, _): &(Claim, _)| of.expected.contains(&(*claim, Verdict::Broken));
    let claims = Claim::ALL.map(|claim| (claim, of.findings.verdict(claim)));
    let (untested, mut claims): (Vec<_>, Vec<_>) = claims
        .into_iter()
        .partition(|(claim, _)| !of.findings.bears_on(*claim));
    claims.sort_by_key(|(_, verdict)| *verdict != Verdict::Broken);
    render(&Run {
        style: STYLE,
        script: SCRIPT,
        of,
        summary: &narrative.summary,
        result: match claims
            .iter()
            .find(|(_, verdict)| *verdict != Verdict::Unknown)
        {
            Some((_, Verdict::Broken)) => "broke",
            Some(_) => "held",
            None => "undecided",
        },
        as_expected: narrative.summary.breaks.first().is_some_and(leads)
            && of.expected.iter().all(is_met),
        claims,
        untested,
        knots: scale.to_json(),
        min_width: scale.width(),
        height: lanes.last().map_or(0, |lane| lane.top + lane.height),
        ticks: ticks(&narrative, &scale),
        legend: legend::in_use(&lanes, &arrows, &marks, &folds),
        folds,
        marks,
        arrows,
        lanes,
        steps: narrative
            .steps
            .iter()
            .map(|step| line(&narrative, of.findings, &scale, step))
            .collect(),
    })
}

fn render(view: &impl Template) -> String {
    match view.render() {
        Ok(page) => page,
        Err(wrong) => unreachable!("writing to a string does not fail: {wrong}"),
    }
}

/// The start and end times that the scale must keep apart.
fn moments(of: &PageOf<'_>, narrative: &Narrative) -> Vec<Time> {
    let mut moments = vec![Time::ZERO, of.history.ended];
    moments.extend(
        narrative
            .steps
            .iter()
            .flat_map(|step| [step.at, step.until]),
    );
    moments.extend(
        narrative
            .beliefs
            .iter()
            .flat_map(|hold| [hold.from, hold.until]),
    );
    moments.extend(
        narrative
            .troubles
            .iter()
            .flat_map(|interval| [interval.from, interval.until]),
    );
    moments
}

fn line<'a>(
    narrative: &'a Narrative,
    findings: &Findings,
    scale: &Scale,
    step: &'a Step,
) -> StepView<'a> {
    let messages = shown_exchanges(narrative, step);
    StepView {
        omitted: step.exchanges.len() - messages.len(),
        at: moment(step.at),
        text: &step.text,
        kind: match (step.breaks.is_empty(), step.collides.is_empty()) {
            (false, _) => "breaks",
            (true, false) => "collides",
            (true, true) if step.aside => "aside",
            (true, true) => "plain",
        },
        from: scale.at(step.at),
        width: scale.between(step.at, step.until),
        breaks: step
            .breaks
            .iter()
            .map(|claim| findings.headline(*claim))
            .collect(),
        messages: messages
            .iter()
            .map(|index| narrative.exchanges[*index].sentence())
            .collect(),
    }
}

/// Axis labels: violations first, then other steps where they fit.
fn ticks(narrative: &Narrative, scale: &Scale) -> Vec<Mark> {
    let weight =
        |(_, step): &(usize, &Step)| (step.breaks.is_empty(), step.collides.is_empty(), step.aside);
    let mut steps: Vec<(usize, &Step)> = narrative.steps.iter().enumerate().collect();
    steps.sort_by_key(weight);
    let (mut on_screen, mut on_paper) = (Vec::new(), Vec::new());
    let mut ticks: Vec<Mark> = Vec::new();
    for (index, step) in steps {
        let text = moment(step.at).replace(" ms", "");
        // Steps within one millisecond can be far enough apart for two equal labels.
        if ticks.iter().any(|tick| tick.text == text) {
            continue;
        }
        let at = scale.at(step.at);
        // Half of the label's width in pixels, at 8 per character plus padding.
        let half = u64::try_from(text.len()).unwrap_or(0) * 4 + 4;
        // A printout cannot scroll, so it has space for fewer labels.
        let paper = scale.width().min(PAPER);
        let has_room = reserve(&mut on_screen, at.pixels(scale.width()), half);
        if !has_room {
            continue;
        }
        let is_printed = reserve(&mut on_paper, at.pixels(paper), half);
        ticks.push(Mark {
            at,
            width: Fraction::default(),
            kind: match (step.breaks.is_empty(), is_printed) {
                (false, _) => "tick wrong",
                (true, true) => "tick",
                (true, false) => "tick unprinted",
            },
            text,
            appears: index,
            ends: index,
        });
    }
    ticks
}

/// The printed width of the time axis, in pixels.
const PAPER: u64 = 470;

/// Reserves the range `middle ± half`. Returns false if it overlaps a reserved range.
fn reserve(taken: &mut Vec<(u64, u64)>, middle: u64, half: u64) -> bool {
    // The offset prevents underflow.
    let (from, to) = (middle + 100 - half, middle + 100 + half);
    let is_free = taken.iter().all(|(start, end)| to < *start || from > *end);
    if is_free {
        taken.push((from, to));
    }
    is_free
}

/// Marks the compressed parts of the axis.
fn folds(scale: &Scale, reveal: &Reveal<'_>) -> Vec<Mark> {
    let fold = |(from, until)| Mark {
        at: scale.at(from),
        width: scale.between(from, until),
        kind: "fold",
        text: String::new(),
        appears: reveal.time(until),
        ends: reveal.time(until),
    };
    scale.folds().into_iter().map(fold).collect()
}

/// Marks violations and the intervals with two holders.
fn marks(
    narrative: &Narrative,
    scale: &Scale,
    reveal: &Reveal<'_>,
    model: &LockModel,
) -> Vec<Mark> {
    let mut marks = Vec::new();
    for (index, one) in narrative.beliefs.iter().enumerate() {
        for other in &narrative.beliefs[index + 1..] {
            let (from, until) = (one.from.max(other.from), one.until.min(other.until));
            let (client, rival) = (one.token.client, other.token.client);
            if client != rival && from < until && model.conflicts(client, [rival].into_iter()) {
                let at = scale.at(from);
                marks.push(Mark {
                    at,
                    width: scale.between(from, until),
                    kind: "both",
                    text: String::new(),
                    appears: reveal.hold(one).max(reveal.hold(other)),
                    ends: reveal.time(until),
                });
            }
        }
    }
    let mut flag_ends = 0;
    for (index, step) in narrative.steps.iter().enumerate() {
        let kind = match (step.breaks.is_empty(), step.collides.is_empty()) {
            (false, _) => "breaks",
            (true, false) => "collides",
            (true, true) => continue,
        };
        let at = scale.at(step.at);
        let position = at.pixels(scale.width());
        let has_flag = kind == "breaks" && (flag_ends == 0 || position > flag_ends);
        if has_flag {
            // Reserve twice the label's width, because it may be drawn on either side.
            flag_ends = position + 240;
        }

        // That a step conflicts with a later one shows only at the violation.
        let violates = |later: &Step| {
            later
                .breaks
                .iter()
                .any(|claim| step.collides.contains(claim))
        };
        let violation = narrative.steps.iter().position(violates);
        let appears = violation.filter(|_| kind == "collides").unwrap_or(index);

        marks.push(Mark {
            appears,
            ends: appears,
            at,
            width: Fraction::default(),
            kind,
            text: if has_flag { "violation" } else { "" }.to_owned(),
        });
    }
    marks
}

/// The CSS class for a participant's colour. Masters are neutral.
fn tone(who: &Who) -> String {
    match who {
        Who::Client(client) => format!("c{}", client % 8),
        Who::Master(_) => "m".to_owned(),
        Who::Account => "account".to_owned(),
    }
}

fn in_words(verdict: &Verdict) -> &'static str {
    match verdict {
        Verdict::Upheld => "✔ upheld",
        Verdict::Broken => "✖ broken",
        Verdict::Unknown => "– unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Setting;

    #[test]
    fn the_axis_repeats_no_label() {
        for (name, _, scenario) in crate::scenario::files() {
            let page = scenario.page(&scenario.run(), "");
            let ticks = page
                .lines()
                .filter(|line| line.contains("<span class=\"tick"));
            let labels: Vec<_> = ticks.map(|tick| tick.split('>').nth(1)).collect();
            let unique: std::collections::BTreeSet<_> = labels.iter().collect();
            assert!(unique.len() > 1 && unique.len() == labels.len(), "{name}");
        }
    }

    /// The markup of one participant's lane.
    fn lane(scenario: &str, who: &str) -> String {
        let file = crate::scenario::file(scenario).unwrap();
        let page = file.page(&file.run(), "");
        let (_, lane) = page.split_once(&format!("data-who=\"{who}\"")).unwrap();

        lane.split("</div>").next().unwrap().to_owned()
    }

    #[test]
    fn a_partition_marks_the_masters_that_the_clients_cannot_reach() {
        for (scenario, reachable, label) in [
            ("minority-cut", 3, "cut off from M4 and M5"),
            ("majority-cut", 2, "cut off from M3, M4 and M5"),
        ] {
            assert!(lane(scenario, "a").contains(label), "{scenario}");
            for master in 1..=5 {
                let is_marked = lane(scenario, &format!("M{master}")).contains("trouble");
                assert_eq!(is_marked, master > reachable, "{scenario}: M{master}");
            }
        }

        // Here a is on the other side, but has finished.
        assert!(lane("fencing-counter-lost", "M1").contains("cut off from b"));
        assert!(!lane("fencing-counter-lost", "M3").contains("trouble link"));
    }

    #[test]
    fn what_comes_from_outside_is_escaped_and_an_empty_history_is_a_page_too() {
        let plan = Plan {
            seed: 1,
            setting: Setting::default(),
            clients: Vec::new(),
            faults: Vec::new(),
            model: LockModel::default(),
        };
        let page = page(&PageOf {
            title: "<b>title</b>",
            story: "a & b",
            notes: &[("\"quoted\"", "</dl>")],
            plan: &plan,
            history: &History::default(),
            findings: &Findings::default(),
            expected: &[],
            replay: "run '<x>'",
        });
        for raw in ["<b>title", "a & b", "\"quoted\"", "</dl></dd>", "<x>"] {
            assert!(!page.contains(raw), "{raw}");
        }
        assert!(page.contains("title&#60;/b&#62;"), "{page}");
    }
}
