//! A reader who steps or plays from the start sees nothing of what is to come. `file.rs` repeats some checks.

use super::guide::{STALE_WRITE, TWO_HOLDERS};
use super::{DONE_TWICE, Device, LAPTOP, Page, SHORT_PHONE, UPHELD, on_the_server};
use serde_json::json;

#[test]
#[ignore = "needs chromium"]
fn stepping_from_the_start_hides_what_follows() {
    on_the_server(step_from_the_start);
}

#[test]
#[ignore = "needs chromium"]
fn each_broken_assumption_has_a_question_before_its_answer() {
    on_the_server(|page, url| answer_every_question(page, url, LAPTOP));
}

#[test]
#[ignore = "long; needs chromium"]
fn every_question_fits_a_phone() {
    on_the_server(|page, url| answer_every_question(page, url, SHORT_PHONE));
}

#[test]
#[ignore = "needs chromium"]
fn one_key_leads_through_a_question_and_its_answer_to_the_remedy() {
    on_the_server(|page, url| {
        for key in ["Enter", "ArrowRight"] {
            page.load(&format!("{url}#guide=validity&predict"), LAPTOP);
            page.shows("#position", "4 of");

            page.press(&[key]);
            page.waits_for("#lesson", "Does it get the lock?");
            assert_hidden(page, &[TWO_HOLDERS, "Next"]);

            page.press(&[key]);
            page.shows(".result", TWO_HOLDERS);
            assert_hidden(page, &["Show the answer"]);

            page.press(&[key]);
            page.waits_for("#lesson", "Remedy for A1");
        }
    });
}

#[test]
#[ignore = "needs chromium"]
fn the_main_button_skips_no_question_and_no_hidden_answer() {
    on_the_server(|page, url| {
        // These presses all come before the question is drawn.
        page.load(&format!("{url}#guide=majorities&predict"), LAPTOP);
        page.shows("#position", "3 of");
        page.0
            .ask("for (let press = 0; press < 3; press++) document.querySelector('#next').click()");
        assert_eq!(page.0.ask("location.hash"), "#guide=a1&predict");
        page.waits_for("#lesson", "Does it get the lock?");

        // The answer is still due after a step back from the question.
        page.drag("[data-go='-1']", 0.5, 0.0);
        page.drag("#next", 0.5, 0.0);
        page.shows(".result", TWO_HOLDERS);

        // A reader who has stepped to the violation has seen it.
        page.drag("#predict", 0.5, 0.0);
        page.drag("[data-go='1']", 0.5, 0.0);
        page.drag("[data-go='1']", 0.5, 0.0);
        page.shows(".result", TWO_HOLDERS);
        page.drag("#next", 0.5, 0.0);
        page.waits_for("#lesson", "Remedy for A1");
    });
}

/// The value that each master's row shows last, and whether its label is whole and within the picture.
const COUNTERS_IN_SIGHT: &str = "[...document.querySelectorAll('.lane.m')].map((lane) => {
    const label = [...lane.querySelectorAll('.counter:not(.future) span')].at(-1);
    const { left, right } = label.getBoundingClientRect();
    const isWhole = label.scrollWidth <= label.clientWidth
        && left >= lane.firstElementChild.getBoundingClientRect().right
        && right <= document.querySelector('#picture').getBoundingClientRect().right;
    return isWhole ? label.textContent : `${label.textContent} is cut off`;
})";

#[test]
#[ignore = "needs chromium"]
fn the_question_about_the_next_token_shows_the_counters_that_decide_it() {
    on_the_server(|page, url| {
        for device in [LAPTOP, SHORT_PHONE] {
            page.load(&format!("{url}#guide=tokens&predict"), device);
            page.shows("#lesson", "which token does it get?");

            let before = json!(["1", "1", "2", "1→2", "1→2"]);
            assert_eq!(page.0.ask(COUNTERS_IN_SIGHT), before, "{device:?}");
            assert_hidden(page, &["token 3", "takes 3", "→3"]);

            page.drag("[data-go='1']", 0.5, 0.0);
            page.shows("#told", "so c takes 3");
            page.drag("#next", 0.5, 0.0);
            let after = json!(["2→3", "2→3", "2", "3", "1→2"]);
            assert_eq!(page.0.ask(COUNTERS_IN_SIGHT), after, "{device:?}");
        }
    });
}

/// Replaces the interval timer, so that `tick()` advances a playing run, and says whether one plays.
const MANUAL_TIMER: &str = "{
    let callback;
    window.setInterval = (next) => { callback = next; return 1; };
    window.clearInterval = () => { callback = undefined; };
    window.tick = () => { callback?.(); return Boolean(callback); };
}";

