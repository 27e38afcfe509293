//! Opens three scenario pages and a chart in a browser, at phone and desktop sizes, in light and
//! dark mode.
//!
//! Ignored by default: it needs Chromium on the `PATH` or in `QUORUMLOCK_CHROMIUM`. The pages are
//! kept in the tests' `pages` directory, with screenshots if `QUORUMLOCK_PICTURES=1`.
#![expect(clippy::expect_used, reason = "a test that cannot go on fails")]

mod browser;

use browser::{Browser, DARK, DESKTOP, Device, PHONE};
use quorumlock_lab::page::{Axis, Chart, Line, Numbers, Spacing, charts};
use quorumlock_lab::scenario;
use std::path::{Path, PathBuf};

#[test]
#[ignore = "needs chromium"]
fn pages_are_readable_on_a_phone() {
    check_pages(&RUNS[..1], &[PHONE]);
}

#[test]
#[ignore = "long; needs chromium"]
fn pages_are_readable_on_every_screen_and_can_be_walked_through() {
    check_pages(&RUNS, &[PHONE, DESKTOP, DARK]);
}

#[test]
#[ignore = "needs chromium"]
fn a_repeated_token_is_labelled_although_its_hold_is_short() {
    let mut browser = Browser::start(&browser::find().expect("chromium is in PATH"));
    let file = write("fencing-counter-lost", &run("fencing-counter-lost"));

    for device in [PHONE, DESKTOP] {
        browser.open(&file, device);
        photograph(&mut browser, &file, device);

        let label = browser.ask("document.querySelector('[data-who=b] .holds').innerText");
        assert_eq!(label, "token 1", "on {}", device.name);
    }
}

#[test]
#[ignore = "needs chromium"]
fn a_flag_at_the_start_of_the_timeline_is_not_covered() {
    let mut browser = Browser::start(&browser::find().expect("chromium is in PATH"));
    let mut scenario = scenario::file("payment-two-commands")
        .expect("it is there")
        .clone();
    // The violation then comes in the first instant of a long run.
    let changes =
        ["min-latency=1us", "max-latency=1us"].map(|one| one.parse().expect("it is valid"));
    scenario.apply(&changes).expect("they are valid");
    let file = write("early-flag", &scenario.page(&scenario.run(), ""));

    browser.open(&file, DESKTOP);
    let is_whole = browser.ask(
        "document.querySelector('.flags .room span').getBoundingClientRect().left
            >= document.querySelector('.flags .name').getBoundingClientRect().right",
    );
    assert_eq!(is_whole, true);
}

fn check_pages(runs: &[(&str, &str)], devices: &[Device]) {
    let program = browser::find().expect("chromium is in PATH");
    let mut browser = Browser::start(&program);
    for (name, headline) in runs {
        let file = write(name, &run(name));
        for &device in devices {
            browser.open(&file, device);
            photograph(&mut browser, &file, device);
            check_fit(&mut browser, name, device);
            check_timeline(&mut browser, name, device);
        }
        check_text(&mut browser, headline);
        check_keys(&mut browser);
        check_hiding(&mut browser, headline);
        check_marks(&mut browser);
        check_screen_reader(&mut browser);
    }
    let file = write("sweep", &sweep());
    for &device in devices {
        browser.open(&file, device);
        photograph(&mut browser, &file, device);
        check_fit(&mut browser, "sweep", device);
    }
    check_chart(&mut browser);
}

/// Takes a screenshot only on request, because screenshots take longer than all checks together.
fn photograph(browser: &mut Browser, page: &Path, device: Device) {
    if std::env::var_os("QUORUMLOCK_PICTURES").is_some() {
        browser.photograph(&page.with_extension(format!("{}.png", device.name)));
    }
}

fn write(name: &str, text: &str) -> PathBuf {
    assert!(
        !text.contains("http://") && !text.contains("https://"),
        "{name} names a host"
    );
    let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("pages");
    std::fs::create_dir_all(&folder).expect("a folder of the tests' own");
    let file = folder.join(format!("{name}.html"));
    std::fs::write(&file, text).expect("the folder is there");
    file
}

