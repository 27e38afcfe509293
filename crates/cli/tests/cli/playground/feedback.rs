//! The verdict, errors and the wait for a run appear where the reader looks. `file.rs` repeats these checks.

use super::{DONE_TWICE, Device, LAPTOP, PHONE, Page, UPHELD, WAIT_LIMIT};
use super::{eventually, on_the_server};

#[test]
#[ignore = "needs chromium"]
fn the_verdict_follows_the_controls_and_never_covers_the_caption() {
    on_the_server(check_the_verdict_on_a_phone);
}

#[test]
#[ignore = "needs chromium"]
fn a_mistyped_link_shows_its_error_on_the_first_screen() {
    on_the_server(follow_mistyped_links);
}

#[test]
#[ignore = "needs chromium"]
fn a_run_that_is_under_way_looks_so() {
    on_the_server(wait_for_a_run);
}

pub(super) fn check_the_verdict_on_a_phone(page: &mut Page, url: &str) {
    // A browser's toolbars leave less than the screen's height.
    for height in [PHONE.height, 660] {
        page.load(url, Device { height, ..PHONE });
        page.shows("#result", DONE_TWICE);
        for block in ["end", "center", "start"] {
            page.get("#told", &format!("scrollIntoView({{ block: '{block}' }})"));
            assert!(page.is_in_sight("#told"), "{block} of {height}");
        }

        // Even at the very edge of the screen.
        page.0.ask("scrollTo(0, 0)");
        let beyond = page.number("#told", "getBoundingClientRect().bottom - innerHeight");
        page.0.ask(&format!("scrollTo(0, {})", beyond.ceil()));
        assert!(page.is_in_sight("#told"), "edge of {height}");

        page.drag("#fencing", 0.5, 0.0);
        page.shows("#verdict", UPHELD);
        assert!(page.is_in_sight("#verdict"), "{height}");
    }
}

pub(super) fn follow_mistyped_links(page: &mut Page, url: &str) {
    for device in [PHONE, LAPTOP] {
        for (fragment, error) in [
            ("scenario=payment-fensed", "Did you mean 'payment-fenced'?"),
            ("scenario=zzz", "choose one from the menus"),
            ("scenario=payment-fenced&set=ttl=soon", "soon"),
            ("scenaro=payment-fenced", "'scenaro' was ignored"),
            ("guide=<img src=x>", "no lesson: '<img src=x>'"),
        ] {
            page.load(&format!("{url}#{fragment}"), device);
            page.shows("#error", error);
            assert!(page.is_in_sight("#error"), "{fragment} {}", device.name);
            assert_eq!(page.0.ask("scrollY + document.images.length"), 0);

            // The link stays as it was typed, so that it can be corrected.
            let kept = page.0.ask("decodeURIComponent(location.hash.slice(1))");
            assert_eq!(kept, fragment);
        }

        // An unknown part never stopped a link from opening.
        page.load(&format!("{url}#scenario=payment-fenced&from=mail"), device);
        page.shows("h1", "A paused holder, with fencing");

        // The link can also be edited while the page is open, and scrolled.
        page.get("footer", "scrollIntoView()");
        page.0.ask("location.hash = 'scenario=payment-fensed'");
        page.waits_for("#error", "payment-fensed");
        assert!(page.is_in_sight("#error"), "{}", device.name);

        // An error in a control stays with the controls.
        page.choose("#faults input[type=text]", "long");
        page.shows("#controls #error", "long");
        assert!(page.is_in_sight("#error"), "{}", device.name);

        page.get("#start", "click()");
        page.waits_for("#lesson", "What Redlock does");
        assert_eq!(page.get("#error", "innerText"), "");
    }
}

/// Holds back the questions to the simulator, in either form, until the page calls `resume()`.
const HOLD_REQUESTS: &str = "{
    const [held, send, post] = [[], fetch, Worker.prototype.postMessage];
    window.fetch = (...request) => new Promise((resolve) => held.push(() => resolve(send(...request))));
    Worker.prototype.postMessage = function (message) { held.push(() => post.call(this, message)); };
    window.resume = () => {
        window.fetch = send;
        Worker.prototype.postMessage = post;
        held.forEach((request) => request());
    };
}";

pub(super) fn wait_for_a_run(page: &mut Page, url: &str) {
    let style = |page: &mut Page, query: &str, property: &str| {
        let script = format!("getComputedStyle(document.querySelector({query:?})).{property}");
        page.0.ask(&script)
    };
    let looks_busy = |page: &mut Page| {
        page.is_in_sight("#running")
            && style(page, "#running", "opacity") == "1"
            && style(page, "#run", "filter") != "none"
            && style(page, "#verdict", "filter") != "none"
    };

    for device in [PHONE, LAPTOP] {
        page.load(url, device);
        page.shows("#result", DONE_TWICE);
        page.0.ask(HOLD_REQUESTS);
        page.drag("#fencing", 0.5, 0.0);
        assert!(eventually(WAIT_LIMIT, || looks_busy(page)), "{device:?}");

        page.0.ask("resume()");
        page.shows("#result", UPHELD);
        assert!(!page.is_in_sight("#running"));
        assert_eq!(style(page, "#run", "filter"), "none");
    }

    // Meanwhile a lesson stays with its own run, and no press of Next is lost.
    page.load(&format!("{url}#guide=validity"), LAPTOP);
    page.shows("#position", "4 of");
    page.0.ask(HOLD_REQUESTS);
    page.press(&["Enter"; 3]);
    assert!(eventually(WAIT_LIMIT, || looks_busy(page)));
    let position = page.0.ask("document.querySelector('#position').innerText");
    assert_eq!(position, "4 of 19");

    page.0.ask("resume()");
    page.waits_for("#position", "7 of");
    page.shows("#steps", "M3 crashes");
}
