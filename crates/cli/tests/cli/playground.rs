//! `study serve`: its HTTP guards, and the page in a real browser.
//!
//! With `QUORUMLOCK_PICTURES=1`, screenshots are kept in the tests' temporary directory.

#[path = "../../../lab/tests/pages/browser.rs"]
#[expect(
    dead_code,
    clippy::expect_used,
    reason = "shared with the tests of static pages"
)]
mod browser;
mod controls;
mod feedback;
mod file;
mod guide;
mod stepping;

use crate::compatibility::{Release, lost_settings};
use crate::support::{WAIT_LIMIT, bare, output, words};
use browser::{Browser, DARK, DESKTOP, Device, PHONE};
use quorumlock_masters::{Process, eventually};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;

const DONE_TWICE: &str = "The same job was done twice";
const UPHELD: &str = "All tested claims were upheld";

const LAPTOP: Device = Device {
    name: "laptop",
    width: 1366,
    height: 680,
    ..DESKTOP
};

/// A phone with its browser's toolbars.
const SHORT_PHONE: Device = Device {
    height: 750,
    ..PHONE
};

/// Starts a server and returns its URL.
fn serve() -> (Process, String) {
    let (banner, stdout) = std::io::pipe().unwrap();
    let server = Process::spawn(
        bare()
            .args(words("study serve --port 0 --json"))
            .stdout(stdout),
        None,
    )
    .unwrap();
    let banner = BufReader::new(banner).lines().next().unwrap().unwrap();
    let banner: Value = serde_json::from_str(&banner).unwrap();
    (server, banner["url"].as_str().unwrap().to_owned())
}

