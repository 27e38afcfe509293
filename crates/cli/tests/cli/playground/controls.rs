//! The search, the editor, the menu and the legend, on a laptop's screen.

use super::{Browser, DONE_TWICE, LAPTOP, PHONE, Page, UPHELD, browser, serve};
use quorumlock_masters::Process;
use serde_json::json;

fn open(fragment: &str) -> (Process, Page) {
    let (server, url) = serve();
    let mut page = Page(Browser::start(&browser::find().unwrap()));
    page.0.visit(&format!("{url}#{fragment}"), LAPTOP);
    (server, page)
}

/// Searches by keyboard, and waits for the last row.
pub(super) fn search(page: &mut Page) {
    page.get("#search", "focus()");
    page.press(&["Enter"]);

    // Each row is a request of its own, and a fixed amount of work.
    for row in [
        "Same faults at other times.",
        "Network.",
        "Client crash.",
        "Restart.",
        "Pause.",
    ] {
        page.waits_for("#found", row);
    }
    page.waits_for("#found", "Not tried");
}

#[test]
#[ignore = "needs chromium"]
fn the_playground_works_out_which_kinds_of_fault_break_a_lock() {
    let (_server, mut page) = open("scenario=payment-paused-holder&set=fault.1=none");
    page.shows("#result", UPHELD);
    assert_eq!(
        page.get("#details header", "innerText.includes('A6')"),
        false
    );
    search(&mut page);
    assert_eq!(page.0.ask("document.activeElement.id"), "search");
    for (kind, verdict) in [
        ("network", "upheld"),
        ("client-crash", "upheld"),
        ("restart", "upheld"),
        ("pause", "broken"),
        ("clock-jump", "broken"),
    ] {
        assert_eq!(
            page.get(&format!("[data-kind={kind}]"), "className"),
            verdict
        );
    }
    page.shows("[data-kind=pause]", "a is paused for 2 s");
    page.shows("[data-kind=clock-jump]", "Open 1 run\n");
    assert!(page.number("#found", "getBoundingClientRect().bottom") <= 680.0);
    assert_eq!(page.0.ask("scrollY"), 0);
    page.photograph("search");

    // The rows stay while their counterexamples are opened.
    page.get("[data-kind=clock-jump] a", "click()");
    page.waits_for("#steps", "is stepped forward");
    page.get("[data-kind=pause] a", "click()");
    page.waits_for("#steps", "a is paused");
    page.shows("#result", DONE_TWICE);
    page.shows("h1", "Counterexample: a pause");
    page.photograph("counterexample");
    page.get("#fencing", "click()");
    assert_eq!(page.get("#found", "innerText"), "");
    search(&mut page);
    assert_eq!(page.get("[data-kind=pause]", "className"), "upheld");
    page.shows(
        "[data-kind=clock-jump]",
        "Two holders: yes. Charged twice: not found.",
    );
    page.photograph("fenced");
}

#[test]
#[ignore = "long; needs chromium"]
fn the_playground_works_on_a_phone_from_the_restart_row_to_its_remedies() {
    let (_server, url) = serve();
    let mut page = Page(Browser::start(&browser::find().unwrap()));
    // Only a lock that outlasts the roll call can get a second holder from a restart.
    page.0.visit(&format!("{url}#set=ttl=10s"), PHONE);
    search(&mut page);
    page.drag("[data-kind=restart] a", 0.5, 0.0);
    page.waits_for("h1", "Counterexample: a restart");
    page.photograph("phone-counterexample");
    for query in ["h1", "#picture"] {
        let [top, bottom] = ["top", "bottom"]
            .map(|edge| page.number(query, &format!("getBoundingClientRect().{edge}")));
        assert!(
            top >= 0.0 && bottom <= PHONE.height.into(),
            "{query}: {top} to {bottom}"
        );
    }
    for query in [".result", ".story", "#steps"] {
        page.shows(query, "objected to the roll call");
    }
    assert_eq!(page.get(".story", "innerText.includes('paused')"), false);
    for remedy in ["#strict", "#persistence"] {
        page.get(remedy, "click()");
        page.shows("#result", UPHELD);
        search(&mut page);
        assert_eq!(page.get("[data-kind=restart]", "className"), "upheld");
        page.get(remedy, "click()");
        page.shows("#result", "Two clients held the lock");
    }
}