/// Scenarios whose pages are checked, and the headline that each must have.
const RUNS: [(&str, &str); 3] = [
    (
        "payment-paused-holder",
        "The same job was done twice as expected",
    ),
    (
        "clock-forward",
        "Two clients held the lock at the same time as expected",
    ),
    ("payment-five-masters", "All tested claims were upheld"),
];

/// The page that `quorumlock study run NAME --page FILE` writes.
fn run(name: &str) -> String {
    let scenario = scenario::file(name).expect("it is there");
    let replay = format!("quorumlock study run {name} --seed 1");
    scenario.page(&scenario.run(), &replay)
}

fn sweep() -> String {
    let line = |name, height: f64| Line {
        name,
        points: [0.5, 1.0, 2.0, 4.0]
            .map(|pause| (pause, pause * height))
            .to_vec(),
    };
    let chart = Chart {
        title: "A longer pause harms more often",
        note: "Each point stands for ten thousand runs.",
        across: Axis {
            name: "pause, in TTLs",
            numbers: Numbers::Plain,
            spacing: Spacing::Doubling,
        },
        up: Axis {
            name: "runs with two holders",
            numbers: Numbers::Percent,
            spacing: Spacing::Even,
        },
        lines: vec![line("without fencing", 0.2), line("with fencing", 0.0)],
    };
    charts(
        "What a pause does",
        "How often the lock alone is not enough.",
        &[chart],
    )
}

/// The page fits the screen, buttons are large enough to tap (44 px), and the colour scheme applies.
fn check_fit(browser: &mut Browser, name: &str, device: Device) {
    let widths = browser.ask("[innerWidth, document.documentElement.scrollWidth]");
    let width = device.width;
    assert_eq!(
        widths,
        serde_json::json!([width, width]),
        "{name} on {}",
        device.name
    );
    let small = browser.ask(
        "[...document.querySelectorAll('button')].filter((one) => one.checkVisibility()).filter((one) => {
            const { width, height } = one.getBoundingClientRect();
            return width < 44 || height < 44;
        }).length",
    );
    assert_eq!(small, 0, "{name} on {}", device.name);
    let wanted = if device.is_dark { "dark" } else { "light" };
    let background = browser.ask(
        "getComputedStyle(document.body).backgroundColor.match(/\\d+/g).map(Number)[0] > 128 ? 'light' : 'dark'",
    );
    assert_eq!(background, wanted, "{name} on {}", device.name);
}

/// Labels do not overlap, and the marker of the current step is visible without scrolling the timeline.
fn check_timeline(browser: &mut Browser, name: &str, device: Device) {
    let overlaps = browser.ask(
        "(() => {
            const meet = (query) => {
                const all = [...document.querySelectorAll(query)].map((one) => one.getBoundingClientRect());
                return all.flatMap((one, place) => all.slice(place + 1).filter((other) =>
                    one.left < other.right && other.left < one.right && one.top < other.bottom && other.top < one.bottom)).length;
            };
            return ['.tick', '.flags .room span', '.pays', '.holds', '.name'].map(meet).join();
        })()",
    );
    assert_eq!(overlaps, "0,0,0,0,0", "{name} on {}", device.name);
    let seen = browser.ask(
        "(() => {
            const picture = document.querySelector('#picture').getBoundingClientRect();
            const now = document.querySelector('#now').getBoundingClientRect();
            const names = document.querySelector('.name').getBoundingClientRect();
            return now.height > 150 && now.left >= names.right && now.left < picture.right;
        })()",
    );
    assert_eq!(seen, true, "{name} on {}", device.name);
}