#[test]
fn foreign_oversized_and_invalid_requests_are_refused() {
    let (_server, url) = serve();
    let address = url.trim_start_matches("http://").trim_end_matches('/');
    let check = |line: &str, headers: &str, body: &str, status: u16| {
        let mut stream = TcpStream::connect(address).unwrap();
        let request = format!(
            "{line} HTTP/1.1\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = [0; 12];
        stream.read_exact(&mut response).unwrap();
        assert_eq!(
            String::from_utf8_lossy(&response),
            format!("HTTP/1.1 {status}"),
            "{request:.200}"
        );
    };
    let _idle = TcpStream::connect(address).unwrap();
    let host = format!("Host: {address}");
    let run = |name: &str, set: &[&str]| json!({ "scenario": name, "set": set }).to_string();
    let valid = run("payment-fenced", &[]);
    check("GET /", &host, "", 200);
    check("GET /", "Host: localhost.invalid", "", 403);
    check("GET /", "Accept: */*", "", 403);
    check("GET /Cargo.toml", &host, "", 404);
    for (origin, status) in [
        (&*format!("http://{address}"), 200),
        ("http://127.0.0.1:1", 403),
        ("null", 403),
    ] {
        check(
            "POST /run",
            &format!("{host}\r\nOrigin: {origin}"),
            &valid,
            status,
        );
    }
    check("POST /run", &host, &" ".repeat(128 * 1024 + 1), 413);
    check("POST /run", &host, "{", 400);
    check(
        "POST /run",
        &host,
        &run("payment-fenced", &["ttl=1s"; 201]),
        400,
    );
    check(
        "POST /run",
        &host,
        &run("../lab/scenarios/payment-fenced.toml", &[]),
        400,
    );
    let port = address.rsplit(':').next().unwrap();
    let second = output(bare(), ["study", "serve", "--port", port]);
    assert!(second.expect(1).err.contains("--port 0"), "{second:?}");
}

/// Runs a check that takes the playground's URL, which `file.rs` also runs on the single file.
fn on_the_server(check: impl Fn(&mut Page, &str)) {
    let (_server, url) = serve();
    check(&mut Page(Browser::start(&browser::find().unwrap())), &url);
}

struct Page(Browser);

impl Page {
    /// Loads the page anew, even if only the fragment differs.
    fn load(&mut self, url: &str, device: Device) {
        self.0.visit("about:blank", device);
        self.0.visit(url, device);
    }

    /// Whether an element is drawn within the screen, with nothing on top of it.
    fn is_in_sight(&mut self, query: &str) -> bool {
        let script = format!(
            "{{
                const element = document.querySelector({query:?});
                const {{ left, right, top, bottom }} = element.getBoundingClientRect();
                const isOnTop = (y) => element.contains(document.elementFromPoint((left + right) / 2, y));
                bottom > top && [top + 1, (top + bottom) / 2, bottom - 1].every(isOnTop);
            }}"
        );
        self.0.ask(&script) == true
    }

    /// Evaluates `member` of an element, once the page has drawn the latest change.
    fn get(&mut self, query: &str, member: &str) -> Value {
        assert!(eventually(WAIT_LIMIT, || self
            .0
            .ask("document.querySelector('#run').ariaBusy")
            == "false"));
        self.0
            .ask(&format!("document.querySelector({query:?}).{member}"))
    }

    #[track_caller]
    fn shows(&mut self, query: &str, text: &str) {
        let shown = self.get(query, "innerText");
        assert!(shown.as_str().unwrap().contains(text), "{query}: {shown}");
    }

    fn number(&mut self, query: &str, member: &str) -> f64 {
        self.get(query, member).as_f64().unwrap()
    }

    fn choose(&mut self, query: &str, value: &str) {
        self.get(query, &format!("value = '{value}'"));
        self.get(query, "dispatchEvent(new Event('change'))");
    }

    fn waits_for(&mut self, query: &str, text: &str) {
        let _shown = eventually(WAIT_LIMIT, || {
            self.get(query, "innerText")
                .as_str()
                .unwrap()
                .contains(text)
        });
        self.shows(query, text);
    }

    fn photograph(&mut self, name: &str) {
        if std::env::var_os("QUORUMLOCK_PICTURES").is_some() {
            self.0.photograph(
                &Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("playground.{name}.png")),
            );
        }
    }

    fn press(&mut self, keys: &[&str]) {
        keys.iter().for_each(|key| self.0.press(key));
    }

    /// Presses the mouse at a fraction of an element's width, and releases it `by` pixels further.
    fn drag(&mut self, query: &str, fraction: f64, by: f64) {
        self.get(query, "scrollIntoView({ block: 'center' })");
        let rect = self.get(query, "getBoundingClientRect().toJSON()");
        let [left, top, width, height] =
            ["left", "top", "width", "height"].map(|name| rect[name].as_f64().unwrap());
        let x = left + width * fraction;
        for (kind, x) in [
            ("mousePressed", x),
            ("mouseMoved", x + by),
            ("mouseReleased", x + by),
        ] {
            let event = json!({ "type": kind, "x": x, "y": top + height / 2.0, "button": "left", "clickCount": 1 });
            self.0.call("Input.dispatchMouseEvent", event);
        }
    }
}

#[test]
#[ignore = "needs chromium"]
fn the_playground_works_by_keyboard_and_opens_released_urls() {
    let (_server, url) = serve();
    let mut page = Page(Browser::start(&browser::find().unwrap()));
    page.0.visit(&url, LAPTOP);
    page.shows("#result", DONE_TWICE);
    pause_and_fence_by_keyboard(&mut page);
    open_released_urls(&mut page, &url);
}

#[test]
#[ignore = "long; needs chromium"]
fn the_playground_works_in_chromium() {
    let (_server, url) = serve();
    let mut page = Page(Browser::start(&browser::find().unwrap()));
    for device in [PHONE, DARK, LAPTOP] {
        page.0.visit(&url, device);
        page.shows("#result", DONE_TWICE);
        assert_eq!(page.get("html", "scrollWidth"), device.width);
        page.photograph(device.name);
        check_first_screen(&mut page, device);
    }
    move_the_pause_and_back(&mut page);
    search_for_a_counterexample(&mut page);
    follow_links_and_play(&mut page);
    page.choose("#scenario", "payment-paused-holder");
    pause_and_fence_by_keyboard(&mut page);
    reload_and_download(&mut page);
    add_move_and_remove_faults(&mut page);
    use_the_other_controls(&mut page);
    edit_the_file(&mut page);
}

