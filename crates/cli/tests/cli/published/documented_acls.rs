//! Reads every ACL from the manual, and runs the commands under it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use quorumlock::redis;
use quorumlock_masters::{Cluster, Group, SentinelGroup, Server};

use super::rights::{create_user, published, refusals};
use crate::support::{default_timeouts, output, words};

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs")
}

/// The text under the heading "ACLs".
fn section(page: &str) -> String {
    let text = fs::read_to_string(docs().join(page)).unwrap();
    let (_, rest) = text.split_once("\n## ACLs\n").unwrap();
    rest.split("\n## ").next().unwrap().to_owned()
}

/// The rules in the code spans of `text` that consist of nothing else.
fn quoted_rules(text: &str) -> Vec<String> {
    let is_rule = |word: &str| {
        let mut chars = word.chars();
        chars.next().is_some_and(|first| "+~".contains(first))
            && chars.next().is_some_and(char::is_lowercase)
            || word.starts_with("&quorumlock:")
    };
    let spans = text
        .lines()
        .flat_map(|line| line.split('`').skip(1).step_by(2));
    let spans = spans.filter(|span| span.split(' ').all(is_rule));
    let rules = spans.flat_map(|span| span.split(' '));
    rules.map(|rule| rule.replace("\\|", "|")).collect()
}

/// The rules of the table on the page Operating, and those that an operator has in addition.
fn service_and_operator_rules() -> (Vec<String>, Vec<String>) {
    let text = section("operating.md");
    let (table, rest) = text.split_once("The user `operator`").unwrap();
    (quoted_rules(table), quoted_rules(rest))
}

/// The commands for a group's nodes, for its Sentinels, and for a Cluster.
fn blocks() -> [String; 3] {
    let text = section("replicas.md");
    let blocks = text.split("```text\n").skip(1);
    let blocks = blocks.map(|rest| rest.split("```").next().unwrap().to_owned());
    Vec::from_iter(blocks).try_into().unwrap()
}

fn apply(servers: &[Server], commands: &str) {
    for (server, line) in servers
        .iter()
        .flat_map(|it| commands.lines().map(move |line| (it, line)))
    {
        server.command(&words(line)).unwrap();
    }
}

/// Uses every feature as the user `app`, and then `doctor` with the operator's rules.
fn exercise(url: &str, prefix: &str, nodes: &[Server], grant_operator: impl Fn()) {
    let ask = |line: &str| {
        let mut command = default_timeouts::on_urls(&[url.replacen("//", "//app:PASSWORD@", 1)]);
        command.args(words("--timeout 20s --connect-timeout 20s --max-ttl 10m"));
        command.args(["--prefix", prefix]);
        output(command, words(line))
    };
    ask("masters admit").expect(0);
    for kind in [
        "--fenced --label me",
        "--shared",
        "--permits 2",
        "--once-per 1d",
    ] {
        let said = ask(&format!("run job --no-wait {kind} -- true"));
        assert_eq!(said.expect(0).err, "", "{kind}");
    }
    ask("acquire k --ttl 5m --fenced").expect(0);
    ask("acquire k --ttl 5m --no-wait").expect(75);
    let status = ask("status k --json").expect(0).json();
    assert_eq!(status["resources"][0]["unreadable"], serde_json::json!([]));
    for line in ["release k --force", "forget job", "raise-fence k --seen 9"] {
        ask(line).expect(0);
    }
    for node in nodes {
        let mut refused = refusals(node);
        refused.retain(|what| what != "delex" && what != "delifeq");
        assert_eq!(refused, [""; 0]);
    }

    let (_, operator) = service_and_operator_rules();
    apply(nodes, &format!("ACL SETUSER app {}", operator.join(" ")));
    grant_operator();
    ask("status --matching *").expect(0);
    let report = ask("doctor --json").expect(0).json();
    for finding in report["findings"].as_array().unwrap() {
        let is_complete = finding["check"] != "rights" || finding["level"] != "warning";
        assert!(finding["level"] != "unknown" && is_complete, "{finding}");
    }
}

#[test]
fn the_table_of_rules_suffices_for_a_group_with_a_database() {
    let group = Group::start(1);
    apply(&group, "ACL SETUSER app on >PASSWORD resetchannels -@all");
    for rule in service_and_operator_rules().0 {
        for node in group.iter() {
            let result = node.command(&["ACL", "SETUSER", "app", &rule]);
            // Only the newest servers know these two.
            assert!(
                result.is_ok() || ["+delex", "+delifeq"].contains(&&*rule),
                "{rule}"
            );
        }
    }
    exercise(&group.url(0).replace('?', "/2?"), "locks:", &group, || ());
}

#[test]
fn the_documented_users_suffice_under_sentinel() {
    let ([nodes, sentinels, _], group) = (blocks(), SentinelGroup::start(2));
    let (of_clients, of_doctor) = sentinels.split_once('\n').unwrap();
    apply(&group, &nodes);
    apply(group.sentinels(), of_clients);
    let url = group.url() + "&sentinel_username=app&sentinel_password=PASSWORD";
    exercise(&url, "locks:", &group, || {
        apply(group.sentinels(), of_doctor)
    });
}

#[test]
fn the_documented_user_suffices_in_a_cluster() {
    let ([.., nodes], cluster) = (blocks(), Cluster::start(1));
    apply(&cluster, &nodes);
    exercise(&cluster.url(), "{locks}:", &cluster, || ());
}

#[test]
fn only_the_documented_administrator_can_change_a_setting() {
    let text = section("operating.md");
    let mut spans = text.split('`');
    let line = spans.find_map(|span| span.strip_prefix("user admin "));
    let operator = published("operator");
    // The published users have the same password.
    let hash = operator.iter().find(|rule| rule.starts_with('#')).unwrap();
    let admin = line.unwrap().replace("#HASH", hash);

    let server = Server::start();
    let may_configure = |name: &str, rules: &[&str]| {
        let url = create_user(&server, name, rules, "");
        let mut connection = redis::Client::open(url).unwrap().get_connection().unwrap();
        let mut command = redis::cmd("CONFIG");
        command.arg(&["SET", "maxmemory", "0"]);
        command.exec(&mut connection).is_ok()
    };
    assert!(!may_configure("operator", &operator));
    assert!(may_configure("admin", &words(&admin)));
}

/// A rule on another page is one of those above, or the same for every prefix.
#[test]
fn no_page_has_an_acl_that_is_not_run() {
    let (service, operator) = service_and_operator_rules();
    let tested = BTreeSet::from_iter(service.into_iter().chain(operator));
    let pages = fs::read_dir(docs())
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let pages = pages.chain([docs().join("../README.md")]);
    for page in pages.filter(|path| path.extension().is_some_and(|ending| ending == "md")) {
        let text = fs::read_to_string(&page).unwrap();
        let rest = text.replace(&section("replicas.md"), "");
        assert!(!rest.contains("ACL SETUSER"), "{}", page.display());
        for rule in quoted_rules(&text) {
            let is_tested =
                tested.contains(&rule) || tested.contains(&rule.replace('*', "locks:*"));
            assert!(is_tested, "{rule} in {}", page.display());
        }
    }
}
