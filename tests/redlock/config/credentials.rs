//! Credentials from a provider: rotation, and providers that are slow or fail.

use crate::support::{between_polls, completes, eventually, ms, secs};
use quorumlock::config::Credentials;
use quorumlock::{Guard, Redlock, Released};
use quorumlock_masters::{Fault, FaultRule, ScriptedMaster, Server};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// A server that only the user `app` can lock on, with the password `first`.
fn server() -> (Server, String) {
    let server = Server::builder().password("admin").start().unwrap();
    set_password(&server, "first");
    let address = server.address().to_string();
    (server, address)
}

/// Also closes the user's connections.
fn set_password(server: &Server, password: &str) {
    let command = format!("ACL SETUSER app on resetpass >{password} ~* &* +@all");
    server
        .command(&command.split(' ').collect::<Vec<_>>())
        .unwrap();
    server.command(&["CLIENT", "KILL", "USER", "app"]).unwrap();
}

async fn hold(redlock: &Redlock) -> Guard {
    redlock
        .lock("a")
        .ttl(secs(4))
        .wait(secs(30))
        .acquire()
        .await
        .unwrap()
}

async fn assert_outlives_its_ttl(guard: &Guard) {
    let lost = tokio::time::timeout(secs(4), guard.lost()).await;
    assert!(lost.is_err(), "{lost:?}");
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

async fn survives_rotation(provider_delay: std::time::Duration) {
    let (server, address) = server();
    let vault = Arc::new(Mutex::new("first"));
    let current = Arc::clone(&vault);
    let builder = Redlock::builder()
        .master(&address)
        .credentials(move |master| {
            assert_eq!((master.index(), master.address()), (0, &*address));
            let password = *current.lock().unwrap();
            async move {
                tokio::time::sleep(provider_delay).await;
                Ok(Credentials::new("app", password))
            }
        });
    let guard = hold(&builder.connect().await.unwrap()).await;
    *vault.lock().unwrap() = "second";
    set_password(&server, "second");
    assert_outlives_its_ttl(&guard).await;
}

#[tokio::test]
async fn a_holder_survives_a_password_change_and_a_reconnect() {
    tokio::join!(survives_rotation(ms(0)), survives_rotation(ms(200)));
}

#[tokio::test]
async fn a_blocked_provider_delays_no_extension() {
    let (server, address) = server();
    let gate = Arc::new(tokio::sync::Mutex::new(()));
    let inside = Arc::clone(&gate);
    let builder = Redlock::builder().master(address).credentials(move |_| {
        // Blocks its thread, as a synchronous SDK would.
        std::thread::scope(|scope| scope.spawn(|| drop(inside.blocking_lock())).join().unwrap());
        async { Ok(Credentials::new("app", "first")) }
    });
    let guard = hold(&builder.connect().await.unwrap()).await;
    let _closed = gate.lock().await;
    set_password(&server, "first");
    assert_outlives_its_ttl(&guard).await;
}

#[tokio::test]
async fn a_wait_outlasts_a_provider_that_panics_fails_and_is_slow() {
    let (_server, address) = server();
    let calls = AtomicUsize::new(0);
    let builder = Redlock::builder().master(address).credentials(move |_| {
        let call = calls.fetch_add(1, Ordering::Relaxed);
        async move {
            match call {
                0 => panic!("a bug in the provider"),
                1 => return Err("the vault is sealed".into()),
                _ => tokio::time::sleep(ms(1_500)).await,
            }
            Ok(Credentials::new("app", "first"))
        }
    });
    assert!(hold(&builder.build().unwrap()).await.is_held());
}

#[tokio::test]
async fn the_error_of_a_provider_is_reported() {
    let (_server, address) = server();
    let builder = Redlock::builder().master(address).connect_timeout(secs(30));
    let builder = builder.credentials(|_| async { Err("the vault is sealed".into()) });
    let redlock = builder.connect().await.unwrap();
    let error = redlock.lock("a").try_acquire().await.unwrap_err();
    assert!(error.to_string().contains("the vault is sealed"), "{error}");
}

#[tokio::test]
async fn a_standby_outlives_three_late_rotations_but_not_a_revocation() {
    let (server, address) = server();
    let vault = Arc::new(Mutex::new("first"));
    let current = Arc::clone(&vault);
    let builder = Redlock::builder().master(address).credentials(move |_| {
        std::future::ready(Ok(Credentials::new("app", *current.lock().unwrap())))
    });
    let redlock = builder.connect().await.unwrap();
    hold(&redlock).await.release().await.unwrap();

    server
        .command(&["SET", "job", "leader", "EX", "600"])
        .unwrap();
    let standby = tokio::spawn(redlock.lock("job").acquire());
    for next in ["second", "third", "fourth"] {
        set_password(&server, next);
        let is_refused = |error: quorumlock::Error| error.to_string().contains("WRONGPASS");
        let attempt = || redlock.lock("a").wait(ms(200)).acquire();
        completes(async {
            while !attempt().await.is_err_and(is_refused) {
                between_polls().await;
            }
        })
        .await;

        *vault.lock().unwrap() = next;
        hold(&redlock).await.release().await.unwrap();
    }
    server.command(&["DEL", "job"]).unwrap();
    drop(completes(standby).await.unwrap().unwrap());

    set_password(&server, "revoked");
    let wait = tokio::spawn(redlock.lock("other").acquire());
    assert!(eventually(secs(30), || wait.is_finished()).await);
    let error = wait.await.unwrap().unwrap_err();
    assert!(error.to_string().contains("WRONGPASS"), "{error}");
}

#[tokio::test]
async fn err_wrongpass_names_the_provider_and_ends_no_wait() {
    let master = ScriptedMaster::start();
    let refusal = Fault::error("ERR WRONGPASS invalid username-password pair");
    master.rule(FaultRule::any(refusal));
    let url = master.url().replace("//", "//app:fixed@");
    let builder = Redlock::builder().master(url).connect_timeout(secs(30));

    let fixed = builder.clone().connect().await.unwrap();
    let error = fixed.lock("a").try_acquire().await.unwrap_err();
    assert!(error.to_string().contains("server error"), "{error}");

    let builder = builder.credentials(|_| async { Ok(Credentials::new("app", "stale")) });
    let redlock = builder.connect().await.unwrap();
    let error = redlock.lock("a").try_acquire().await.unwrap_err();

    let wait = tokio::spawn(redlock.lock("a").acquire());
    assert!(!eventually(ms(500), || wait.is_finished()).await);
    master.lift_all();
    assert!(completes(wait).await.unwrap().unwrap().is_held());

    let cause = "authentication failed with the provider's latest answer";
    assert!(error.to_string().contains(cause), "{error}");
}

#[tokio::test]
async fn an_oversized_login_is_refused_and_not_shown() {
    let (_server, address) = server();
    let long = "x".repeat(64 * 1024 + 1);
    for login in [
        Credentials::new("app", &long),
        Credentials::new(&long, "first"),
    ] {
        let builder = Redlock::builder()
            .master(&address)
            .connect_timeout(secs(30));
        let builder = builder.credentials(move |_| std::future::ready(Ok(login.clone())));
        let redlock = builder.connect().await.unwrap();

        let error = redlock.lock("a").try_acquire().await.unwrap_err();
        let text = error.to_string();
        assert!(text.contains("64 KiB") && !text.contains("xxx"), "{text}");
    }
}