fn open_released_urls(page: &mut Page, url: &str) {
    let links: Vec<Value> =
        serde_json::from_str(&Release::first_with(2).read("playground.json")).unwrap();
    for link in links {
        let [fragment, released] = ["fragment", "toml"].map(|key| link[key].as_str().unwrap());
        page.0.visit("about:blank", DESKTOP);
        page.0.visit(&format!("{url}{fragment}"), DESKTOP);
        let shown = page.get("#toml", "value");
        let lost = lost_settings(released, shown.as_str().unwrap());
        assert!(lost.is_empty(), "{fragment}: {lost:?}");
    }
}

/// The verdict, the timeline and the step buttons need no scrolling, and a visible bar has its label.
fn check_first_screen(page: &mut Page, device: Device) {
    for query in ["#result", "#picture", ".buttons"] {
        let bottom = page.number(query, "getBoundingClientRect().bottom");
        assert!(
            bottom <= device.height.into(),
            "{query} ends at {bottom} on {}",
            device.name
        );
    }
    assert_eq!(
        page.get("#picture", "scrollHeight"),
        page.get("#picture", "clientHeight")
    );
    let edge = page.number(".lane .name", "getBoundingClientRect().right");
    assert!(
        page.number(".trouble span", "getBoundingClientRect().left") >= edge,
        "{}",
        device.name
    );
}

fn move_the_pause_and_back(page: &mut Page) {
    let controls =
        |page: &mut Page| ["#faults select", "#faults input"].map(|query| page.get(query, "value"));
    let before = controls(page);
    assert_eq!(before[0], "when a checks");
    for (there, back, count) in [
        ("ArrowRight", "ArrowLeft", 1),
        ("ArrowLeft", "ArrowRight", 3),
    ] {
        page.get("#handle-1", "focus()");
        page.press(&vec![there; count]);
        page.shows("#result", UPHELD);
        assert_ne!(controls(page), before);
        page.press(&vec![back; count]);
        page.shows("#result", DONE_TWICE);
        assert_eq!(controls(page), before);
    }
    page.choose("#faults input", "50");
    page.shows("#result", UPHELD);
    page.choose("#faults input", "102");
    page.shows("#result", DONE_TWICE);
    page.get("#reset", "click()");
    page.drag("#handle-1", 0.5, 5.0);
    page.shows("#result", DONE_TWICE);
}

fn search_for_a_counterexample(page: &mut Page) {
    page.get("#exercises a", "click()");
    page.waits_for("label:has(#pause)", "900ms");
    page.shows("#result", UPHELD);
    controls::search(page);
    page.shows("[data-kind=own]", "done twice: a works for");
    page.get("[data-kind=own] a", "click()");
    page.waits_for("#result", DONE_TWICE);
    page.shows("label:has(#pause)", "900ms");
    page.choose("#lock", "redlock");
    page.shows("#result", DONE_TWICE);
    assert_eq!(page.get("#fencing", "disabled"), true);
}

fn follow_links_and_play(page: &mut Page) {
    page.choose("#scenario", "kleppmann-3-clock");
    page.shows("#details dd", "A3: Nobody steps");
    page.shows(".claims .broken", "Mutual exclusion");
    assert!(page.number(".buttons", "getBoundingClientRect().bottom + scrollY") <= 680.0);
    page.get("#twin a", "click()");
    page.waits_for("h1", "Reply to 3");
    page.get("#play", "click()");
    page.waits_for("#told", "Step 2 of");
    page.get("#play", "click()");
    page.shows("#play", "Play");
    page.0
        .ask("location.hash = 'scenario=payment-watchdog&set=time-limit=50ms'");
    page.waits_for(".result", "No verdict");
    page.shows(".result.undecided", "time limit");
    page.photograph("unknown");
    page.choose("#scenario", "counted-permits");
    page.shows("#result", "more holders than permits");
    page.photograph("permits");
}

