//! Checks the docs against the code: MSRV, features, exit statuses, cited tests and regression cases.
//! Also checks what the packages ship.

use crate::files::{packaged, read, report, section_keys, sources, value_of};
use std::collections::{BTreeMap, BTreeSet};

#[test]
fn documented_msrv_and_features_match_the_manifest() {
    let (readme, manifest) = (read("README.md"), read("Cargo.toml"));

    let msrv = value_of(&manifest, "rust-version").expect("a rust-version");
    assert!(
        readme.contains(&format!("Rust {msrv} or newer")),
        "README does not say `Rust {msrv} or newer`"
    );

    let default = value_of(&manifest, "default")
        .expect("a default feature")
        .replace('"', "");
    let default_features: BTreeSet<&str> = default
        .trim_matches(['[', ']'])
        .split(',')
        .map(str::trim)
        .collect();
    let features: BTreeMap<String, bool> = section_keys(&manifest, |head| head == "features")
        .into_iter()
        .filter(|name| name != "default")
        .map(|name| (name.clone(), default_features.contains(name.as_str())))
        .collect();
    let front_page = read("src/lib.rs").replace("//! ", "");
    let documented: BTreeMap<String, bool> = rows_below(&front_page, "# Features")
        .into_iter()
        .filter_map(|row| {
            let name = backticked(&row[0]).first()?.clone();
            Some((name, row[0].ends_with("(default)")))
        })
        .collect();
    assert_eq!(
        documented, features,
        "the documented feature table (left) is not Cargo.toml's (right)"
    );
}

#[test]
fn documented_exit_statuses_match_the_command() {
    let code = read("crates/cli/src/sys/exit.rs");
    let numbers: BTreeSet<String> = code
        .lines()
        .filter_map(|line| line.trim().strip_prefix("Exit::")?.split_once("=> "))
        .map(|(_, number)| number.trim_end_matches(',').to_owned())
        .filter(|number| number.chars().all(|digit| digit.is_ascii_digit()))
        .collect();
    assert!(
        !numbers.is_empty(),
        "no numbers found in crates/cli/src/sys/exit.rs"
    );
    let mut documented: BTreeSet<String> =
        rows_below(&read("docs/languages.md"), "| exit status |")
            .iter()
            .flat_map(|row| backticked(&row[0]))
            .collect();
    assert!(
        documented.remove("128+n"),
        "docs/languages.md lacks the status after a signal"
    );
    assert_eq!(
        documented, numbers,
        "the documented exit statuses (left) are not the command's (right)"
    );
}

#[test]
fn every_guarantee_names_tests_that_exist() {
    let functions = functions();
    let page = read("VERIFICATION.md");
    let cited: BTreeSet<String> = page
        .lines()
        .filter(|line| line.starts_with("| "))
        .filter_map(|line| line.trim_end_matches(['|', ' ']).rsplit_once(" | "))
        .flat_map(|(_, tests)| backticked(tests))
        .filter(|name| {
            name.contains('_')
                && name
                    .chars()
                    .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
        })
        .collect();
    assert!(
        cited.len() > 30,
        "only {} tests found on the page: has its format changed?",
        cited.len()
    );
    let exists = |name: &str| {
        functions
            .iter()
            .any(|function| function == name || is_test_of_case(function, name))
    };
    report(
        &cited
            .iter()
            .filter(|name| !exists(name))
            .map(|name| format!("VERIFICATION.md: no test `{name}`"))
            .collect::<Vec<_>>(),
    );
}

/// The book cannot link to the sources, so each step of the algorithm names its functions and files.
#[test]
fn the_steps_of_the_algorithm_name_functions_that_exist() {
    let page = read("docs/algorithm.md");
    let steps = Vec::from_iter(page.lines().filter(|line| line.starts_with("Code: ")));
    assert_eq!(steps.len(), 6, "has the page's format changed?");

    let mut faults = Vec::new();
    for step in steps {
        // Backwards, because a file is named after the functions that are in it.
        let mut code = String::new();
        for name in backticked(step).iter().rev() {
            let Some((type_name, function)) = name.split_once("::") else {
                code = read(name);
                continue;
            };
            let definition = [format!("impl {type_name} "), format!("fn {function}(")];
            if !definition.iter().all(|part| code.contains(part)) {
                faults.push(format!("docs/algorithm.md: `{name}` is not in that file"));
            }
        }
    }
    report(&faults);
}

