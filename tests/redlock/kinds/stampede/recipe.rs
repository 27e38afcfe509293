use anyhow::Result;
use quorumlock::Redlock;
use std::time::Duration;

pub(crate) trait Cache {
    async fn get(&self, key: &str) -> Option<String>;
    async fn compute_and_set(&self, key: &str) -> Result<String>;
}

pub(crate) async fn cached(redlock: &Redlock, cache: &impl Cache, key: &str) -> Result<String> {
    let lock = |wait| redlock.lock(format!("fill:{key}")).wait(wait);
    let fill = async |_held| match cache.get(key).await {
        Some(value) => Ok(value), // it was filled meanwhile
        None => cache.compute_and_set(key).await,
    };

    if let Some(value) = cache.get(key).await {
        return Ok(value);
    }
    match lock(Duration::ZERO).while_held(fill).await {
        Err(error) if error.is_held() => {}
        filled => return filled?,
    }

    let wait = Duration::from_secs(30);
    let reading = lock(wait).shared().while_held(|_held| cache.get(key));
    match reading.await? {
        Some(value) => Ok(value),
        None => lock(wait).while_held(fill).await?,
    }
}
