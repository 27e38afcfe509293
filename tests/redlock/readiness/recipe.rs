pub(crate) async fn is_ready(redlock: &quorumlock::Redlock, host: &str) -> bool {
    let name = format!("ready:{host}:{}", std::process::id());
    redlock.lock(name).try_acquire().await.is_ok()
}