#[test]
#[ignore = "needs chromium"]
fn playing_stops_at_the_question_and_goes_on_to_the_verdict() {
    on_the_server(|page, url| {
        page.load(&format!("{url}#guide=a6"), LAPTOP);
        page.shows("#result", DONE_TWICE);
        page.0.ask(MANUAL_TIMER);

        page.drag("#play", 0.5, 0.0);
        page.shows("#told", "Step 1 of");
        assert_hidden(page, &[DONE_TWICE, "charges it again", "When a resumes"]);

        page.0.ask("while (tick());");
        page.shows("#told", "b releases the lock");
        page.shows("#lesson", "When a resumes");
        assert_hidden(page, &[DONE_TWICE, "pays again"]);

        page.drag("#play", 0.5, 0.0);
        page.0.ask("tick()");
        page.shows("#told", "a resumes");

        page.0.ask("while (tick());");
        page.shows("#told", "a releases the lock");
        page.shows(".result", DONE_TWICE);
        page.shows("#lesson", "charges it again");
    });
}

/// Steps through a run, and returns what is drawn too early. It goes by the pixels, not by the page's own marking.
const FIND_SPOILERS: &str = "{
    const all = (query) => [...document.querySelectorAll(query)];
    const isDrawn = (node) => node.checkVisibility({ visibilityProperty: true });
    const steps = all('#steps > li');
    const spoilers = [];
    let [cursor, hasBroken] = [0, false];

    document.querySelector('[data-go=start]').click();
    for (const [index, step] of steps.slice(0, -1).entries()) {
        const room = document.querySelector('.axis .room').getBoundingClientRect();
        const end = Number(step.dataset.from) + Number(step.dataset.width);
        cursor = Math.max(cursor, end);
        hasBroken ||= step.matches('.breaks');

        // An open bar fades out just after the cursor. An event's label has a width of its own, as has a counter's.
        const isAhead = (node) => parseFloat(node.style.left) > cursor + 0.01
            || node.matches('.counter') && parseFloat(node.style.left) + parseFloat(node.style.width) > cursor + 0.01
            || node.matches('.holds, .key, .trouble, .tries, .wins, .both')
                && node.getBoundingClientRect().right > room.left + room.width * cursor / 100 + 20;
        const early = [
            ...all('.lane i, .tick, .fold, .under .mark, .flags .room span').filter(isAhead),
            ...steps.slice(index + 1),
            ...(hasBroken ? [] : all('#result, #verdict, .wrong, .mark.breaks, .mark.collides')),
            ...all('.story, .claims, .caption, [data-go=break]'),
        ];
        spoilers.push(...early.filter(isDrawn).map((node) => `step ${index + 1}: ${node.outerHTML}`));
        document.querySelector('[data-go=\"1\"]').click();
    }

    const missing = all('.lane i, #steps > li, #result, .claims').filter((node) => !isDrawn(node));
    [...spoilers, ...missing.map((node) => `at the end: ${node.outerHTML}`)].slice(0, 3);
}";

#[test]
#[ignore = "long; needs chromium"]
fn no_scenario_draws_anything_ahead_of_the_cursor() {
    on_the_server(|page, url| {
        page.load(url, LAPTOP);
        for (name, ..) in quorumlock_lab::scenario::files() {
            page.choose("#scenario", name);
            page.shows("footer", name);
            assert_eq!(page.0.ask(FIND_SPOILERS), json!([]), "{name}");
        }
    });
}

/// Asserts that neither the eye nor a screen reader gets any of these texts.
#[track_caller]
fn assert_hidden(page: &mut Page, texts: &[&str]) {
    let seen = page.get("body", "innerText");
    let heard = page.0.read_aloud();
    for text in texts {
        assert!(!seen.as_str().unwrap().contains(text), "{text}: {seen}");
        let is_heard = heard.iter().any(|(_, name)| name.contains(text));
        assert!(!is_heard, "{text} is read aloud");
    }
}

