//! Arranges the help: subcommands under headings, and the global options in full only at the top.
//!
//! Every subcommand accepts the global options. Its own copy of one takes precedence, so a hidden
//! copy hides the option there.

use clap::{Arg, Command, Subcommand};

use super::Maintenance;

/// Headings, each with the subcommands below it.
type Groups = &'static [(&'static str, &'static [&'static str])];

const MASTERS: Groups = &[
    (
        "Throwaway servers on this machine",
        &["start", "status", "stop"],
    ),
    (
        "Maintenance of your own masters, which can be irreversible",
        &["admit", "repair", "set-max-ttl", "bound-fences"],
    ),
];

const STUDY: Groups = &[
    ("Start here", &["serve", "run", "client"]),
    ("Explore", &["list", "export", "search", "sweep", "real"]),
    (
        "Check the protocol and its rules",
        &["all", "kinds", "ablate", "exhaust", "soak"],
    ),
];

/// Arranges the help of every subcommand.
pub(super) fn arrange(command: Command) -> Command {
    let globals = command.get_arguments().filter(|arg| arg.is_global_set());
    let globals: Vec<Arg> = globals.cloned().collect();
    command.mut_subcommands(|command| match command.get_name() {
        "completions" => hide_connection_options(command, &globals),
        "study" => group(hide_connection_options(command, &globals), STUDY),
        "masters" => {
            group(hide_connection_options(command, &globals), MASTERS).mut_subcommands(|action| {
                match Maintenance::has_subcommand(action.get_name()) {
                    true => list_by_name(action, &globals),
                    false => action,
                }
            })
        }
        _ => list_by_name(command, &globals),
    })
}

/// For a subcommand that does not connect to the configured masters.
fn hide_connection_options(command: Command, globals: &[Arg]) -> Command {
    let options = globals.iter().filter(|option| option.get_id() != "json");
    command.args(options.map(|option| option.clone().hide(true)))
}

/// Replaces the descriptions of the global options with a list of their names.
fn list_by_name(command: Command, globals: &[Arg]) -> Command {
    let names: Vec<&str> = globals.iter().filter_map(Arg::get_long).collect();
    let list = format!(
        "Masters and output (see `quorumlock --help`):\n  --{}\n\n",
        names.join(" --")
    );
    let short = command.get_after_help().cloned().unwrap_or_default();
    let long = command.get_after_long_help().unwrap_or(&short).clone();
    // Unlike `hide`, this keeps them in the shell completions.
    let unlisted = |option: &Arg| option.clone().hide_short_help(true).hide_long_help(true);
    command
        .args(globals.iter().map(unlisted))
        .after_help(format!("{list}{short}"))
        .after_long_help(format!("{list}{long}"))
}

/// Lists the subcommands under headings, which clap has only for options.
fn group(command: Command, groups: Groups) -> Command {
    let lengths = command.get_subcommands().map(|sub| sub.get_name().len());
    let width = lengths.max().unwrap_or_default();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in groups {
        template += &format!("\n{heading}:\n");
        for sub in names
            .iter()
            .filter_map(|name| command.find_subcommand(name))
        {
            let about = sub.get_about().cloned().unwrap_or_default();
            template += &format!("  {:width$}  {about}\n", sub.get_name());
        }
    }
    command.help_template(template + "\nOptions:\n{options}{after-help}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(feature = "study")]
    #[test]
    fn every_subcommand_has_a_heading() {
        let command = crate::args::definition();
        for (parent, groups) in [("masters", MASTERS), ("study", STUDY)] {
            let defined = command.find_subcommand(parent).unwrap().get_subcommands();
            let mut defined: Vec<&str> = defined.map(Command::get_name).collect();
            let mut listed: Vec<&str> = groups.iter().flat_map(|group| group.1).copied().collect();
            defined.sort_unstable();
            listed.sort_unstable();
            assert_eq!(listed, defined);
        }
    }
}
