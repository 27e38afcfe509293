//! The playground as one file, in a browser that is offline. Run `crates/playground/build` first.

use super::controls::search;
use super::{Browser, DONE_TWICE, LAPTOP, Page, UPHELD, browser, feedback, guide, serve, stepping};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};

/// Records the simulator's answers as it sent them, and whatever the page's policy blocks.
const RECORDER: &str = "
    var answers = [], blocked = [];
    addEventListener('securitypolicyviolation', (event) => blocked.push(event.blockedURI));
    Worker = class extends Worker {
        constructor(url) {
            super(url);
            this.addEventListener('message', ({ data }) => answers.push(data.answer ?? data.refusal));
        }
    };";

fn path() -> PathBuf {
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/playground/playground.html");
    path.canonicalize()
        .unwrap_or_else(|error| panic!("run crates/playground/build: {error}"))
}

fn url() -> String {
    format!("file://{}", path().display())
}

fn open(flags: &[&str]) -> Page {
    let mut page = Page(Browser::start_with(&browser::find().unwrap(), flags));
    page.0.call("Network.enable", json!({}));
    let offline =
        json!({ "offline": true, "latency": 0, "downloadThroughput": -1, "uploadThroughput": -1 });
    page.0.call("Network.emulateNetworkConditions", offline);
    page.0.call(
        "Page.addScriptToEvaluateOnNewDocument",
        json!({ "source": RECORDER }),
    );
    page.0.visit(&url(), LAPTOP);
    page.shows("#result", DONE_TWICE);
    page
}

fn open_online(url: &str) -> Page {
    let mut page = Page(Browser::start(&browser::find().unwrap()));
    page.0.visit(url, LAPTOP);
    page
}

fn follow(page: &mut Page, link: &str) {
    page.load(link, LAPTOP);
}

fn last_answer(page: &mut Page) -> Value {
    page.get("html", "ownerDocument.defaultView.answers.at(-1)")
}

#[test]
#[ignore = "long: playground; needs chromium"]
fn a_counterexample_found_offline_opens_from_its_link_in_both_forms() {
    assert!(path().metadata().unwrap().len() < 1_500_000);
    let mut page = open(&[]);
    page.get("#drift", "focus()");
    page.press(&["ArrowRight"; 5]);
    page.shows("#changes", "drift=10%");
    search(&mut page);
    page.shows(
        "[data-kind=network]",
        "Two holders: yes. Charged twice: yes.",
    );
    page.get("[data-kind=network] a", "click()");
    page.waits_for("h1", "Counterexample: a network fault");
    page.photograph("file");
    assert_eq!(page.0.ask("blocked"), json!([]));

    let steps = page.get("#steps", "innerText");
    let fragment = page.0.ask("location.hash");
    let fragment = fragment.as_str().unwrap();
    follow(&mut page, &(url() + fragment));
    assert_eq!(page.get("#steps", "innerText"), steps);
    let (_server, served) = serve();
    assert_eq!(
        open_online(&(served + fragment)).get("body", "innerText"),
        page.get("body", "innerText")
    );
}

#[test]
#[ignore = "long: playground; needs chromium"]
fn every_scenario_gives_the_native_answer() {
    let (_server, served) = serve();
    let (mut page, mut served) = (open(&[]), open_online(&served));
    let mut native = |path: &str, state: Value| {
        served.0.ask(&format!(
            "fetch('{path}', {{ method: 'POST', body: JSON.stringify({state}) }}).then((reply) => reply.text())"
        ))
    };
    // These rows end at a counterexample, so they do not depend on the machine's speed.
    search(&mut page);
    let rows = page.0.ask("answers");
    for kind in ["restart", "clock-jump"] {
        let row = native(
            "search",
            json!({ "scenario": "payment-paused-holder", "set": [], "kind": kind }),
        );
        assert!(rows.as_array().unwrap().contains(&row), "{row}");
    }
    for (name, ..) in quorumlock_lab::scenario::files() {
        page.choose("#scenario", name);
        assert!(
            last_answer(&mut page) == native("run", json!({ "scenario": name, "set": [] })),
            "{name}"
        );
    }
    // WebAssembly's `usize` has 32 bits.
    for change in [
        "seed=4294967297",
        "masters=4294967297",
        "permits=4294967297",
        "pause=1h",
    ] {
        follow(
            &mut page,
            &format!("{}#scenario=payment-fenced&set={change}", url()),
        );
        let state = json!({ "scenario": "payment-fenced", "set": [change] });
        assert_eq!(last_answer(&mut page), native("run", state), "{change}");
    }
}