fn pause_and_fence_by_keyboard(page: &mut Page) {
    page.get("#ttl", "focus()");
    page.press(&["Tab"]);
    page.press(&["ArrowLeft"; 8]);
    page.shows("label:has(#pause)", "800ms");
    page.shows("#result", UPHELD);
    page.press(&["ArrowRight"; 5]);
    page.shows("#result", DONE_TWICE);
    page.press(&["Tab", "Tab", "Tab", "Tab", "Tab", " "]);
    page.shows("#result", UPHELD);
    page.shows(
        "#told",
        "a is rejected by the account, which has seen a higher fencing token",
    );
}

fn reload_and_download(page: &mut Page) {
    let before = page.get("body", "innerText");
    assert_eq!(
        page.0.ask("location.hash"),
        "#scenario=payment-paused-holder&set=pause=2s&set=fencing=on"
    );
    let url = page.0.ask("location.href");
    page.0.visit("about:blank", DESKTOP);
    page.0.visit(url.as_str().unwrap(), DESKTOP);
    assert_eq!(page.get("body", "innerText"), before);
    assert_eq!(page.get("#fencing", "checked"), true);

    let folder = tempfile::tempdir().unwrap();
    page.0.call(
        "Page.setDownloadBehavior",
        json!({ "behavior": "allow", "downloadPath": folder.path() }),
    );
    page.drag("#download", 0.5, 0.0);
    let export = output(
        bare(),
        words("study export payment-paused-holder --set pause=2s --set fencing=on"),
    );
    let downloaded = || std::fs::read_to_string(folder.path().join("scenario.toml"));
    assert!(
        eventually(WAIT_LIMIT, || downloaded()
            .is_ok_and(|file| file == export.expect(0).out)),
        "{:?}",
        downloaded()
    );
}

fn add_move_and_remove_faults(page: &mut Page) {
    let time = |page: &mut Page| page.number("#faults li:nth-child(2) input", "valueAsNumber");
    for (choice, step) in [
        "M2 crashes",
        "a and b are cut off from M2",
        "The clock of M2 is stepped",
        "M2 is flushed",
        "M2 evicts keys",
    ]
    .into_iter()
    .enumerate()
    {
        page.get("#reset", "click()");
        page.drag("[data-who=M2] .room", 0.69, 0.0);
        page.press(&["Tab"]);
        page.press(&vec!["ArrowDown"; choice]);
        page.press(&["Tab", "Enter"]);
        page.shows("#steps", step);
        let added = time(page);
        page.drag("#handle-2", 0.5, -200.0);
        let dragged = time(page);
        assert!(0.0 < dragged && dragged < added, "{added} to {dragged}");
        page.press(&["ArrowRight"]);
        let nudged = time(page) - dragged;
        assert!(0.0 < nudged && nudged < 10.001, "{nudged}");
        page.press(&["Delete"]);
        assert_eq!(page.get("#faults", "children.length"), 1);
    }
    page.get("#faults button", "click()");
    page.shows("#result", UPHELD);
}

fn use_the_other_controls(page: &mut Page) {
    // Each key press flips the verdict; `is_broken` is the verdict afterwards.
    for (scenario, control, key, is_broken) in [
        ("payment-paused-holder", "#ttl", "End", false),
        ("drift-beyond", "#drift", "Home", false),
        ("restart-without-quarantine", "#masters", "End", false),
        ("restart-with-quarantine", "#restarts", " ", true),
        ("payment-watchdog", "#watchdog", " ", true),
    ] {
        page.choose("#scenario", scenario);
        assert_eq!(
            page.get(".result", "matches('.broke')"),
            !is_broken,
            "{scenario}"
        );
        page.get(control, "focus()");
        page.press(&[key]);
        assert_eq!(
            page.get(".result", "matches('.broke')"),
            is_broken,
            "{scenario}"
        );
    }
}

fn edit_the_file(page: &mut Page) {
    for (key, shown_in) in [("title", "h1"), ("ttl", "#error")] {
        page.get(
            "#toml",
            &format!("value = `version = 1\n{key} = '<img src=x>'\n[[client]]`"),
        );
        page.get("#apply", "click()");
        page.shows(shown_in, "<img src=x>");
        assert_eq!(page.0.ask("document.images.length"), 0);
    }
}