fn check_text(browser: &mut Browser, headline: &str) {
    assert_eq!(
        browser.ask("document.querySelector('#result').innerText"),
        headline
    );
    let steps = browser.ask("document.querySelector('#steps').innerText.replace(/\\s+/g, ' ')");
    let steps = steps.as_str().expect("a text");
    let first = "0 ms a asks all five masters for the lock: all grant it.";
    assert!(steps.starts_with(first), "{steps}");
    let text = browser.ask("document.body.innerText").to_string();
    assert!(text.contains("last check before a write"), "no legend");
    assert!(
        text.contains("did not test") && !text.contains("new masters grant"),
        "untested claims are folded"
    );
    let files = browser.ask("performance.getEntriesByType('resource').length");
    assert_eq!(files, 0, "the page is complete in itself");
}

/// The arrow keys select the next or previous step, whose caption has the text of its list item.
fn check_keys(browser: &mut Browser) {
    browser.ask("document.querySelector('[data-go=start]').click()");
    let caption = |browser: &mut Browser| {
        let caption = browser.ask(
            "[document.querySelector('#told').innerText, document.querySelector('[aria-current] .text').innerText]",
        );
        let text = |index: usize| caption[index].as_str().expect("a text").to_owned();
        assert!(text(0).contains(&text(1)), "{caption}");
        text(0)
    };
    let first = caption(browser);
    assert!(first.starts_with("Step 1 of"), "{first}");
    browser.press("ArrowRight");
    let second = caption(browser);
    assert!(second.starts_with("Step 2 of"), "{second}");
    browser.press("ArrowLeft");
    assert_eq!(caption(browser), first);
}

/// After Start, the page tells nothing of the result, until one button shows it all.
fn check_hiding(browser: &mut Browser, headline: &str) {
    let is_told = |browser: &mut Browser| {
        let text = browser.ask("document.body.innerText").to_string();
        [headline, "a pays", "Claims", "Assumption"].map(|words| text.contains(words))
    };

    browser.ask("document.querySelector('[data-go=start]').click()");
    assert_eq!(is_told(browser), [false; 4]);

    browser.ask("document.querySelector('#whole').click()");
    assert_eq!(is_told(browser), [true; 4]);
}

/// Clicking a mark on the timeline shows which message it stands for.
fn check_marks(browser: &mut Browser) {
    browser.ask("document.querySelector('.dot.yes').click()");
    // Showing the step scrolls the page, which takes effect in the next frames.
    let frames =
        "new Promise(done => requestAnimationFrame(() => requestAnimationFrame(() => done(1))))";
    browser.ask(frames);
    let hidden = browser.ask("document.querySelector('#say').hidden");
    assert_eq!(
        hidden, false,
        "the explanation stays visible after the scroll"
    );
    let explanation = browser.ask("document.querySelector('#say').innerText");
    let explanation = explanation.as_str().expect("a text");
    assert!(
        explanation.starts_with("a asks M1 for the lock. At "),
        "{explanation}"
    );
}

/// A screen reader gets the steps as a list, and nothing of the timeline.
fn check_screen_reader(browser: &mut Browser) {
    let read = browser.read_aloud();
    let steps = browser.ask("document.querySelectorAll('#steps > li').length");
    let items = read.iter().filter(|(role, _)| role == "listitem").count();
    assert!(
        items >= usize::try_from(steps.as_u64().expect("a number")).expect("few"),
        "{read:?}"
    );
    let says = |words: &str| read.iter().any(|(_, name)| name.contains(words));
    assert!(says("for the lock: all grant it") || says(" asks all five masters for the lock"));
    assert!(
        read.iter().all(|(_, name)| name.trim() != "client a"),
        "the picture is not read"
    );
}

fn check_chart(browser: &mut Browser) {
    let table = browser.ask("document.querySelector('table').innerText.replace(/\\s+/g, ' ')");
    let expected = "runs with two holders pause, in TTLs without fencing with fencing \
                    0.5 10 % 0 % 1 20 % 0 % 2 40 % 0 % 4 80 % 0 %";
    assert_eq!(table.as_str().map(str::trim), Some(expected));
    let heights = browser.ask(
        "[...document.querySelectorAll('.plot polyline')].map((one) => Math.round(one.getBoundingClientRect().height) > 99)",
    );
    assert_eq!(heights, serde_json::json!([true, false]));
}