#[test]
#[ignore = "long: playground; needs chromium"]
fn the_controls_and_released_urls_work() {
    let mut page = open(&[]);
    super::pause_and_fence_by_keyboard(&mut page);
    super::reload_and_download(&mut page);
    super::add_move_and_remove_faults(&mut page);
    super::open_released_urls(&mut page, &url());
}

#[test]
#[ignore = "long: playground; needs chromium"]
fn the_guided_path_works() {
    let mut page = open(&[]);
    guide::read_every_lesson(&mut page, &url(), LAPTOP);
    guide::read_every_lesson(&mut page, &url(), super::SHORT_PHONE);
    guide::use_keyboard_and_history(&mut page, &url());
    assert_eq!(page.0.ask("blocked"), json!([]));
}

#[test]
#[ignore = "long: playground; needs chromium"]
fn a_reader_can_predict() {
    let mut page = open(&[]);
    stepping::step_from_the_start(&mut page, &url());
    stepping::answer_every_question(&mut page, &url(), super::SHORT_PHONE);
    assert_eq!(page.0.ask("blocked"), json!([]));
}

#[test]
#[ignore = "long: playground; needs chromium"]
fn errors_waits_and_verdicts_are_in_sight() {
    let mut page = open(&[]);
    feedback::check_the_verdict_on_a_phone(&mut page, &url());
    feedback::follow_mistyped_links(&mut page, &url());
    feedback::wait_for_a_run(&mut page, &url());
}

#[test]
#[ignore = "long: playground; needs chromium"]
fn a_change_is_drawn_before_the_running_search_answers() {
    let mut page = open(&[]);
    follow(&mut page, &format!("{}#{LONG_RUN}", url()));
    page.get("#search", "click()");
    page.choose("#scenario", "payment-fenced");
    page.shows("#result", UPHELD);
    let earlier = "answers.slice(0, 3).map((answer) => 'page' in JSON.parse(answer))";
    assert_eq!(page.0.ask(earlier), json!([false, true, true]));
}

/// A scenario that reaches the limit of events.
const LONG_RUN: &str = "scenario=payment-fenced&set=fault.1=none&set=work=1h&set=ttl=100ms";

#[test]
#[ignore = "long: playground; needs chromium"]
fn the_page_carries_on_after_a_trap_or_an_oversized_scenario() {
    // With 8 MiB, the long run is out of memory.
    let mut page = open(&["--js-flags=--wasm-max-mem-pages=128"]);
    for (fragment, reason) in [
        (
            LONG_RUN.to_owned(),
            "The simulator stopped: it probably ran out of memory",
        ),
        (format!("toml={}", "x".repeat(70_000)), "exceeds 64 KiB"),
        (format!("toml={}", "x".repeat(200_000)), "exceeds 128 KiB"),
        (format!("toml=a={}", "[".repeat(50_000)), "line 1"),
    ] {
        follow(&mut page, &format!("{}#{fragment}", url()));
        page.shows("#error", reason);
        page.photograph("file-error");
        page.choose("#scenario", "payment-fenced");
        page.shows("#result", UPHELD);
        assert_eq!(page.get("#error", "innerText"), "");
    }
}

#[test]
#[ignore = "long: playground; needs chromium"]
fn text_from_a_link_stays_text() {
    const MARKUP: &str = "\"></title></script></textarea><img src=x>";
    let texts = ["title", "story", "assumption", "source", "twin"]
        .map(|key| format!("{key}='{MARKUP}'%0A"));
    let mut page = open(&[]);
    for (fragment, query) in [
        (
            format!("toml=version=1%0A{}[[client]]", texts.concat()),
            "h1",
        ),
        (format!("set=story={MARKUP}"), "#changes"),
        (format!("set=ttl={MARKUP}"), "#error"),
        (format!("scenario={MARKUP}"), "#error"),
    ] {
        follow(&mut page, &format!("{}#{fragment}", url()));
        page.shows(query, MARKUP);
        assert_eq!(page.0.ask("[...document.images, ...blocked]"), json!([]));
    }
}

#[test]
#[ignore = "long: playground; needs chromium"]
fn a_static_host_gets_one_request() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "http://{}/book/playground.html",
        listener.local_addr().unwrap()
    );
    let (sender, requests) = std::sync::mpsc::channel();
    let file = std::fs::read_to_string(path()).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            if let Some(request) = Vec::from_iter(lines.take_while(|line| !line.is_empty())).first()
            {
                sender.send(request.clone()).unwrap();
                write!(
                    stream,
                    "HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n{file}"
                )
                .unwrap();
            }
        }
    });
    let mut page = open_online(&url);
    page.shows("#result", DONE_TWICE);
    search(&mut page);
    assert_eq!(
        Vec::from_iter(requests.try_iter()),
        ["GET /book/playground.html HTTP/1.1"]
    );
}
