//! Conformance of merged scripts: each kind of lock, with good and bad keys in one batch.

use super::{secs, together};
use crate::quorum::MAX_READERS;
use crate::{ErrorKind, FaultKind, Guard, Lock, Redlock, Released};
use quorumlock_masters::{Flavour, Relay, Request, Server, eventually};
use std::net::SocketAddr;
use std::ops::Range;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const EACH: usize = 8;

struct Fixture {
    server: Server,
    redlock: Redlock,
}

impl Fixture {
    /// The client may use `keys`.
    async fn start(flavour: &Flavour, keys: &[&str]) -> Self {
        let server = Server::builder().flavour(flavour.clone()).start().unwrap();
        Self::on(server, keys).await
    }

    /// The client may use every command, and then gets these further ACL `rules`.
    async fn on(server: Server, rules: &[&str]) -> Self {
        Self::at(server.address(), server, rules).await
    }

    /// As [`on`](Self::on), for a server that the client reaches at `address`.
    async fn at(address: SocketAddr, server: Server, rules: &[&str]) -> Self {
        let user = ["ACL", "SETUSER", "worker", "on", ">secret", "+@all"];
        server.command(&[&user, rules].concat()).unwrap();
        let url = format!("redis://worker:secret@{address}");
        let builder = Redlock::builder().master(url).attempt_timeout(secs(20));
        let redlock = builder.connect().await.unwrap();
        Self { server, redlock }
    }

    fn command(&self, words: &[&str]) -> String {
        self.server.command(words).unwrap().text()
    }

    /// The number of EVAL commands since the previous call, which also flushes the script cache.
    fn take_evals(&self) -> usize {
        let stats = self.command(&["INFO", "commandstats"]);
        self.command(&["CONFIG", "RESETSTAT"]);
        self.command(&["SCRIPT", "FLUSH"]);
        let calls = stats.split_once("cmdstat_eval:calls=");
        calls.map_or(0, |(_, rest)| {
            rest.split(',').next().unwrap().parse().unwrap()
        })
    }

    /// Acquires, extends and releases a batch of locks, in which every third key is taken and every
    /// third is a list. Returns the fencing tokens.
    async fn cycle(&self, select: fn(Lock) -> Lock) -> Vec<u64> {
        let names = Vec::from_iter((0..3 * EACH).map(|index| format!("locks:{index}")));
        for names in names.chunks(3) {
            self.command(&["SET", &names[1], "foreign", "EX", "60"]);
            self.command(&["RPUSH", &names[2], "item"]);
        }
        self.take_evals();
        let acquire = |name| select(self.redlock.lock(name)).try_acquire();
        let mut results = together(&self.redlock, names.iter().map(acquire))
            .await
            .into_iter();
        let mut guards = Vec::new();
        while let (Some(free), Some(taken), Some(list)) =
            (results.next(), results.next(), results.next())
        {
            guards.push(free.unwrap());
            assert_eq!(taken.unwrap_err().kind(), ErrorKind::Held);
            assert_eq!(list.unwrap_err().kind(), ErrorKind::NotALock);
        }
        assert!(self.take_evals() < EACH);

        self.command(&["SET", &names[0], "thief"]);
        let extended = together(
            &self.redlock,
            guards.iter().map(|guard| guard.extend(secs(50))),
        )
        .await;
        assert!(extended[0].is_err() && extended[1..].iter().all(Result::is_ok));
        assert!(self.server.pttl(&names[3]).unwrap() > secs(30));
        let released = together(
            &self.redlock,
            guards[1..].iter().map(|guard| guard.release()),
        )
        .await;
        assert!(
            released
                .iter()
                .all(|result| matches!(result, Ok(Released::WasOurs)))
        );
        assert!(self.take_evals() < EACH);
        assert!(
            names[3..]
                .chunks(3)
                .all(|names| !self.server.exists(&names[0]))
        );
        self.command(&["DEL", &names[0]]);
        Vec::from_iter(
            guards
                .iter()
                .filter_map(|guard| Some(guard.fence()?.number())),
        )
    }