pub(super) fn step_from_the_start(page: &mut Page, url: &str) {
    page.load(url, LAPTOP);
    let whole = page.get("body", "innerText");
    let key = "[data-who=M1] .key";
    let width = page.get(key, "style.width");

    page.drag("[data-go=start]", 0.5, 0.0);
    page.press(&["ArrowRight"; 5]);
    page.shows("#told", "a checks its lock");
    let spoilers = [DONE_TWICE, "pays", "a is paused for", "A6 is violated"];
    assert_hidden(page, &spoilers);

    // The pause begins at the same instant, but is the next step.
    let is_drawn = "checkVisibility({ visibilityProperty: true })";
    assert_eq!(page.get("[data-who=a] .check", is_drawn), true);
    assert_eq!(page.get("[data-who=a] .trouble", is_drawn), false);

    // Neither the label nor the tooltip of a key says that it will expire.
    assert_eq!(page.get(key, "innerText"), "a");
    page.get(key, "dispatchEvent(new PointerEvent('pointerenter'))");
    page.shows("#say", "M1 stores a's key from");
    assert_hidden(page, &["expires"]);

    page.press(&["ArrowRight"; 4]);
    page.shows("#told", "a's key expires");
    page.shows(key, "a until 1,001 ms");
    page.press(&["ArrowLeft"]);
    assert_eq!(page.get(key, "innerText"), "a");

    // One action restores the page, and the keyboard goes on working.
    page.drag("#whole", 0.5, 0.0);
    assert_eq!(page.get("body", "innerText"), whole);
    assert_eq!(page.get(key, "style.width"), width);
    assert_eq!(page.0.ask("document.activeElement.dataset.go"), "1");

    // Stepping back from the violation hides nothing.
    page.press(&["ArrowLeft"]);
    page.shows(".result", DONE_TWICE);
    assert_eq!(page.0.ask(FIND_SPOILERS), json!([]));

    // A change shows its whole run. This one opens at its first step, and Next starts it.
    page.get("[data-go=start]", "click()");
    page.choose("#scenario", "basics-healthy");
    page.shows(".result", UPHELD);
    page.drag("[data-go='1']", 0.5, 0.0);
    assert_hidden(page, &[UPHELD, "pays"]);

    // Starting a search shows the whole run again.
    page.get("#search", "click()");
    page.shows(".result", UPHELD);
}

/// Each lesson with a question, the step at which it stops, its verdict, and words of its answer.
#[rustfmt::skip]
const QUESTIONS: [(&str, &str, &str, &str); 9] = [
    ("a1", "a extends the lock twice", TWO_HOLDERS, "Both hold"),
    ("a2", "M3 is back up", TWO_HOLDERS, "Both hold"),
    ("a2-flush", "are flushed", TWO_HOLDERS, "Both hold"),
    ("a3", "a acquires the lock", TWO_HOLDERS, "both hold"),
    ("a4", "a reads the status", TWO_HOLDERS, "Both hold"),
    ("a5", "The host of a is suspended", TWO_HOLDERS, "Both hold"),
    ("a6", "b releases the lock", DONE_TWICE, "charges it again"),
    ("tokens", "b releases the lock", UPHELD, "token 3"),
    ("a6-reads", "b reads the status", STALE_WRITE, "charges it again"),
];

pub(super) fn answer_every_question(page: &mut Page, url: &str, device: Device) {
    // A lesson's own link opens with the answer.
    page.load(&format!("{url}#guide=a1"), device);
    page.shows(".result", TWO_HOLDERS);
    assert_hidden(page, &["Does it get the lock?"]);
    page.drag("#predict", 0.5, 0.0);

    for (name, stop, verdict, answer) in QUESTIONS {
        // From then on, the path leads to the questions.
        let link = format!("#guide={name}&predict");
        page.waits_for("#told", stop);
        assert_eq!(page.0.ask("location.hash"), link);
        page.photograph(&format!("{}-{name}-question", device.name));

        assert_hidden(page, &[verdict, answer, "violation"]);
        for query in [".question", "#picture", "#told", "#whole"] {
            assert!(page.is_in_sight(query), "{query} of {name}");
        }

        page.drag("#whole", 0.5, 0.0);
        page.shows(".result", verdict);
        page.shows("#lesson", answer);

        // A remedy has no question.
        if ["a2-flush", "tokens"].contains(&name) {
            page.drag("#next", 0.5, 0.0);
        } else if name != "a6-reads" {
            page.drag("#next", 0.5, 0.0);
            page.waits_for("#lesson", "Remedy for");
            page.shows(".result", UPHELD);
            page.drag("#next", 0.5, 0.0);
        }
    }

    // A lecturer's link opens at the question, and the answer comes with the violation.
    page.load(&format!("{url}#guide=a2&predict"), device);
    page.waits_for("#told", "M3 is back up");
    page.press(&["ArrowRight"]);
    assert_eq!(page.0.ask("location.hash"), "#guide=a2&predict");
    assert_hidden(page, &[TWO_HOLDERS, "Both hold"]);
    page.drag("[data-go='1']", 0.5, 0.0);
    page.shows(".result", TWO_HOLDERS);
    page.shows("#lesson", "Both hold");
    assert_hidden(page, &["How many votes", "pays"]);
}
