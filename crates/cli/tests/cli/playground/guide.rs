//! "Start here": each lesson is true of its run, and the path can be followed by any means.

use super::{DONE_TWICE, Device, LAPTOP, Page, SHORT_PHONE, UPHELD, on_the_server};

pub(super) const TWO_HOLDERS: &str = "Two clients held the lock at the same time";
pub(super) const STALE_WRITE: &str = "The resource accepted a write from a stale holder";

struct Lesson {
    name: &'static str,
    /// The headline of the verdicts.
    verdict: &'static str,
    /// Words of the step at which the run opens.
    caption: &'static str,
    /// What the lesson says, and the words of the run or of its file that confirm it.
    facts: &'static [(&'static str, &'static str)],
}

#[rustfmt::skip]
const LESSONS: [Lesson; 19] = [
    Lesson { name: "lock", verdict: UPHELD, caption: "b asks all five masters for the lock: held by a", facts: &[
        ("M1 to M5 have the key of a", "a asks all five masters for the lock: all grant it"),
        ("the payment is already made", "b reads the status of the payment: already paid"),
    ] },
    Lesson { name: "split-vote", verdict: UPHELD, caption: "No quorum: b rolls back", facts: &[
        ("some requests are delayed", "requests from b to M1, M2 and M3 are delayed"),
        ("a gets three votes of five", "a asks all five masters for the lock: M1, M2 and M3 grant it; M4 and M5 have granted it to b"),
        ("and holds the lock", "a acquires the lock"),
        ("b gets two", "b asks all five masters for the lock: M4 and M5 grant it"),
        ("keeps trying", "b tries again: a still holds the lock"),
    ] },
    Lesson { name: "majorities", verdict: UPHELD, caption: "M4 and M5 grant it; M3 has granted it to a", facts: &[
        ("a reaches only M1, M2 and M3", "a is cut off from M4 and M5"),
        ("b only M3, M4 and M5", "b is cut off from M1 and M2"),
    ] },
    Lesson { name: "validity", verdict: UPHELD, caption: "a detects that it has lost the lock", facts: &[
        ("TTL, here 1 s", "TTL of 1 s"),
        ("Keys expire", "a's key expires on all five masters."),
        ("a is cut off and cannot", "a fails to extend the lock"),
        ("at most 988 ms", "a acquires the lock, valid until 988 ms"),
        ("before b gets in", "b acquires the lock"),
    ] },
    Lesson { name: "a1", verdict: TWO_HOLDERS, caption: "It is also held by a", facts: &[
        ("three masters", "b asks all three masters"),
        ("a lists M1 twice", r#"masters = ["M1", "M1", "M2"]"#),
        ("Cut off from M2", "a is cut off from M2"),
        ("it extends its lock", "a extends the lock"),
        ("The key on M2 expires", "a's key expires on M2"),
        ("b gets M2 and M3", "M2 and M3 grant it; M1 has granted it to a"),
    ] },
    Lesson { name: "a1-remedy", verdict: UPHELD, caption: "No quorum: b rolls back", facts: &[
        ("a real quorum, M1 and M3", "M1 and M3 have granted it to a"),
        ("b gets only M2", "b asks all three masters for the lock: M2 grants it;"),
    ] },
    Lesson { name: "a2", verdict: TWO_HOLDERS, caption: "It is also held by a", facts: &[
        ("M3, the shared master", "a asks all five masters for the lock: M1, M2 and M3 grant it"),
        ("restarts empty", "M3 is back up and has lost all data"),
        ("grants b its third vote", "b asks all five masters for the lock: M3, M4 and M5 grant it"),
    ] },
    Lesson { name: "a2-remedy", verdict: UPHELD, caption: "b asks M1, M2, M4 and M5 for the lock", facts: &[
        ("M3 restarts empty", "M3 is back up and has lost all data"),
        ("may not vote", "b checks whether M3 may vote: no, it is in quarantine until"),
        ("b gets only M4 and M5", "for the lock: M4 and M5 grant it"),
    ] },
    Lesson { name: "a2-flush", verdict: TWO_HOLDERS, caption: "It is also held by a", facts: &[
        ("plain Redlock", r#"lock = "redlock""#),
        ("All masters are flushed", "All three masters are flushed (FLUSHALL), losing the key of a"),
    ] },
    Lesson { name: "a3", verdict: TWO_HOLDERS, caption: "It is also held by a", facts: &[
        ("M3 jumps a minute ahead. So the key of a expires", "M3 is stepped forward by 60 s, losing the key of a"),
        ("M3 grants b its third vote", "b asks all five masters for the lock: M3, M4 and M5 grant it"),
    ] },
    Lesson { name: "a3-remedy", verdict: UPHELD, caption: "a detects that it has lost the lock", facts: &[
        ("M3 catches up by running 0.5% fast", r#"drift = ["0%", "0%", "0.5%""#),
        ("denies b", "M3 has granted it to a"),
        ("does not extend", "watchdog = false"),
        ("M3 keeps the key", "gives up on the payment: M1, M2 and M3 delete the key"),
    ] },
    Lesson { name: "a4", verdict: TWO_HOLDERS, caption: "It is also held by a", facts: &[
        ("run 5% fast", "The clocks of all five masters run 5 % fast. No other fault"),
        ("does not extend", "watchdog = false"),
        ("The keys expire while a still relies on them", "a's key expires on all five masters while a still relies on it"),
    ] },
    Lesson { name: "a4-remedy", verdict: UPHELD, caption: "a detects that it has lost the lock", facts: &[
        ("run 0.9% fast", r#"drift = "0.9%""#),
        ("does not extend", "watchdog = false"),
        ("the masters still have its keys", "gives up on the payment: all five masters delete the key"),
        ("does b get the lock", "b acquires the lock"),
    ] },
    Lesson { name: "a5", verdict: TWO_HOLDERS, caption: "It is also held by a", facts: &[
        ("suspended for three seconds", "The host of a is suspended for 3 s"),
        ("does not extend", "watchdog = false"),
        ("its clock stops", "By its own clock, a holds the lock until 3,988 ms"),
        ("The keys expire", "a's key expires on all five masters"),
    ] },
    Lesson { name: "a5-remedy", verdict: UPHELD, caption: "a belatedly detects that it has lost the lock", facts: &[
        ("does not extend", "watchdog = false"),
        ("a wakes up", "The host of a resumes"),
        ("abandons its work", "a reads the status of the payment: already paid"),
    ] },
    Lesson { name: "a6", verdict: DONE_TWICE, caption: "a charges the account for the payment again", facts: &[
        ("a checks its lock", "a checks its lock for the last time"),
        ("paused for 10 s", "a is paused for 10 s"),
        ("b, which charges the account", "b finds its lock still valid and charges the account"),
    ] },
    Lesson { name: "a6-remedy", verdict: UPHELD, caption: "a is rejected by the account", facts: &[
        ("token 2 from b", "b acquires the lock with fencing token 2"),
        ("token 1 from a", "a acquires the lock with fencing token 1"),
        ("presents it before it reads", "b reads the status of the payment, presenting token 2"),
    ] },
    Lesson { name: "tokens", verdict: UPHELD, caption: "c acquires the lock with fencing token 3", facts: &[
        ("b got 2, 1 and 1, took 2, and raised M4 and M5", "M3, M4 and M5 count 2, 1 and 1, so b takes 2 and raises M4 and M5"),
        ("three different payments", "c finds its lock still valid and charges the account for payment 3"),
        ("c gets 2, 2 and 3", "M1, M2 and M4 count 2, 2 and 3"),
        ("takes token 3", "c acquires the lock with fencing token 3"),
    ] },
    Lesson { name: "a6-reads", verdict: STALE_WRITE, caption: "charges the account for the payment again", facts: &[
        ("only when they write", "fence-reads = false"),
        ("it accepts token 1", "a charges the account for the payment."),
        (r#"b has already read "unpaid""#, "b reads the status of the payment without presenting its token: unpaid"),
        ("the earlier write of a", "a charges the account for the payment."),
        ("charges it again", "b finds its lock still valid and charges the account for the payment again"),
    ] },
];

/// A lesson, an item of its timeline, and the label that it must have.
const PICTURES: [(&str, &str, &str); 10] = [
    ("a2-remedy", "[data-who=M3] .quarantine", "quarantine"),
    (
        "a3-remedy",
        "[data-who=M3] .trouble:not(.link)",
        "0.5 % fast",
    ),
    ("a4", "[data-who=M5] .trouble", "5 % fast"),
    ("a5", "[data-who=a] .holds", "without extending"),
    ("a6-remedy", ".account .pays.c1:not(.reads)", "token 2"),
    ("a6-remedy", "[data-who=b] .holds", "token 2"),
    ("a6-remedy", ".account .refused", "token 1"),
    ("tokens", "[data-who=M4] .raise.c1", "raise"),
    ("tokens", "[data-who=M1] .raise.c2", "raise"),
    ("a6-reads", ".account .reads.c1", "no token"),
];

#[test]
#[ignore = "needs chromium"]
fn every_lesson_is_true_of_its_run_and_fits_a_laptop() {
    on_the_server(|page, url| read_every_lesson(page, url, LAPTOP));
}

#[test]
#[ignore = "long; needs chromium"]
fn every_lesson_fits_a_phone() {
    on_the_server(|page, url| read_every_lesson(page, url, SHORT_PHONE));
}

#[test]
#[ignore = "needs chromium"]
fn the_path_follows_the_keyboard_and_the_history() {
    on_the_server(use_keyboard_and_history);
}

#[test]
#[ignore = "needs chromium"]
fn the_last_lesson_links_to_the_same_run_with_fenced_reads() {
    on_the_server(|page, url| {
        for device in [LAPTOP, SHORT_PHONE] {
            page.load(&format!("{url}#guide=a6-reads&predict"), device);
            page.shows("#lesson h2", "Only the writes are fenced");
            assert_eq!(page.get("#lesson a", "checkVisibility()"), false);

            page.drag("#next", 0.5, 0.0);
            page.shows("#result", STALE_WRITE);
            assert_eq!(page.get("#lesson a", "checkVisibility()"), true);

            page.get("#lesson a", "click()");
            page.waits_for("#result", UPHELD);
            page.photograph(&format!("{}-fenced-reads", device.name));
            page.shows("#changes", "fence-reads=on");
            page.shows("#told", "a is rejected by the account");
            assert!(page.is_in_sight("#told"), "{device:?}");
        }
    });
}

/// Waits for the lesson with this number, counted from 1, on the path that "Start here" opens.
fn arrives_at(page: &mut Page, number: usize) {
    arrives_with(page, number, "&predict");
}

fn arrives_with(page: &mut Page, number: usize, link_suffix: &str) {
    let position = format!("{number} of {}", LESSONS.len());
    page.waits_for("#position", &position);
    assert_eq!(page.get("#position", "innerText"), position);

    let fragment = format!("#guide={}{link_suffix}", LESSONS[number - 1].name);
    assert_eq!(page.0.ask("location.hash"), fragment);
}

pub(super) fn read_every_lesson(page: &mut Page, url: &str, device: Device) {
    page.load(url, device);
    page.shows("h1", "Five masters and a paused holder");
    page.photograph(&format!("{}-opening", device.name));
    for query in ["#start", "#told", ".buttons"] {
        assert!(page.is_in_sight(query), "{query} of the opening page");
    }
    page.drag("#start", 0.5, 0.0);

    for (index, lesson) in LESSONS.iter().enumerate() {
        arrives_at(page, index + 1);

        // Each failure begins as a question, as does the next token, and the same button answers it.
        if lesson.verdict != UPHELD || lesson.name == "tokens" {
            assert_eq!(page.get("#next", "innerText"), "Show the answer");
            page.drag("#next", 0.5, 0.0);
        }
        let is_last = index + 1 == LESSONS.len();
        let label = if is_last { "Finish" } else { "Next" };
        assert_eq!(page.get("#next", "innerText"), label);

        page.photograph(&format!("{}-{}", device.name, lesson.name));
        compare_with_the_run(page, lesson);
        for (_, item, label) in PICTURES.iter().filter(|(name, ..)| *name == lesson.name) {
            let text = page.get(item, r"innerText.replaceAll('\u00a0', ' ')");
            assert!(text.as_str().unwrap().contains(label), "{item}: {text}");

            let [needed, given] = ["scrollWidth", "clientWidth"]
                .map(|width| page.get(&format!("{item} span"), width));
            assert_eq!(needed, given, "{item} of {} is cut off", lesson.name);
        }

        for query in [
            "#next", "#lesson", "#result", "#picture", "#told", ".buttons",
        ] {
            assert!(page.is_in_sight(query), "{query} of {}", lesson.name);
        }
        assert_eq!(page.get("html", "scrollWidth"), device.width);
        page.drag("#next", 0.5, 0.0);
    }

    // The path ends in the playground, with the last run.
    page.waits_for("body", "Is it always safe?");
    page.shows("h1", "with only the writes fenced");
    assert_eq!(page.get("#guide", "hidden"), true);
}

fn compare_with_the_run(page: &mut Page, lesson: &Lesson) {
    let mut read = |query, member| page.get(query, member).as_str().unwrap().to_owned();
    let text = read("#lesson", "innerText");
    let run = read("#details .caption", "textContent")
        + &read("#steps", "textContent")
        + &read("#toml", "value");
    let assumption = read("#details dd", "firstChild.textContent");
    let meaning = read("#details dd", "lastChild.textContent");

    page.shows("#result", lesson.verdict);
    page.shows("#told", lesson.caption);
    for (said, shown) in lesson.facts {
        assert!(text.contains(said), "{said}: {text}");
        assert!(run.contains(shown), "{said}: {run}");
    }

    let says_two_holders = text.to_lowercase().contains("both hold");
    assert_eq!(says_two_holders, lesson.verdict == TWO_HOLDERS, "{text}");

    // This one is about the remedy, so its heading names no assumption.
    if lesson.verdict == STALE_WRITE {
        return page.shows("#told", DONE_TWICE);
    }

    // A red run breaks the assumption in the heading, which has the glossary's words.
    if lesson.verdict != UPHELD {
        let (label, meaning) = meaning.split_once(": ").unwrap();
        assert!(text.starts_with(label) && text.contains(meaning), "{text}");
        assert!(assumption.starts_with(&format!("{label} is violated")));
        return;
    }

    // In a green one these claims were tested, not merely unbroken.
    let upheld =
        "querySelectorAll('.upheld code').values().map((code) => code.textContent).toArray()";
    let upheld = page.get(".claims", upheld);
    let claims: &[&str] = match lesson.name {
        "tokens" => &["fences-grow"],
        _ => &["one-holder", "once"],
    };
    for &claim in claims {
        let is_upheld = upheld.as_array().unwrap().contains(&claim.into());
        assert!(is_upheld, "{claim} in {}", lesson.name);
    }
}

pub(super) fn use_keyboard_and_history(page: &mut Page, url: &str) {
    page.load(url, LAPTOP);
    page.shows("#result", DONE_TWICE);
    page.press(&["Tab", "Enter"]);
    arrives_at(page, 1);
    assert_eq!(page.get("#back", "ariaDisabled"), "true");

    // There is nothing before the first lesson, and Next keeps the focus.
    for (key, number) in [
        ("ArrowLeft", 1),
        ("Enter", 2),
        (" ", 3),
        ("ArrowRight", 4),
        ("ArrowLeft", 3),
    ] {
        page.press(&[key]);
        arrives_at(page, number);
    }
    page.get("#back", "focus()");
    page.press(&["Enter"]);
    arrives_at(page, 2);

    // Within the run the arrows move through its steps, and a click adds no fault.
    page.drag("[data-who=M2] .room", 0.99, 0.0);
    assert_eq!(page.get("dialog", "open"), false);
    page.shows("#told", "Step 4 of");
    page.press(&["ArrowRight"]);
    page.shows("#told", "Step 5 of");
    arrives_at(page, 2);

    for (moves, number) in [(-1, 3), (-1, 4), (1, 3), (-4, 1)] {
        page.0.ask(&format!("history.go({moves})"));
        arrives_at(page, number);
    }
    page.0.ask("history.back()");
    page.waits_for("body", "Is it always safe?");
    page.shows("h1", "Five masters and a paused holder");
    assert!(page.is_in_sight("#start"));

    // A lesson has a link, and the reader can experiment with its run and return.
    page.load(&format!("{url}#guide=a2-remedy"), LAPTOP);
    arrives_with(page, 8, "");
    page.shows("#contents [aria-current=true]", "A2");
    page.get("#leave", "click()");
    page.waits_for("body", "Is it always safe?");
    page.get("#restarts", "click()");
    page.shows("#result", TWO_HOLDERS);
    page.0.ask("history.back()");
    page.waits_for("body", "Remedy for A2");
    page.shows("#result", UPHELD);

    page.get("#contents li:last-child a", "click()");
    arrives_with(page, LESSONS.len(), "");
}