    /// Fills one list of readers that has an expired entry, and empties it on a server without memory.
    async fn crowd(&self) {
        let (redlock, name) = (&self.redlock, "locks:hot");
        self.command(&["SET", name, "quorumlock:shared expired:1", "EX", "60"]);
        let join = |_| redlock.lock(name).shared().try_acquire();
        self.take_evals();
        let joined = together(redlock, (0..MAX_READERS + EACH).map(join)).await;
        let guards = Vec::from_iter(joined.into_iter().flatten());
        assert_eq!(guards.len(), MAX_READERS);
        let (early, late) = guards.split_at(100);
        let release = async |guards: &[Guard]| {
            let released = together(redlock, guards.iter().rev().map(Guard::release)).await;
            assert!(
                released
                    .iter()
                    .all(|it| matches!(it, Ok(Released::WasOurs)))
            );
        };
        self.command(&["CONFIG", "SET", "maxmemory", "1"]);
        let extended = together(redlock, early.iter().map(|guard| guard.extend(secs(50)))).await;
        assert!(extended.iter().all(Result::is_ok) && self.server.pttl(name) > Some(secs(31)));
        release(early).await;
        assert!(self.server.pttl(name) < Some(secs(31)));
        assert!(self.take_evals() < 2 * EACH);
        let refused = together(redlock, (0..EACH).map(join)).await;
        assert!(
            refused
                .into_iter()
                .all(|it| it.unwrap_err().is_unreachable())
        );
        release(late).await;
        assert!(!self.server.exists(name));
        self.command(&["CONFIG", "SET", "maxmemory", "0"]);
    }

    /// Whether each of a batch of fenced attempts is granted, or else the master's fault.
    async fn fenced(&self, names: &[&str]) -> Vec<Result<(), FaultKind>> {
        let acquire = |name| self.redlock.lock(name).fenced().try_acquire();
        let results = together(&self.redlock, names.iter().map(acquire)).await;
        let fault = |error: crate::Error| error.masters()[0].answer().fault_kind().unwrap();
        Vec::from_iter(
            results
                .into_iter()
                .map(|result| result.map(drop).map_err(fault)),
        )
    }
}

async fn conforms(flavour: Flavour) {
    let fixture = Fixture::start(&flavour, &["allkeys"]).await;
    fixture.crowd().await;
    assert_eq!(fixture.cycle(Lock::shared).await, [0; 0]);
    assert_eq!(fixture.cycle(Lock::fenced).await, [1; EACH]);
    fixture.redlock.bound_fence_storage().await.unwrap();
    assert!(
        fixture
            .cycle(Lock::fenced)
            .await
            .iter()
            .all(|token| *token > 1)
    );

    let names = ["locks:a", "locks:b", "locks:c", "locks:d", "locks:e"];
    let label = |name| fixture.redlock.lock(name).label(name).try_acquire();
    let guards = together(&fixture.redlock, names.into_iter().map(label)).await;
    let record = |name| format!("quorumlock:holder:{name}");
    let is_recorded = |name| fixture.command(&["GET", &record(name)]).ends_with(name);
    assert!(eventually(secs(10), || names.into_iter().all(is_recorded)));
    together(
        &fixture.redlock,
        guards.iter().flatten().map(|guard| guard.release()),
    )
    .await;
    assert!(eventually(secs(10), || !names.into_iter().any(is_recorded)));

    // Without floors, as under an ACL that forbids them. A forbidden key fails the whole batch.
    let fixture = Fixture::start(
        &flavour,
        &["~locks:*", "~quorumlock:member", "~quorumlock:fence:*"],
    )
    .await;
    assert_eq!(fixture.cycle(Lock::fenced).await, [1; EACH]);
    fixture.command(&["SET", "quorumlock:fence:locks:b", "text"]);
    let (bad, forbidden) = (Err(FaultKind::BadCounter), Err(FaultKind::NoPermission));
    assert_eq!(
        fixture.fenced(&names).await,
        [Ok(()), bad, Ok(()), Ok(()), Ok(())]
    );
    let names = ["locks:f", "other", "locks:g", "locks:h"];
    assert_eq!(
        fixture.fenced(&names).await,
        [Ok(()), forbidden, Ok(()), Ok(())]
    );

    let fixture = Fixture::start(&flavour, &["allkeys"]).await;
    fixture.command(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_eq!(
        fixture.fenced(&names).await,
        [Err(FaultKind::OutOfMemory); 4]
    );
}

/// Each call may rewrite a long list, and the server serves nobody else during a script.
#[tokio::test]
async fn a_script_serves_few_readers() {
    let fixture = Fixture::start(&Flavour::Redis, &["allkeys"]).await;
    let join = |name| fixture.redlock.lock(name).shared().try_acquire();
    fixture.take_evals();
    let names = ["locks:a", "locks:b"].repeat(64);
    let guards = together(&fixture.redlock, names.into_iter().map(join)).await;
    assert!(guards.iter().all(Result::is_ok));
    let evals = fixture.take_evals();
    assert!((2..EACH).contains(&evals), "{evals}");
}

/// An address of `server` at which a client must fall back to RESP2.
async fn without_resp3(server: SocketAddr) -> SocketAddr {
    let serve = move |mut client: TcpStream| async move {
        let mut first = [0; 1_024];
        let length = client.read(&mut first).await?;
        if String::from_utf8_lossy(&first[..length]).contains("HELLO") {
            let refusal = b"-NOPROTO unsupported protocol version\r\n";
            return client.write_all(refusal).await;
        }

        let mut server = TcpStream::connect(server).await?;
        server.write_all(&first[..length]).await?;
        let copying = tokio::io::copy_bidirectional(&mut client, &mut server);
        copying.await.map(drop)
    };

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(serve(client));
        }
    });
    address
}

