//! The SQL and shell recipes in `docs/fencing.md` work as documented.

use super::accounts::Ledger;
use quorumlock::postgres::barriers;
use quorumlock_masters::Postgres;
use std::process::{Command, Output};

/// The code blocks of `docs/fencing.md` in this language, in order.
fn blocks(language: &str) -> Vec<String> {
    let page = include_str!("../../../docs/fencing.md");
    let begin = format!("\n```{language}\n");
    let blocks = page.split(&begin).skip(1);
    let ended = |block: &str| block.split_once("\n```").unwrap().0.to_owned();
    blocks.map(ended).collect()
}

/// Runs a recipe from the repository's root, with `psql` on the path. `holder` is the fencing token
/// and the owner token.
fn run(text: &str, ledger: &Ledger, holder: (&str, &str)) -> Output {
    let programs = Postgres::shared().programs().display();
    let path = std::env::var("PATH").unwrap();
    Command::new("bash")
        .args(["-c", text])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .env("PATH", format!("{programs}:{path}"))
        .env("DATABASE_URL", ledger.database.url())
        .env("QUORUMLOCK_RESOURCE", "account:7")
        .env("QUORUMLOCK_FENCE", holder.0)
        .env("QUORUMLOCK_TOKEN", holder.1)
        .output()
        .unwrap()
}

fn printed(output: &Output) -> String {
    let errors = String::from_utf8_lossy(&output.stderr);
    format!("{}{errors}", String::from_utf8_lossy(&output.stdout))
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn documented_sql_runs_unchanged() {
    let ledger = Ledger::without_barriers();
    let shell = blocks("sh");
    let [install, fence] = &shell[..] else {
        panic!("another number of shell blocks: {shell:#?}");
    };
    for _ in 0..2 {
        let installed = run(install, &ledger, ("", ""));
        assert!(installed.status.success(), "{}", printed(&installed));
    }

    let sql = blocks("sql");
    let mut answers = Vec::new();
    for block in &sql {
        answers.push(ledger.database.sql(block).unwrap());
    }
    assert_eq!(answers, ["t|\nreceipt 12", "f|receipt 12", "0", ""]);
    assert_eq!(ledger.state().0, 900);

    for (holder, passes) in [
        (("33", "a"), true),
        (("34", "b"), true),
        (("33", "a"), false),
    ] {
        let debited = run(fence, &ledger, holder);
        assert_eq!(debited.status.success(), passes, "{}", printed(&debited));
        let refused = printed(&debited).contains("it has the fencing number 33, and 34 was seen");
        assert_eq!(refused, !passes, "{}", printed(&debited));
    }
    assert_eq!(ledger.state().0, 700);
}

/// The client stops after the barrier, whose row lock keeps the next holder out.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_holder_that_freezes_in_the_recipe_blocks_its_successor_only_for_the_timeout() {
    let ledger = Ledger::open().await;
    let recipe = &blocks("sh")[1];
    let begin = recipe.lines().skip_while(|line| *line != "BEGIN;");
    let begin = String::from_iter(begin.take_while(|line| !line.starts_with("UPDATE")));
    let begin = begin
        .replace(":'resource', :'fence', :'token'", "'account:7', 33, 'a'")
        .replace("'30s'", "'1s'");
    let frozen = ledger.client().await;
    frozen.batch_execute(&begin).await.unwrap();

    let bounded = format!("export PGOPTIONS=-clock_timeout=20s\n{recipe}");
    let debited = run(&bounded, &ledger, ("34", "b"));
    assert!(debited.status.success(), "{}", printed(&debited));
    frozen.batch_execute("COMMIT").await.unwrap_err();
    assert_eq!(ledger.state().0, 900);
}

/// The roles `app` and `janitor` get only the GRANT statements from the comments of
/// `barriers::SQL`.
#[tokio::test]
#[ignore = "needs postgres"]
async fn the_rights_that_the_file_names_are_enough() {
    let ledger = Ledger::open().await;
    let rights = barriers::SQL.lines().filter_map(|line| {
        let right = line.strip_prefix("--     ")?;
        right.starts_with("GRANT").then_some(right)
    });
    let rights: String = rights.collect();
    let create = format!("CREATE ROLE app; CREATE ROLE janitor; {rights}");
    ledger.database.sql(&create).unwrap();
    for (role, statement) in [
        ("app", "SELECT quorumlock.fence('account:7', 1, 't')"),
        ("app", "SELECT first FROM quorumlock.once('k', 'p')"),
        ("app", "SELECT quorumlock.store('k', 'r')"),
        ("janitor", "SELECT quorumlock.forget('0 s')"),
    ] {
        let done = ledger
            .database
            .sql(&format!("SET ROLE {role}; {statement}"));
        assert!(done.is_ok(), "{role}: {statement}: {done:?}");
    }
    let left = "SELECT count(*) FROM quorumlock.keys, quorumlock.fences";
    assert_eq!(ledger.database.sql(left).unwrap(), "0");
}
