//! The advice for one Redis in `docs/servers.md`, and what `docs/restarts.md` says that its restart
//! costs, with and without persistence.

use quorumlock_masters::{Fleet, Server};
use std::assert_matches;

use super::Outcome::{Ran, Refused, Skipped};
use super::{JUMPED, Shell};
use crate::support::{JobOutput, Running, run};

const PAGE: &str = include_str!("../../../../../docs/servers.md");

/// A server with the page's configuration, or one without persistence for strict clients.
fn production(persistent: bool, max_ttl: &'static str) -> (Server, Shell) {
    let (_, configuration) = PAGE.split_once("```text\n").unwrap();
    let lines = configuration.lines().take_while(|line| *line != "```");
    let args = lines.filter(|_| persistent).flat_map(|line| {
        let (name, value) = line.split_once(' ').unwrap();
        [format!("--{name}"), value.to_owned()]
    });
    let server = Server::builder().args(args).start().unwrap();
    let mut shell = Shell::new(vec![server.url()]).with("MAX_TTL", max_ttl);
    if !persistent {
        shell = shell.with("RESTARTS", "strict");
        shell.run("masters admit").expect(0);
    }
    (server, shell)
}

#[test]
fn a_restart_gives_no_second_holder() {
    for (persistent, extension) in [(true, 0), (false, 76)] {
        let (server, shell) = production(persistent, "1h");
        let lock = shell.run("acquire a --ttl 1h --json").expect(0).json();
        server.restart();
        for name in ["a", "free"] {
            shell.run(&format!("run {name} -n -- true")).expect(69);
        }
        let token = lock["token"].as_str().unwrap();
        let extend = format!("extend a --ttl 1h --token {token}");
        shell.run(&extend).expect(extension);
        let development = shell.with("RESTARTS", "off");
        development.run("run free -n -- true").expect(0);
    }
}

#[test]
fn a_restart_costs_jobs_and_tokens_what_the_page_says() {
    for (persistent, again, at_most_once) in [(true, "", Skipped), (false, "ran\n", Refused)] {
        let (server, shell) = production(persistent, "2s");
        let periodic = || shell.run("run periodic --once-per 10000d -- echo ran");
        assert_eq!((shell.token("a"), shell.job("done")), ((1, false), Ran));
        assert_eq!(periodic().out, "ran\n");
        server.restart();
        if !persistent {
            shell.run("masters repair").expect(0);
        }
        assert_matches!(shell.token("a"), (JUMPED.., false));
        assert_eq!(periodic().expect(0).out, again);
        assert_eq!(shell.job("done"), at_most_once);
        assert_eq!(shell.job("due"), Refused);
        shell.run("forget due").expect(0);
        assert_eq!(shell.job("due"), Ran);
    }
}

#[test]
fn a_job_outlasts_a_restart_that_is_empty_or_from_a_snapshot() {
    for has_snapshot in [false, true] {
        let server = Server::builder().start().unwrap();
        let shell = Shell::new(vec![server.url()]).with("MAX_TTL", "10s");
        shell.run("masters admit").expect(0);
        if has_snapshot {
            server.command(&["SAVE"]).unwrap();
        }

        let output = JobOutput::new(server.folder(), "job");
        let job = output.script(r#"echo started; until [ -e "$0.end" ]; do sleep 0.1; done"#);
        let holder = Running::start(shell.command(), run("a --ttl 10s", &job));
        output.expect("started");
        server.restart();

        // The quarantine outlasts the TTL, so by its end the lock has been extended.
        shell.run("run free --wait 50s -- true").expect(0);
        shell.run("run a -n -- true").expect(75);
        std::fs::write(server.folder().join("job.end"), "").unwrap();
        holder.end().expect(0);
    }
}

#[test]
fn one_master_grows_to_three() {
    let (first, mut shell) = production(true, "2s");
    let (before, _) = shell.token("a");
    assert_eq!(shell.job("done"), Ran);
    let others = Fleet::start(2);
    for url in others.urls() {
        shell.urls.push(url);
        shell.run("masters repair").expect(0);
    }
    first.kill();
    assert_matches!(shell.token("a"), (after, false) if after > before);
    assert_eq!(shell.job("done"), Skipped);
}
