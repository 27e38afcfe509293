//! Gives the library's advice in terms of Python's arguments.

use quorumlock::quorum::MAX_TTL;
use std::time::Duration;

const ARGUMENTS: [(&str, &str); 3] = [
    ("`Restarts::Off`", r#"restarts="off""#),
    ("`Tls::authorities`", "tls_ca"),
    ("`Tls::identity`", "tls_cert and tls_key"),
];

pub(crate) fn with_arguments(message: &impl ToString) -> String {
    ARGUMENTS
        .iter()
        .fold(message.to_string(), |text, (rust, python)| {
            text.replace(rust, python)
        })
}

/// The remedies for a TTL above the maximum, best first.
pub(crate) fn for_long_ttl(ttl: Duration, longest: Duration) -> Vec<String> {
    let seconds = ttl.as_nanos().div_ceil(1_000_000_000);
    let mut hints = vec![
        "omit ttl (in compat, timeout), since the watchdog extends the lock; to bound the work, \
         pass max_hold, and for a long cooldown, once_per"
            .to_owned(),
    ];

    // Round numbers of milliseconds look like 1500 or 30000, and those of seconds like 3600.
    if seconds.is_multiple_of(500) {
        let meant = (ttl / 1_000).as_secs_f64();
        hints.push(format!(
            "durations are in seconds; if you meant {seconds} milliseconds, write {meant}"
        ));
    }

    if ttl <= MAX_TTL {
        let pause = match seconds {
            0..7_200 => format!("{seconds} seconds"),
            _ => format!("{} hours", seconds / 3_600),
        };
        hints.push(format!(
            "with a higher maximum, a master grants no lock for {pause} after each restart. If you \
             accept that, pass max_ttl={seconds} to every client's Redlock. If the masters have been \
             used, first stop their clients, wait {longest:?}, and run `quorumlock masters \
             set-max-ttl {seconds}s --max-ttl {longest:?} --next-max-ttl {seconds}s`"
        ));
    }
    hints
}
