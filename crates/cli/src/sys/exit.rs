//! All exit statuses of the command.
//!
//! They are a stable interface, following sysexits(3) where it applies and shell conventions (126,
//! 127, 128+n) for COMMAND.

use std::process::ExitCode;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Done,
    /// Any other error.
    Other,
    /// A usage error, or invalid input or configuration.
    BadInput,
    /// No quorum, or one too slow for this TTL (`EX_UNAVAILABLE`).
    Unavailable,
    /// Another client holds the lock, or the vote is split (`EX_TEMPFAIL`).
    NotAcquired,
    /// The lock was lost while COMMAND ran, or before it was extended or released (`EX_PROTOCOL`).
    Lost,
    /// COMMAND was found and cannot be executed.
    NotExecutable,
    /// COMMAND was not found.
    NotFound,
    /// A signal ended the wait, or COMMAND.
    Signal(i32),
    /// COMMAND's status, or the value of `--conflict-exit`.
    Status(u8),
}

impl Exit {
    pub(crate) fn code(self) -> u8 {
        match self {
            Exit::Done => 0,
            Exit::Other => 1,
            Exit::BadInput => 2,
            Exit::Unavailable => 69,
            Exit::NotAcquired => 75,
            Exit::Lost => 76,
            Exit::NotExecutable => 126,
            Exit::NotFound => 127,
            Exit::Signal(number) => u8::try_from(number.saturating_add(128)).unwrap_or(u8::MAX),
            Exit::Status(status) => status,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(exit.code())
    }
}

/// The table as `--help` shows it, as a literal; a test compares it with [`Exit::code`].
macro_rules! table {
    () => {
        "\
Exit status:
  0      success; for `run`, COMMAND returned 0; for `status`, the verdict is known,
         or the masters may be new
  1      any other error; for `doctor`, a finding of level danger
  2      usage error or bad input
  69     no quorum (masters down, failing or quarantined), or too slow for this TTL
  75     not acquired: held by another client (`run --conflict-exit N` replaces it),
         or a single try ended in a split vote (never replaced)
  76     the lock was lost while COMMAND ran, or before extend or release
  126    COMMAND cannot be executed
  127    COMMAND was not found
  128+n  signal n interrupted the wait or killed COMMAND
For `run`, any other status is COMMAND's own."
    };
}
pub(crate) use table;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_table_names_every_fixed_status() {
        let fixed = [
            Exit::Done,
            Exit::Other,
            Exit::BadInput,
            Exit::Unavailable,
            Exit::NotAcquired,
            Exit::Lost,
            Exit::NotExecutable,
            Exit::NotFound,
        ];
        let first_words: Vec<String> = table!()
            .lines()
            .filter_map(|line| line.split_whitespace().next())
            .map(str::to_owned)
            .collect();
        for exit in fixed {
            assert!(
                first_words.contains(&exit.code().to_string()),
                "{exit:?} is missing in the table"
            );
        }
    }

    #[test]
    fn signals_are_offset_by_128_and_never_wrap() {
        assert_eq!(Exit::Signal(15).code(), 143);
        assert_eq!(Exit::Signal(64).code(), 192);
        assert_eq!(Exit::Signal(i32::MAX).code(), 255);
    }
}
