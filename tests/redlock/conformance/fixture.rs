//! A fixture: masters of one kind, their addresses, and direct access for assertions.

use quorumlock::{MasterAddress, Membership, Redlock};
use quorumlock_masters::{
    Flavour, Fleet, MARKER, ScriptedMaster, Server, ServerBuilder, Stopwatch, Wire,
};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

/// The per-master timeout. The default for these short TTLs is too tight on a busy host.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// A generous bound on admitting the live masters; in some steps others are down.
const ADMISSION_LIMIT: Duration = Duration::from_millis(500);

/// The server version and features that a scripted master imitates.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Imitation {
    Redis7,
    Redis84,
    Valkey9,
}

#[expect(clippy::large_enum_variant, reason = "one value per test")]
enum Masters {
    Servers(Fleet),
    Scripted(#[expect(dead_code, reason = "they stop when dropped")] Vec<ScriptedMaster>),
    #[cfg(feature = "testing")]
    InMemory(quorumlock::InMemory),
}

/// Masters of one kind.
pub(crate) struct Fixture {
    pub(crate) name: String,
    masters: Masters,
    /// Where clients are sent.
    urls: Vec<String>,
    /// The key prefix.
    prefix: &'static str,
    /// One connection of the test's own to each master.
    wires: Vec<Mutex<Wire>>,
}

impl Fixture {
    /// Servers with their default settings.
    pub(crate) fn servers(flavour: &Flavour, size: usize) -> Self {
        Self::set_up(flavour, size, |builder| builder)
    }

    /// Servers with other settings.
    pub(crate) fn set_up(
        flavour: &Flavour,
        size: usize,
        settings: impl Fn(ServerBuilder) -> ServerBuilder,
    ) -> Self {
        let builder = |_| settings(Server::builder().flavour(flavour.clone()));
        let fleet = Fleet::with(size, builder).unwrap();
        let wires = fleet.iter().map(|server| wire(server.address())).collect();
        Self {
            name: format!("{size} × {flavour:?}"),
            urls: fleet.urls(),
            masters: Masters::Servers(fleet),
            prefix: "",
            wires,
        }
    }

    pub(crate) fn scripted(imitation: Imitation, size: usize) -> Self {
        let masters: Vec<_> = (0..size).map(|_| imitate(imitation)).collect();
        Self {
            name: format!("{size} × scripted {imitation:?}"),
            urls: masters.iter().map(ScriptedMaster::url).collect(),
            wires: masters
                .iter()
                .map(|master| wire(master.address()))
                .collect(),
            masters: Masters::Scripted(masters),
            prefix: "",
        }
    }

    /// Masters in this process; clients share their settings, the prefix among them.
    #[cfg(feature = "testing")]
    pub(crate) async fn in_memory(prefix: &'static str, size: usize) -> Self {
        // The steps expect the small tokens of servers that were declared new.
        let settings = Redlock::builder().prefix(prefix).fence_jump(false);
        Self {
            name: format!("{size} × in memory"),
            masters: Masters::InMemory(settings.in_memory(size).await.unwrap()),
            urls: vec![String::new(); size],
            prefix,
            wires: Vec::new(),
        }
    }

    /// The same masters, reached by other URLs.
    pub(crate) fn with_urls(mut self, what: &str, url: impl Fn(&Server) -> String) -> Self {
        self.urls = self.fleet().iter().map(url).collect();
        self.name = format!("{}, by {what}", self.name);
        self
    }

    pub(crate) fn prefixed(mut self, prefix: &'static str) -> Self {
        self.prefix = prefix;
        self
    }

    /// Sends a command, such as AUTH or SELECT, on the test's own connection to each master.
    pub(crate) fn with_command(self, words: &[&str]) -> Self {
        for master in 0..self.size() {
            self.call(master, words);
        }
        self
    }

