//! A replicated group that three Sentinels monitor.

use std::ops::Deref;

use super::{Group, PEER, base_url, follows, replication, run, started, wait_until};
use crate::fail;
use crate::fleet::start_all;
use crate::resp::Reply;
use crate::sentinel_config::{NAME, configuration};
use crate::server::Server;
use crate::start::ServerBuilder;

/// The usual `down-after-milliseconds`.
///
/// It is longer than any test, so that only [`SentinelGroup::await_failover`] starts a failover.
const NEVER_DOWN_MS: u32 = 600_000;
/// `down-after-milliseconds` during a failover. It also applies to the replicas, which must not
/// seem down on a busy host.
const DOWN_AFTER_MS: u32 = 1000;

/// Sentinel 6 lacks this command, and takes seconds longer for each step.
fn set_periods(sentinel: &Server, periods: &str) {
    let command = ["SENTINEL", "DEBUG"].into_iter().chain(periods.split(' '));
    drop(sentinel.command(&Vec::from_iter(command)));
}

/// A [`Group`], to which it dereferences, monitored under the name `locks`.
///
/// The last Sentinel leads every failover and must keep running. It promotes the first node that
/// is available. All methods panic if a server that they need does not answer, or if a wait takes
/// a minute.
#[derive(Debug)]
pub struct SentinelGroup {
    sentinels: Vec<Server>,
    group: Group,
}

impl SentinelGroup {
    /// Starts a primary, this many replicas and three Sentinels that know each other.
    #[must_use]
    #[track_caller]
    pub fn start(replicas: usize) -> Self {
        Self::around(Group::start(replicas), &Server::builder())
    }

    /// Starts three Sentinels for a new group. They need TLS if, and only if, the group has it.
    #[must_use]
    #[track_caller]
    pub fn around(group: Group, settings: &ServerBuilder) -> Self {
        let ports: Vec<u16> = group.iter().map(Server::peer_port).collect();
        let mut settings = settings.clone();
        settings.sentinel = Some(format!(
            "{}sentinel auth-user {NAME} {PEER}\nsentinel auth-pass {NAME} {PEER}\n",
            configuration(ports[0], &ports[1..], NEVER_DOWN_MS)
        ));
        if settings.tls.is_some() {
            settings = settings.args(["--tls-replication", "yes"]);
        }
        let sentinels = started(start_all(vec![settings; 3]));
        for sentinel in &sentinels {
            set_periods(
                sentinel,
                "INFO-PERIOD 500 PUBLISH-PERIOD 300 ASK-PERIOD 100",
            );
        }
        wait_until("the Sentinels know each other", || {
            let knows_all = |one| run(one, "INFO sentinel").text().contains("sentinels=3");
            sentinels.iter().all(knows_all)
        });
        // A Sentinel demotes an unexpected primary after four publish periods. The others would do
        // that to a node that the leader has just promoted, before they hear of the failover.
        for follower in &sentinels[..2] {
            set_periods(follower, "PUBLISH-PERIOD 600000");
        }
        Self { sentinels, group }
    }

    /// The three Sentinels.
    #[must_use]
    pub fn sentinels(&self) -> &[Server] {
        &self.sentinels
    }

    /// `redis+sentinel://HOSTS/locks?replicas=R`, with the passwords if there are any.
    #[must_use]
    pub fn url(&self) -> String {
        let password = self.leader().password();
        let password = password.map(|password| format!("&sentinel_password={password}"));
        format!(
            "{}/{NAME}?replicas={}{}",
            base_url("+sentinel", &self[0], &self.sentinels),
            self.len() - 1,
            password.unwrap_or_default()
        )
    }

    /// The index of the node that the last Sentinel names as the primary.
    #[must_use]
    #[track_caller]
    pub fn primary(&self) -> usize {
        let command = format!("SENTINEL GET-MASTER-ADDR-BY-NAME {NAME}");
        let named = run(self.leader(), &command).text();
        self.iter()
            .position(|node| named == format!("127.0.0.1 {}", node.peer_port()))
            .unwrap_or_else(|| fail(&format!("Sentinel names an unknown primary: {named}")))
    }

    /// Lets Sentinel replace a killed, paused or isolated primary. Returns the new one's index.
    #[track_caller]
    pub fn await_failover(&self) -> usize {
        let old = self.primary();
        let set = |quorum: u8, millis: u32| {
            let settings = format!("quorum {quorum} down-after-milliseconds {millis}");
            run(self.leader(), &format!("SENTINEL SET {NAME} {settings}"));
        };
        // A single candidate cannot split the vote. It still needs a majority to be elected.
        set(1, DOWN_AFTER_MS);
        wait_until("Sentinel has promoted a replica", || self.primary() != old);
        set(2, NEVER_DOWN_MS);
        self.primary()
    }

    /// Replaces a healthy primary with `SENTINEL FAILOVER`. Returns the new one's index.
    ///
    /// The old one remains a primary until Sentinel notices, a second or more later.
    #[track_caller]
    pub fn force_failover(&self) -> usize {
        let old = self.primary();
        wait_until("Sentinel has promoted a replica", || {
            // A failover is refused or aborted while Sentinel's view of the replicas is out of date.
            let idle = !self.state().contains("failover_in_progress");
            let promoted = self.primary() != old;
            if idle && !promoted {
                drop(self.leader().command(&["SENTINEL", "FAILOVER", NAME]));
            }
            promoted
        });
        self.primary()
    }

    /// Waits until a failover has ended, and every running node follows the primary.
    #[track_caller]
    pub fn await_replicas(&self) {
        wait_until("every node follows the primary", || {
            let primary = &self[self.primary()];
            let mut others = self.iter().filter(|node| node.port() != primary.port());
            !self.state().contains("failover_in_progress")
                && replication(primary).contains("role:master")
                && others.all(|node| {
                    !node.is_running() || (follows(node, primary) && self.is_promotable(node))
                })
        });
    }

    fn state(&self) -> String {
        run(self.leader(), &format!("SENTINEL MASTER {NAME}")).text()
    }

    fn is_promotable(&self, node: &Server) -> bool {
        let Reply::Array(replicas) = run(self.leader(), &format!("SENTINEL REPLICAS {NAME}"))
        else {
            return false;
        };
        let name = format!("name 127.0.0.1:{} ", node.peer_port());
        let mut replicas = replicas.iter().map(Reply::text);
        replicas.any(|seen| seen.contains(&name) && seen.contains("master-link-status ok"))
    }

    fn leader(&self) -> &Server {
        &self.sentinels[2]
    }
}

impl Deref for SentinelGroup {
    type Target = Group;

    fn deref(&self) -> &Group {
        &self.group
    }
}
