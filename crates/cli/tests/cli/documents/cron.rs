//! The recipes for cron, and the check of their last period, run as their pages print them.

use super::page::Page;
use crate::support::{PATIENCE, Said, output, program, write_program};
use quorumlock_masters::Fleet;
use std::fs;
use std::os::unix::fs::symlink;
use tempfile::TempDir;

/// The first block of a page that has this text.
fn block(page: &str, text: &str) -> String {
    let mut blocks = Page::read(format!("docs/{page}")).blocks.into_iter();
    blocks.find(|block| block.text.contains(text)).unwrap().text
}

/// The command of the crontab, PostgreSQL's variant of it, and the command of the Kubernetes job.
fn recipes() -> [String; 3] {
    let crontab = block("periodic.md", "0 3 * * *");
    let (_, cron) = crontab.split_once("  root  ").unwrap();

    let manifest = block("recipes.md", "kind: CronJob");
    let (_, list) = manifest.split_once("command: [").unwrap();
    let (list, _) = list.split_once(']').unwrap();

    let postgres = block("postgres.md", "--once-per");
    [cron.to_owned(), postgres, list.replace(',', "")]
}

/// A folder that stands for all those that the recipes name.
struct Host {
    folder: TempDir,
    url: String,
}

impl Host {
    fn new(url: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let binary = env!("CARGO_BIN_EXE_quorumlock");
        symlink(binary, folder.path().join("quorumlock")).unwrap();
        fs::write(folder.path().join("masters"), url).unwrap();
        let url = url.to_owned();
        Self { folder, url }
    }

    fn set_job(&self, script: &str) {
        let path = self.folder.path().join("report");
        write_program(&path, format!("#!/bin/sh\n{script}\n"));
    }

    fn shell(&self, script: &str) -> Said {
        let folder = self.folder.path().display();
        let here = format!("{folder}/");
        let script = script.replace("/usr/local/bin/", &here);
        let script = script.replace("/app/", &here);

        let mut shell = program("sh");
        let path = std::env::var("PATH").unwrap();
        shell.env("PATH", format!("{folder}:{path}"));
        shell.env("QUORUMLOCK_MASTERS_FILE", format!("{folder}/masters"));
        if !self.url.starts_with("postgres") {
            shell.env("QUORUMLOCK_TIMEOUT", PATIENCE);
        }
        output(shell, ["-c", &script])
    }

    /// Cron mails output, and ignores the exit status. So the two must agree.
    fn passes_check(&self) -> bool {
        let said = self.shell(&block("periodic.md", "last_period"));
        let is_silent = said.out.is_empty() && said.err.is_empty();
        assert_eq!(said.status.success(), is_silent, "{said:?}");
        is_silent
    }
}

fn hung_job_is_heard_of(url: &str, recipe: &str, stop_server: impl FnOnce()) {
    let host = Host::new(url);
    assert!(!host.passes_check(), "there is no record");

    // This period began in 1970.
    let long_ago = "quorumlock run --resource=cron:report --once-per 36500d -- true";
    host.shell(long_ago).expect(0);
    assert!(!host.passes_check(), "the record is old");

    host.set_job("exec sleep 100");
    for recipe in recipes() {
        assert!(recipe.contains("--max-hold 30m"), "{recipe}");
        let said = host.shell(&recipe.replace("--max-hold 30m", "--max-hold 1ms --ttl 3s"));
        assert!(
            said.expect(76).err.contains("maximum hold time"),
            "{said:?}"
        );
    }
    assert!(!host.passes_check(), "the job has hung");

    host.set_job("echo written");
    let said = host.shell(recipe);
    assert_eq!((&*said.expect(0).out, &*said.err), ("written\n", ""));
    assert!(host.passes_check());

    stop_server();
    assert!(!host.passes_check(), "`status` has failed");

    fs::remove_file(host.folder.path().join("quorumlock")).unwrap();
    assert!(!host.passes_check(), "there is no output");
}

#[test]
#[ignore = "needs jq"]
fn a_hung_job_is_heard_of_on_redis() {
    let fleet = Fleet::start(1);
    hung_job_is_heard_of(&fleet[0].url(), &recipes()[0], || fleet[0].kill());
}

#[cfg(feature = "postgres")]
#[test]
#[ignore = "needs postgres, jq"]
fn a_hung_job_is_heard_of_on_postgres() {
    let server = quorumlock_masters::Postgres::start();
    hung_job_is_heard_of(&server.url(), &recipes()[1], || server.stop());
}

#[cfg(feature = "postgres")]
#[test]
#[ignore = "needs postgres, jq"]
fn the_check_judges_by_the_record_in_a_quarantine_of_postgres() {
    let server = quorumlock_masters::Postgres::start();
    let host = Host::new(&server.url());
    host.set_job("true");
    host.shell(&recipes()[1]).expect(0);

    // A new data directory is not quarantined. With this function, it seems to date from 1970.
    let look_restarted = "CREATE FUNCTION pg_control_system(OUT system_identifier bigint) \
                          LANGUAGE sql AS 'SELECT 0::bigint'; \
                          ALTER DATABASE postgres SET search_path = public, pg_catalog; \
                          ALTER DATABASE postgres SET quorumlock.longest_ttl = '600s'";
    server.sql(look_restarted).unwrap();

    assert!(host.passes_check());
    let said = host.shell("quorumlock status cron:report");
    assert!(said.expect(69).out.contains("quarantined"), "{said:?}");
}
