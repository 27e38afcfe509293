//! `docs/observability.md` lists exactly the metrics that the library describes.

use crate::{connect, secs, watch};
use metrics::Unit;
use quorumlock_masters::Fleet;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The documented metrics by name: kind, unit, labels.
fn rows() -> BTreeMap<String, (String, String, BTreeSet<String>)> {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/observability.md");
    let page = std::fs::read_to_string(page).unwrap();
    let rows = page
        .lines()
        .filter(|line| line.starts_with("| `quorumlock_"));
    let row = |line: &str| {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let labels = cells[3].split('`').skip(1).step_by(2).map(str::to_owned);
        let name = cells[0].trim_matches('`').to_owned();
        (
            name,
            (cells[1].to_owned(), cells[2].to_owned(), labels.collect()),
        )
    };
    rows.map(row).collect()
}

fn unit(unit: Option<Unit>) -> &'static str {
    match unit {
        Some(Unit::Seconds) => "seconds",
        Some(Unit::Count) => "1",
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_metric_is_documented() {
    let watch = watch().await;
    let fleet = Fleet::start(3);
    let redlock = connect(&fleet).await;
    fleet[2].kill();
    let guard = redlock.lock("a").acquire().await.unwrap();
    redlock.lock("a").try_acquire().await.unwrap_err();
    guard.extend(secs(5)).await.unwrap();
    guard.release().await.unwrap();
    // Deletes for the dead master stay pending, but telemetry is still flushed.
    let left = redlock.close(secs(1)).await;
    assert!(left.deletes() <= 2, "{left:?}");

    let rows = rows();
    let described = watch.metrics.descriptions();
    let names = |keys: Vec<&String>| keys.into_iter().cloned().collect::<BTreeSet<_>>();
    assert_eq!(
        names(rows.keys().collect()),
        names(described.keys().collect()),
        "the page (left) and what is described (right)"
    );
    for (name, description) in &described {
        let (kind, shown, _) = &rows[name];
        assert_eq!(
            (kind.as_str(), shown.as_str()),
            (description.kind, unit(description.unit)),
            "{name}"
        );
        assert!(
            description.text.ends_with('.'),
            "{name}: {}",
            description.text
        );
    }
    let labels = watch.metrics.labels();
    assert!(labels.len() >= 8, "{labels:?}");
    for (name, labels) in labels {
        assert_eq!(rows[&name].2, labels, "the labels of {name}");
    }
}

/// The shipped alerts and dashboard, which refer to metrics by name.
const QUERIES: [&str; 2] = [
    "docs/monitoring/alerts.yaml",
    "docs/monitoring/dashboard.json",
];

/// The metric names in a text, without Prometheus's histogram suffixes.
fn metric_names(text: &str) -> BTreeSet<String> {
    let beginnings = text.match_indices("quorumlock_").map(|(at, _)| at);
    let name = |at: usize| {
        let rest = &text[at..];
        let end = rest.find(|c: char| !c.is_ascii_lowercase() && c != '_');
        rest[..end.unwrap_or(rest.len())].to_owned()
    };
    let plain = |name: String| {
        name.strip_suffix("_bucket")
            .map_or(name.clone(), str::to_owned)
    };
    beginnings.map(name).map(plain).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alerts_and_dashboard_ask_for_figures_that_are_there() {
    let watch = watch().await;
    let fleet = Fleet::start(1);
    let redlock = connect(&fleet).await;
    redlock
        .lock("a")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    assert!(redlock.close(secs(1)).await.is_empty());

    let described: BTreeSet<String> = watch.metrics.descriptions().into_keys().collect();
    let page = std::fs::read_to_string(path("docs/observability.md")).unwrap();
    for file in QUERIES {
        let text = std::fs::read_to_string(path(file))
            .unwrap()
            .replace("\\\"", "\"");
        let queried = metric_names(&text);
        assert!(queried.len() >= 5, "{file}: {queried:?}");
        let unknown: Vec<_> = queried.difference(&described).collect();
        assert!(unknown.is_empty(), "{file} asks for {unknown:?}");
        // Label values must be on the page, which is itself checked against emitted metrics.
        let values = text
            .split("=\"")
            .skip(1)
            .filter_map(|rest| rest.split('"').next());
        for value in values
            .flat_map(|value| value.split('|'))
            .filter(|value| !value.contains('$'))
        {
            assert!(
                page.contains(&format!("`{value}`")),
                "{file}: no label has `{value}`"
            );
        }
    }
}

/// Each alert fires when it should; Prometheus's own tool runs them.
#[test]
#[ignore = "needs promtool"]
fn alerts_fire_when_they_should() {
    assert_promtool_passes(&path("tests/telemetry/alerts_test.yaml"));
    assert_promtool_passes(&path("tests/telemetry/work_alerts_test.yaml"));
}

/// The category of a lock, with the list that the page advises.
fn category_of(name: &str) -> String {
    let page = std::fs::read_to_string(path("docs/observability.md")).unwrap();
    let (_, rest) = page.split_once("`QUORUMLOCK_CATEGORIES=").unwrap();
    let (list, _) = rest.split_once('`').unwrap();
    let matching = list.split(',').filter(|prefix| name.starts_with(prefix));
    let longest = matching.max_by_key(|prefix| prefix.len());
    longest.unwrap_or("other").to_owned()
}

/// An hour in which `holder` has the lock `name`, and another process waits for it.
fn held_for_an_hour(name: &str, holder: &str) -> [Value; 2] {
    let category = category_of(name);
    let series = |instance: &str, state: &str, values: &str| {
        let labels = format!("instance={instance:?},category={category:?},state={state:?}");
        let series =
            format!(r#"quorumlock_active_seconds_total{{job="pay",kind="lock",{labels}}}"#);
        json!({"series": series, "values": values})
    };
    [
        series(holder, "held_long", "_x11 60+60x49"),
        series(&format!("rival of {holder}"), "waiting", "0+60x60"),
    ]
}

#[test]
#[ignore = "needs promtool"]
fn the_manuals_leaders_raise_no_alert_and_hide_no_hung_lock() {
    // Each recipe's lock is the last one that its file takes before this text.
    let recipes = [
        ("docs/frameworks.md", "await run_scheduler()"),
        ("docs/library.md", "while_held(lead)"),
        ("docs/tutorial.md", "go back to standby"),
        ("examples/shutdown.rs", "while_held(lead)"),
        ("examples/tutorial/leader.rs", "go back to standby"),
    ];
    let leaders = recipes.map(|(file, marker)| {
        let text = std::fs::read_to_string(path(file)).unwrap();
        let (before, _) = text.split_once(marker).unwrap();
        let (_, name) = before.rsplit_once(".lock(\"").unwrap();
        held_for_an_hour(name.split('"').next().unwrap(), file)
    });
    let leaders = leaders.concat();

    let case = |series: &[Value], fired: &[Value]| {
        let query = "count by (instance) (count_over_time(ALERTS[1h]))";
        let expectation = json!({"expr": query, "eval_time": "60m", "exp_samples": fired});
        json!({"interval": "1m", "input_series": series, "promql_expr_test": [expectation]})
    };
    // It has been pending, and then firing.
    let hung = [json!({"labels": r#"{instance="hung"}"#, "value": 2})];
    let beside = |name| [&leaders[..], &held_for_an_hour(name, "hung")].concat();
    let tests = json!({
        "rule_files": [path("docs/monitoring/alerts.yaml")],
        "tests": [case(&leaders, &[]), case(&beside("invoice:7"), &hung), case(&beside("export"), &hung)],
    });

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, tests.to_string()).unwrap();
    assert_promtool_passes(file.path());
}

/// A counter with labels does not exist before its first increment, which `increase()` thus misses.
#[test]
#[ignore = "needs promtool"]
fn the_dashboard_shows_a_first_loss() {
    let dashboard = std::fs::read_to_string(path("docs/monitoring/dashboard.json")).unwrap();
    let dashboard: Value = serde_json::from_str(&dashboard).unwrap();
    let mut panels = dashboard["panels"].as_array().unwrap().iter();
    let panel = panels.find(|panel| panel["title"] == "Locks lost").unwrap();
    let query = panel["targets"][0]["expr"].as_str().unwrap();
    let query = query
        .replace("$job", "pay")
        .replace("$__rate_interval", "1m");

    let expect = |at, value| {
        let sample = json!({"labels": r#"{reason="expired"}"#, "value": value});
        json!({"expr": query, "eval_time": at, "exp_samples": [sample]})
    };
    let series = r#"quorumlock_losses_total{job="pay",reason="expired"}"#;
    let test = json!({"tests": [{
        "interval": "15s",
        // The scrape at 10 min fails.
        "input_series": [{"series": series, "values": "_x20 1x19 stale 1x20"}],
        "promql_expr_test": [expect("5m30s", 1), expect("8m", 0), expect("11m", 0)],
    }]});

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, test.to_string()).unwrap();
    assert_promtool_passes(file.path());
}

fn assert_promtool_passes(tests: &std::path::Path) {
    let output = std::process::Command::new("promtool")
        .args(["test", "rules"])
        .arg(tests)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn path(file: &str) -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(file)
}

/// `every_metric_is_documented` ties the page to what the library emits.
#[test]
fn released_metrics_keep_their_names_types_and_labels() {
    let current = rows();
    let released = include_str!("../compatibility/fixtures/last-release/metrics.txt");
    for line in released.lines() {
        let words: Vec<_> = line.split(' ').collect();
        let (kind, _, labels) = current.get(words[0]).expect(line);
        assert_eq!(kind, words[1], "{line}");
        assert!(
            words[2..].iter().all(|label| labels.contains(*label)),
            "{line}"
        );
    }
}