/// Servers that answer `INFO`, forbid it and do not know it, each with the ACL rules for its client.
fn servers_with_and_without_info() -> [(Server, &'static [&'static str]); 3] {
    let renamed = Server::builder().args(["--rename-command", "INFO", ""]);
    [
        (Server::start(), &["allkeys"]),
        (Server::start(), &["allkeys", "-@dangerous"]),
        (renamed.start().unwrap(), &["allkeys"]),
    ]
}

#[tokio::test]
async fn a_server_gets_merged_scripts_even_without_info() {
    for protocol in [2, 3] {
        for (case, (server, rules)) in servers_with_and_without_info().into_iter().enumerate() {
            let relay = Relay::to(server.address());
            let address = match protocol {
                2 => without_resp3(relay.address()).await,
                _ => relay.address(),
            };
            let fixture = Fixture::at(address, server, rules).await;
            let acquire = |name: usize| fixture.redlock.lock(name.to_string()).fenced();
            let lock_each = async |names: Range<usize>| {
                let attempts = names.map(|name| acquire(name).try_acquire());
                let guards = together(&fixture.redlock, attempts).await;
                Vec::from_iter(guards.into_iter().map(Result::unwrap))
            };

            // The first lock also waits for the server's admission, which takes scripts of its own.
            let _first = lock_each(0..1).await;
            let before = relay.log_of("EVAL").len();
            let _others = lock_each(1..41).await;
            let evals = relay.log_of("EVAL").len() - before;
            assert!((1..EACH).contains(&evals), "RESP{protocol} {case}: {evals}");

            // Only a server without INFO is asked for its name, and no ACL denies that.
            let is_repeated = |hello: &&Request| {
                hello.args == [b"HELLO".into(), protocol.to_string().into_bytes()]
            };
            let greetings = relay.log_of("HELLO").iter().filter(is_repeated).count();
            assert_eq!(greetings > 0, case > 0, "RESP{protocol} {case}");
            assert!(!fixture.command(&["ACL", "LOG"]).contains("hello"));
        }
    }
}

#[tokio::test]
async fn sets_get_one_warning_only_where_the_peer_may_be_a_proxy() {
    let renamed = ["INFO", "HELLO"].map(|command| ["--rename-command", command, ""]);
    let anonymous = Server::builder().args(renamed.concat()).start().unwrap();
    let named = servers_with_and_without_info().map(|(server, rules)| (server, rules, 0));

    for (server, rules, expected) in named.into_iter().chain([(anonymous, &["allkeys"][..], 1)]) {
        let fixture = Fixture::on(server, rules).await;
        let warnings_for = async |names: [&str; 2]| {
            let _guard = fixture.redlock.lock_all(names).try_acquire().await.unwrap();
            let notices = fixture.redlock.take_notices();
            notices.iter().filter(|it| it.contains("proxy")).count()
        };

        assert_eq!(warnings_for(["{x}:a", "{x}:b"]).await, 0);
        assert_eq!(warnings_for(["a", "b"]).await, expected, "{rules:?}");
        assert_eq!(warnings_for(["c", "d"]).await, 0);
    }
}

#[tokio::test]
#[ignore = "needs redis-6"]
async fn conformance_of_redis_6() {
    conforms(Flavour::redis_6()).await;
}

#[tokio::test]
async fn conformance_of_redis_7() {
    conforms(Flavour::Redis).await;
}

#[tokio::test]
#[ignore = "needs redis-8"]
async fn conformance_of_redis_8() {
    conforms(Flavour::Redis8).await;
}

#[tokio::test]
#[ignore = "needs valkey-9"]
async fn conformance_of_valkey_9() {
    conforms(Flavour::Valkey9).await;
}