    pub(crate) fn fleet(&self) -> &Fleet {
        match &self.masters {
            Masters::Servers(fleet) => fleet,
            Masters::Scripted(_) => panic!("{} has no servers", self.name),
            #[cfg(feature = "testing")]
            Masters::InMemory(_) => panic!("{} has no servers", self.name),
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.urls.len()
    }

    pub(crate) fn quorum(&self) -> usize {
        self.size() / 2 + 1
    }

    pub(crate) fn all(&self) -> std::ops::Range<usize> {
        0..self.size()
    }

    /// The largest minority that may fail: the last masters.
    pub(crate) fn minority(&self) -> std::ops::Range<usize> {
        self.quorum()..self.size()
    }

    /// The fewest masters without which there is no quorum: the first ones.
    pub(crate) fn blocking(&self) -> std::ops::Range<usize> {
        0..self.size() - self.quorum() + 1
    }

    /// A client with connections of its own.
    pub(crate) async fn client(&self) -> Redlock {
        #[cfg(feature = "testing")]
        if let Masters::InMemory(masters) = &self.masters {
            return masters.another().await.unwrap();
        }
        let masters = self
            .urls
            .iter()
            .map(|url| MasterAddress::from(url.as_str()));
        let builder = Redlock::builder().masters(masters).prefix(self.prefix);
        let client = builder
            .attempt_timeout(ATTEMPT_TIMEOUT)
            .connect()
            .await
            .unwrap();
        // `connect` waits only for a quorum, so wait for the other masters too.
        let open =
            |of: &Membership| matches!(of, Membership::Unknown | Membership::Undecided { .. });
        let watch = Stopwatch::start();
        while client.memberships().iter().any(open) && watch.elapsed() < ADMISSION_LIMIT {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        client
    }

    pub(crate) fn key(&self, resource: impl AsRef<[u8]>) -> Vec<u8> {
        [self.prefix.as_bytes(), resource.as_ref()].concat()
    }

    pub(crate) fn call<A: AsRef<[u8]>>(
        &self,
        master: usize,
        words: &[A],
    ) -> quorumlock_masters::Reply {
        #[cfg(feature = "testing")]
        if let Masters::InMemory(masters) = &self.masters {
            return super::memory::reply(masters.command(master, words));
        }
        let mut wire = self.wires[master].lock().unwrap();
        wire.call(words)
            .unwrap_or_else(|error| panic!("{}: {error}", self.name))
    }

    /// What a master has under a resource's key.
    pub(crate) fn value(&self, master: usize, resource: impl AsRef<[u8]>) -> Option<Vec<u8>> {
        let reply = self.call(master, &[b"GET".as_slice(), &self.key(resource)]);
        reply.as_bytes().map(<[u8]>::to_vec)
    }

    /// The number of masters that have this token under the resource's key.
    pub(crate) fn with_token(&self, resource: impl AsRef<[u8]>, token: &str) -> usize {
        let has =
            |master: &usize| self.value(*master, &resource).as_deref() == Some(token.as_bytes());
        self.all().filter(has).count()
    }

    /// What PTTL says: milliseconds, −1 for ever, −2 missing.
    pub(crate) fn pttl(&self, master: usize, resource: &str) -> i64 {
        self.call(master, &[b"PTTL".as_slice(), &self.key(resource)])
            .as_int()
            .unwrap()
    }

    /// Overwrites the key with a foreign token.
    pub(crate) fn steal(&self, masters: impl Iterator<Item = usize>, resource: &str, token: &str) {
        for master in masters {
            self.call(
                master,
                &[
                    b"SET".as_slice(),
                    &self.key(resource),
                    token.as_bytes(),
                    b"PX",
                    b"60000",
                ],
            );
        }
    }

    pub(crate) fn delete(&self, masters: impl Iterator<Item = usize>, resource: &str) {
        for master in masters {
            self.call(master, &[b"DEL".as_slice(), &self.key(resource)]);
        }
    }

    /// Deletes every key but the markers, whose loss would look like a restart.
    pub(crate) fn clear(&self) {
        for master in self.all() {
            let quorumlock_masters::Reply::Array(keys) = self.call(master, &["KEYS", "*"]) else {
                panic!("{} lists no keys", self.name);
            };
            let keys = keys.iter().filter_map(quorumlock_masters::Reply::as_bytes);
            for key in keys.filter(|key| *key != b"quorumlock:member") {
                self.call(master, &[b"DEL".as_slice(), key]);
            }
        }
    }

    /// Stores a list under the resource's key.
    pub(crate) fn set_other_type(&self, masters: impl Iterator<Item = usize>, resource: &str) {
        for master in masters {
            self.call(master, &[b"RPUSH".as_slice(), &self.key(resource), b"x"]);
        }
    }

    /// Every key of every master but its marker, as text.
    pub(crate) fn keys(&self) -> Vec<String> {
        let mut found = Vec::new();
        for master in self.all() {
            let quorumlock_masters::Reply::Array(keys) = self.call(master, &["KEYS", "*"]) else {
                panic!("KEYS is answered by a list");
            };
            found.extend(
                keys.iter()
                    .filter(|key| !key.as_bytes().is_some_and(is_about_the_master))
                    .map(|key| format!("master {master} has {}", key.text())),
            );
        }
        found
    }
}

impl fmt::Debug for Fixture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

fn wire(address: SocketAddr) -> Mutex<Wire> {
    Mutex::new(Wire::connect(address, Duration::from_secs(10)).unwrap())
}

fn imitate(imitation: Imitation) -> ScriptedMaster {
    let master = ScriptedMaster::start();
    match imitation {
        Imitation::Redis7 => {}
        Imitation::Redis84 => {
            master.set_info("redis_version", "8.4.0");
            master.offer_delex(true);
        }
        Imitation::Valkey9 => {
            // The scripted master puts unknown fields in another INFO section, so append this to a
            // known one.
            master.set_info("redis_version", "7.2.4\r\nvalkey_version:9.0.0");
            master.offer_delifeq(true);
        }
    }
    master
}

/// Whether `key` is a record of the master's admission, which outlasts all locks.
fn is_about_the_master(key: &[u8]) -> bool {
    [MARKER, b"quorumlock:repair", b"quorumlock:periods"].contains(&key)
}