#[test]
fn documented_regression_cases_match_the_tests() {
    const CASES: &str = "tests/repository/cases.md";
    let documented: BTreeSet<u32> = rows_below(&read(CASES), "| case |")
        .iter()
        .filter_map(|row| row[0].parse().ok())
        .collect();
    let tested: BTreeSet<u32> = functions()
        .iter()
        .filter_map(|name| name.strip_prefix("case_")?.split('_').next()?.parse().ok())
        .collect();
    report(
        &tested
            .difference(&documented)
            .map(|case| format!("{CASES}: nothing about case {case}, which is tested"))
            .collect::<Vec<_>>(),
    );
    report(
        &documented
            .difference(&tested)
            .map(|case| format!("{CASES}: case {case} has no test"))
            .collect::<Vec<_>>(),
    );
}

#[test]
fn the_library_ships_only_what_a_user_can_use() {
    let files = packaged(".");
    assert!(files.contains("examples/run.rs"), "{files:?}");
    let needs_the_repository = |path: &String| {
        path.starts_with("src/simulation/")
            || path.starts_with("examples/")
                && (!path.ends_with(".rs") || read(path).contains("quorumlock_masters"))
    };
    report(&Vec::from_iter(
        files.into_iter().filter(needs_the_repository),
    ));
}

#[test]
fn packaged_pages_link_only_to_packaged_files() {
    let mut faults = Vec::new();
    for folder in [
        ".",
        "crates/cli",
        "crates/lab",
        "crates/masters",
        "crates/python",
    ] {
        let files = packaged(folder);
        let pages = Vec::from_iter(files.iter().filter(|path| path.ends_with(".md")));
        assert!(!pages.is_empty(), "{folder} ships no README");
        for page in pages {
            for link in read(&format!("{folder}/{page}")).split("](").skip(1) {
                let target = link.split([')', '#']).next().unwrap();
                if !target.is_empty() && !target.contains("://") && !files.contains(target) {
                    faults.push(format!("{folder}/{page}: the package lacks {target}"));
                }
            }
        }
    }
    report(&faults);
}

/// Only the README's copy is compiled as a doctest.
#[test]
fn the_packaged_readme_has_the_program_of_the_readme() {
    let program = |page| read(page).split("```").nth(1).unwrap().to_owned();
    assert_eq!(program("crates-io.md"), program("README.md"));
}

/// Every function of every Rust file, by name.
fn functions() -> BTreeSet<String> {
    let files = sources(&["src", "crates", "tests"]);
    let name = |line: &str| {
        Some(
            line.split_once("fn ")?
                .1
                .split(['(', '<'])
                .next()?
                .trim()
                .to_owned(),
        )
    };
    files
        .iter()
        .filter(|file| file.path.ends_with(".rs"))
        .flat_map(|file| file.text.lines())
        .filter_map(name)
        .collect()
}

fn is_test_of_case(function: &str, case: &str) -> bool {
    case.starts_with("case_")
        && function
            .strip_prefix(case)
            .is_some_and(|rest| rest.starts_with('_'))
}

/// The rows of the first table at or below this line, without its header; empty if the line is missing.
pub(crate) fn rows_below(page: &str, line: &str) -> Vec<Vec<String>> {
    let from = page.find(&format!("\n{line}")).unwrap_or(page.len());
    let cells = |row: &str| {
        row.trim_matches('|')
            .split('|')
            .map(|cell| cell.trim().to_owned())
            .collect()
    };
    let table = page[from..]
        .lines()
        .skip_while(|line| !line.starts_with('|'));
    table
        .take_while(|line| line.starts_with('|'))
        .skip(2)
        .map(cells)
        .collect()
}

pub(crate) fn backticked(text: &str) -> Vec<String> {
    text.split('`')
        .skip(1)
        .step_by(2)
        .map(str::to_owned)
        .collect()
}
