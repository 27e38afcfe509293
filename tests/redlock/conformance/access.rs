//! The same steps through every way of reaching a server: passwords, users, databases, sockets,
//! without `INFO` and `HELLO`.

use super::fixture::Fixture;
use super::steps;
use crate::support::flavours;
use quorumlock_masters::Flavour;

/// Runs the test on every installed kind of server.
async fn on_all<F: Future<Output = ()>>(run: impl Fn(Flavour) -> F) {
    for flavour in flavours() {
        run(flavour).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn conformance_with_a_password() {
    on_all(|flavour| async move {
        // Characters that a URL has to escape.
        let fixture = Fixture::set_up(&flavour, 3, |builder| builder.password("p:@/ ?#%&"))
            .with_urls("password", |server| {
                format!("redis://:p%3A%40%2F%20%3F%23%25%26@{}", server.address())
            })
            .with_command(&["AUTH", "p:@/ ?#%&"]);
        steps::run(&fixture).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn conformance_in_another_database() {
    on_all(|flavour| async move {
        let fixture = Fixture::servers(&flavour, 3)
            .with_urls("database 3", |server| format!("{}/3", server.url()))
            .with_command(&["MOVE", "quorumlock:member", "3"])
            .with_command(&["SELECT", "3"]);
        steps::run(&fixture).await;
        for server in fixture.fleet().iter() {
            assert!(server.keys().is_empty(), "something is in database 0");
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn conformance_by_unix_sockets() {
    on_all(|flavour| async move {
        let fixture = Fixture::set_up(&flavour, 3, |builder| {
            builder.unix_socket().args(["--unixsocketperm", "700"])
        })
        .with_urls("unix socket", |server| {
            format!("unix://{}", server.socket().unwrap().display())
        });
        steps::run(&fixture).await;
    })
    .await;
}

/// A server or proxy that knows no `HELLO` speaks the older protocol.
#[tokio::test]
#[ignore = "slow"]
async fn conformance_without_hello() {
    on_all(|flavour| async move {
        let fixture = Fixture::set_up(&flavour, 3, |builder| {
            builder
                .password("secret")
                .args(["--rename-command", "HELLO", ""])
        })
        .with_command(&["AUTH", "secret"]);
        steps::run(&fixture).await;
    })
    .await;
}
