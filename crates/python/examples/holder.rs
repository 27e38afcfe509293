//! `holder MASTERS NAME` prints `busy`, or prints `held` and waits until the lock is lost.
//!
//! `tests/platforms` runs this under Wine. It is not among the library's examples, because those are
//! built with the test servers, which need Unix.

#![expect(clippy::print_stdout, reason = "the test reads it")]

use quorumlock::blocking::Redlock;
use std::time::Duration;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, masters, name] = &arguments[..] else {
        return Err("usage: holder MASTERS NAME".into());
    };
    let redlock = Redlock::connect(masters.split(','))?;
    let span = Duration::from_secs(5);
    match redlock.lock(name).ttl(span).wait(span).acquire() {
        Err(error) if error.is_held() => println!("busy"),
        acquired => {
            let guard = acquired?;
            println!("held");
            guard.held().lost().ok_or("released")?;
            println!("lost");
        }
    }
    Ok(())
}
