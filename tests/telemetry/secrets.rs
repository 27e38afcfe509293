//! Passwords appear in no span, event or metric (case 35).

use crate::{flush_events, ms, secs, watch};
use quorumlock::Redlock;
use quorumlock_masters::{Fleet, ScriptedMaster, Server};

const SECRET: &str = "s3cret";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn case_35_no_password_in_spans_events_and_figures() {
    let watch = watch().await;
    let fleet = Fleet::start(3);
    for server in fleet.iter() {
        let user = ["ACL", "SETUSER", "u", "on", ">s3cret", "~*", "&*", "+@all"];
        server.command(&user).unwrap();
    }
    let url = |address: std::net::SocketAddr| format!("redis://u:{SECRET}@{address}");
    let urls = fleet.iter().map(|server| url(server.address()));
    let redlock = Redlock::connect(urls).await.unwrap();
    let lock = redlock.lock("secret").ttl(secs(1));
    let guard = lock.clone().acquire().await.unwrap();
    lock.clone().wait(ms(30)).acquire().await.unwrap_err();
    fleet[0].kill();
    fleet[1].kill();
    lock.try_acquire().await.unwrap_err();
    guard.lost().await;
    guard.release().await.unwrap_err();
    let token = guard.token().to_owned();
    drop(guard);
    // Its deletes cannot be answered any more.
    let left = redlock.close(ms(300)).await;
    assert!(!left.is_empty());

    let wrong = Server::builder().password("other").start().unwrap();
    let odd = ScriptedMaster::start();
    odd.on_connect(Some(quorumlock_masters::ConnectFault::Garbage(
        b"HTTP/1.1 400 s3cre\r\n\r\n".to_vec(),
    )));
    let urls = [
        url(wrong.address()),
        format!("redis://:{SECRET}@none.invalid:6379"),
        url(odd.address()),
    ];
    let unusable = Redlock::connect(urls).await.unwrap();
    unusable.lock("secret").try_acquire().await.unwrap_err();
    flush_events(&unusable).await;

    let text = watch.captured.text();
    assert!(
        text.contains("not acquired") && text.contains("master 3 ("),
        "{text}"
    );
    let metrics = format!(
        "{:?}{:?}",
        watch.metrics.series(),
        watch.metrics.descriptions()
    );
    assert!(metrics.contains("fault="), "{metrics}");
    for secret in [SECRET, token.as_str()] {
        assert!(!text.contains(secret), "{text}");
        assert!(!metrics.contains(secret), "{metrics}");
    }
}
