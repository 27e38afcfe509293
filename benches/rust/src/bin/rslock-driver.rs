//! rslock's driver for `quorumlock study client`.

use rslock::LockManager;
use std::time::Duration;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let runtime = tokio::runtime::Runtime::new()?;
    let urls = std::env::args().nth(1).ok_or("no masters")?;
    let mut manager = LockManager::new(urls.split(',').collect());
    manager.set_retry(1, Duration::from_millis(10));
    let mut held = None;
    println!("ready");
    for line in std::io::stdin().lines() {
        let line = line?;
        let [verb, name, millis] = *line.split(' ').collect::<Vec<_>>() else {
            return Err("malformed command".into());
        };
        let ttl = Duration::from_millis(millis.parse()?);
        let result = match (verb, &held) {
            ("try", _) => runtime.block_on(manager.lock(name, ttl)).map(Some),
            ("extend", Some(lock)) => runtime.block_on(manager.extend(lock, ttl)).map(Some),
            ("release", Some(lock)) => {
                runtime.block_on(manager.unlock(lock));
                Ok(None)
            }
            ("validity", Some(lock)) => {
                println!("{}", lock.validity_time);
                continue;
            }
            _ => return Err("unexpected command".into()),
        };
        match result.map(|lock| held = lock) {
            Ok(()) => println!("yes"),
            Err(error) => println!("error {error}"),
        }
    }
    Ok(())
}