#[test]
#[ignore = "long; needs chromium"]
fn the_playground_works_out_the_faults_of_a_cron_job() {
    let (_server, mut page) =
        open("set=lock=redlock&set=try-once=on&set=watchdog=off&set=b.connect=5s");
    search(&mut page);
    page.shows(
        "[data-kind=pause]",
        "Two holders: not found. Charged twice: yes.",
    );
    for row in ["[data-kind=restart]", "[data-kind=clock-jump]"] {
        page.shows(row, "Two holders: yes. Charged twice: yes.");
    }
}

#[test]
#[ignore = "long; needs chromium"]
fn the_playground_works_out_the_bare_quorum_of_exercise_4() {
    let (_server, mut page) = open("scenario=restart-without-quarantine&set=masters=4");
    page.get("#search", "click()");
    page.waits_for("#found", "a is cut off from M4");
    page.get("[data-kind=own] a", "click()");
    page.waits_for("#result", "Two clients held the lock");
}

#[test]
#[ignore = "needs chromium"]
fn the_playground_works_around_unapplied_text() {
    let (_server, mut page) = open("");
    page.get("details:has(#toml)", "open = true");
    let type_and_slide = |page: &mut Page| {
        page.get("#toml", "focus()");
        page.get("#toml", "setSelectionRange(0, 0)");
        page.0
            .call("Input.insertText", json!({ "text": "seed = 77\n" }));
        page.get("#ttl", "focus()");
        page.press(&["ArrowRight"]);
        assert_eq!(page.get("#toml", "value.startsWith('seed = 77')"), true);
        assert_eq!(page.get("#unapplied", "hidden"), false);
    };
    type_and_slide(&mut page);
    page.get("#discard", "click()");
    assert_eq!(page.get("#toml", "value.includes('seed = 77')"), false);
    assert_eq!(
        page.get("#toml", "value.includes('ttl = \"1200ms\"')"),
        true
    );
    type_and_slide(&mut page);
    page.get("#apply", "click()");
    assert_eq!(page.get("#toml", "value.includes('\\nseed = 77')"), true);
    assert_eq!(page.get("#unapplied", "hidden"), true);
}

#[test]
#[ignore = "needs chromium"]
fn the_playground_works_with_a_short_menu_explained_switches_and_a_short_legend() {
    let (_server, mut page) = open("");
    let offered = "querySelectorAll('optgroup:not([hidden]) option').length";
    assert_eq!(page.get("#scenario", offered), 15);
    page.shows("label:has(#watchdog)", "extends");
    page.shows("label:has(#restarts)", "restarted master");
    page.shows(".legend", "violation");
    // In a layer of its own, Chromium sometimes paints only a part of the legend.
    let position = "computedStyleMap().get('position').value";
    assert_eq!(page.get(".legend", position), "static");
    assert_eq!(
        page.get(".legend", "innerText.includes('two holders')"),
        false
    );
    page.choose("#family", "Clocks");
    assert_eq!(page.get("#scenario", "value"), "clock-forward");
    assert_eq!(page.get("#scenario", offered), 10);
    page.shows(".legend", "two holders");
    page.choose("#scenario", "payment-no-lock");
    assert_eq!(page.get("#family", "value"), "The payment story");
    assert_eq!(
        page.get(".legend", "innerText.includes('stored key')"),
        false
    );
}

#[test]
#[ignore = "long; needs chromium"]
fn the_playground_works_on_a_laptop_with_every_scenario() {
    let (_server, mut page) = open("");
    let mut hidden = Vec::new();
    for (name, ..) in quorumlock_lab::scenario::files() {
        page.choose("#scenario", name);
        let beyond =
            page.number("#picture", "scrollHeight") - page.number("#picture", "clientHeight");
        if beyond > 0.0 || page.number(".buttons", "getBoundingClientRect().bottom") > 680.0 {
            page.photograph(name);
            hidden.push((name, beyond));
        }
    }
    assert!(hidden.is_empty(), "{hidden:?}");
}
