//! Finds the primary of a Sentinel group or of a Cluster slot.
//!
//! All informants (the Sentinels, or the cluster's nodes) are asked at once, and the address that
//! most of them name wins. redis-rs takes the first answer, which one stale Sentinel can give.
//!
//! Addresses are reused, so one that led to our Cluster may later lead to another, where the same
//! lock is free. Node IDs are not reused. An answer that has none of the IDs seen before is
//! therefore ignored, unless most of the URL's own hosts give one: then the Cluster was rebuilt.
//! A connected client keeps those IDs current, since all nodes may be replaced in turn.

use super::Group;
use crate::config::Topology;
use crate::config::group::Node;
use crate::master::commands::parse;
use crate::master::net::connect::send;
use crate::master::net::endpoint::Announcer;
use crate::master::net::open::open;
use crate::master::net::transport::Connection;
use crate::master::{Endpoint, Fault, FaultKind};
use crate::quorum::ErrorClass;
use crate::sys::lock;
use futures_util::future::OptionFuture;
use futures_util::{Stream, StreamExt, stream};
use redis::Value;
use redis::aio::MultiplexedConnection;
use std::collections::BTreeSet;
use std::sync::MutexGuard;
use std::time::Duration;
use tokio::time::sleep;

/// How often the Sentinels are asked while connected. They tell each other every two seconds.
const WATCH_EVERY: Duration = Duration::from_millis(500);

/// How often a Cluster's primary is asked for the nodes while connected.
const REFRESH_EVERY: Duration = Duration::from_secs(1);

/// The result of the latest search.
#[derive(Default)]
pub(super) struct Found {
    named: Named,
    /// No majority named that primary, so the next search waits for every informant.
    lacked_majority: bool,
}

/// One informant's answer.
#[derive(Clone, Default)]
struct Named {
    /// The primary, then the replicas that a cluster node has named.
    nodes: Vec<Node>,
    /// The IDs of a Cluster's nodes, in all shards.
    ids: BTreeSet<String>,
    /// The ID of a Cluster's primary.
    primary_id: Option<String>,
}

struct Answers {
    /// The latest answer of each informant. The first `seeds` are the URL's hosts.
    latest: Vec<Option<Result<Named, Fault>>>,
    seeds: usize,
    /// The node IDs from the previous search.
    known: BTreeSet<String>,
}

impl Group {
    /// The endpoint of the present primary. `endpoint` is that of the URL's first host.
    ///
    /// # Cancel safety
    /// Dropping the future closes what was opened.
    pub(crate) async fn locate(
        &self,
        endpoint: &Endpoint,
        timeout: Duration,
    ) -> Result<Endpoint, Fault> {
        if self.config.topology == Topology::Single {
            return Ok(endpoint.clone());
        }

        let informants = self.informants();
        let wait_for_all = self.found().lacked_majority;
        let mut answers = self.no_answers(informants.len());
        let mut replies = self.ask_all(endpoint, &informants, timeout);
        let mut grace = None;

        while answers.majority().is_none() && answers.latest.iter().any(Option::is_none) {
            let (index, answer) = tokio::select! {
                biased;
                Some(reply) = replies.next() => reply,
                Some(()) = OptionFuture::from(grace.as_mut()) => break,
            };
            answers.latest[index] = Some(answer);

            // After the first answer, wait only half the timeout for a majority. The others may be
            // hung, and connecting to the primary needs the rest of the time.
            if answers.most_named().is_some() && !wait_for_all {
                grace.get_or_insert_with(|| Box::pin(sleep(timeout / 2)));
            }
        }

        let Some((_, informant, named)) = answers.most_named() else {
            return Err(answers.failure(&informants));
        };
        *self.found() = Found {
            named: named.clone(),
            lacked_majority: answers.majority().is_none(),
        };

        let announcer = match self.is_cluster() {
            true => Announcer::ClusterNode(informants[informant].clone()),
            false => Announcer::Sentinel(informants[informant].clone()),
        };
        Ok(endpoint.at(&named.nodes[0]).announced_by(announcer))
    }

    /// Refuses a primary of another Cluster. Our own nodes keep naming an address for a while after
    /// the primary has left it.
    pub(in crate::master) async fn check_cluster(
        &self,
        connection: &mut MultiplexedConnection,
    ) -> Result<(), Fault> {
        if !self.is_cluster() {
            return Ok(());
        }
        let ids = node_ids(&send(connection, &[b"CLUSTER", b"SLOTS"]).await?);
        match is_other_cluster(&ids, &self.found().named.ids) {
            true => Err(other_cluster()),
            false => Ok(()),
        }
    }

    /// As [`locate`](Self::locate), but reuses the result of the latest search if there is one.
    pub(crate) async fn recall(
        &self,
        endpoint: &Endpoint,
        timeout: Duration,
    ) -> Result<Endpoint, Fault> {
        match self.primary() {
            Some(node) => Ok(endpoint.at(&node)),
            None => self.locate(endpoint, timeout).await,
        }
    }

    /// The primary that the latest search found.
    pub(crate) fn primary(&self) -> Option<Node> {
        self.found().named.nodes.first().cloned()
    }

    /// Resolves when a majority of the Sentinels names another primary than `current`.
    ///
    /// A cluster node that has lost the slot says so itself. So a Cluster is watched only if no
    /// majority has named its primary, in case most of the URL's hosts turn out to be in another one.
    pub(crate) async fn failed_over(
        &self,
        endpoint: &Endpoint,
        current: Option<&Node>,
        timeout: Duration,
    ) -> Fault {
        let is_doubtful = self.is_cluster() && self.found().lacked_majority;

        if self.config.topology == Topology::Sentinel || is_doubtful {
            sleep(WATCH_EVERY).await;
            let mut answers = self.no_answers(self.config.seeds.len());
            let mut replies = self.ask_all(endpoint, &self.config.seeds, timeout);
            while let Some((index, answer)) = replies.next().await {
                answers.latest[index] = Some(answer);
                if answers.is_rebuilt() {
                    let detail = "most hosts of the URL are in another Cluster";
                    return Fault::with_detail(FaultKind::Redirected, detail);
                }

                // A Cluster is watched only for a rebuild; its own nodes report a new primary.
                let is_new = |primary: &&Node| !is_doubtful && Some(*primary) != current;
                if let Some(primary) = answers.majority().filter(is_new) {
                    let detail = format!("the Sentinels name {primary} as the primary");
                    return Fault::with_detail(FaultKind::Redirected, detail);
                }
            }
        }

        std::future::pending().await
    }

    /// Learns a Cluster's nodes from its primary, over `connection`. Resolves when that names
    /// another primary.
    pub(crate) async fn follow_cluster(&self, mut connection: Connection) -> Fault {
        let Some(current) = self.primary().filter(|_| self.is_cluster()) else {
            return std::future::pending().await;
        };
        let primary_id = self.found().named.primary_id.clone();

        loop {
            sleep(REFRESH_EVERY).await;
            let mut named = match self.ask_cluster(&mut connection, &current).await {
                Ok(named) if is_other_cluster(&named.ids, &self.found().named.ids) => {
                    return other_cluster();
                }
                Ok(named) => named,
                Err(fault) if fault.kind() == FaultKind::NoPrimary => return fault,
                Err(_) => continue,
            };

            // Compare IDs, since the same primary may be named by another address.
            if named.primary_id != primary_id {
                let detail = format!("it names {} as the primary", named.nodes[0]);
                self.found().named = named;
                return Fault::with_detail(FaultKind::Redirected, detail);
            }

            // A node may know itself by another address than the one that reached it.
            named.nodes[0] = current.clone();
            self.found().named = named;
        }
    }

    fn no_answers(&self, informants: usize) -> Answers {
        Answers {
            latest: vec![None; informants],
            seeds: self.config.seeds.len(),
            known: self.found().named.ids.clone(),
        }
    }

    fn found(&self) -> MutexGuard<'_, Found> {
        lock(&self.found)
    }

    /// The URL's hosts and, in a Cluster, the nodes last seen serving the slot, in case the former are gone.
    fn informants(&self) -> Vec<Node> {
        let seeds = &self.config.seeds;
        let found = self.found();
        let learned = found
            .named
            .nodes
            .iter()
            .filter(|node| !seeds.contains(node));
        let learned = learned.filter(|_| self.is_cluster());
        seeds.iter().chain(learned).cloned().collect()
    }

    /// Asks each informant again and again, and yields its index with each answer.
    fn ask_all<'a>(
        &'a self,
        endpoint: &'a Endpoint,
        informants: &'a [Node],
        timeout: Duration,
    ) -> impl Stream<Item = (usize, Result<Named, Fault>)> + Unpin + 'a {
        let ask = move |(index, node): (usize, &'a Node)| {
            let round = move |(reusable, pause): (Option<Connection>, Duration)| async move {
                sleep(pause).await;
                let (reusable, answer) = match self.ask(endpoint, node, reusable, timeout).await {
                    Ok((connection, named)) => (Some(connection), Ok(named)),
                    Err(fault) => (None, Err(fault)),
                };
                Some(((index, answer), (reusable, WATCH_EVERY)))
            };
            Box::pin(stream::unfold((None, Duration::ZERO), round))
        };
        stream::select_all(Vec::from_iter(informants.iter().enumerate().map(ask)))
    }

    async fn ask(
        &self,
        endpoint: &Endpoint,
        node: &Node,
        reusable: Option<Connection>,
        timeout: Duration,
    ) -> Result<(Connection, Named), Fault> {
        let exchange = |informant: Endpoint| {
            let reusable = reusable.clone();
            async move {
                let mut connection = match reusable {
                    Some(connection) => connection,
                    None => open(&informant, timeout, || ()).await?,
                };
                let named = match self.is_cluster() {
                    true => self.ask_cluster(&mut connection, node).await?,
                    false => self.ask_sentinel(&mut connection).await?,
                };
                Ok((connection, named))
            }
        };

        let informant = endpoint.at(node);
        let login = &self.config.sentinel_login;
        match self.is_cluster() {
            true => informant.log_in(timeout, exchange).await,
            false => informant.log_in_to_sentinel(login, timeout, exchange).await,
        }
    }

    async fn ask_sentinel(&self, connection: &mut Connection) -> Result<Named, Fault> {
        let name = &self.config.name;
        let question = [
            b"SENTINEL",
            &b"get-master-addr-by-name"[..],
            name.as_bytes(),
        ];
        let reply = send(connection, &question).await;
        match reply.map_err(|fault| wrong_kind(fault, "it is not a Sentinel"))? {
            Value::Nil => Err(Fault::with_detail(
                FaultKind::WrongPlace,
                format!("it monitors no group named '{name}'"),
            )),
            reply => Ok(Named {
                nodes: vec![
                    node_in(&reply, None).ok_or_else(|| parse::unexpected("SENTINEL", &reply))?,
                ],
                ..Named::default()
            }),
        }
    }

    async fn ask_cluster(&self, connection: &mut Connection, asked: &Node) -> Result<Named, Fault> {
        let slot = send(connection, &[b"CLUSTER", b"KEYSLOT", &self.tag]).await;
        let slot = slot.map_err(|fault| wrong_kind(fault, "it is not a node of a Cluster"))?;
        let Value::Int(slot) = slot else {
            return Err(parse::unexpected("CLUSTER KEYSLOT", &slot));
        };

        // Each range lists its first and last slot, then its primary, and then the replicas.
        let ranges = send(connection, &[b"CLUSTER", b"SLOTS"]).await?;
        let serving_nodes = |range: &Value| match range.as_sequence()? {
            [Value::Int(first), Value::Int(last), primary, replicas @ ..]
                if (*first..=*last).contains(&slot) =>
            {
                let replicas = replicas
                    .iter()
                    .filter_map(|replica| node_in(replica, Some(asked)));
                let nodes = [node_in(primary, Some(asked))?].into_iter().chain(replicas);
                Some((nodes.collect(), node_id(primary)))
            }
            _ => None,
        };

        let ids = node_ids(&ranges);
        let mut ranges = ranges.as_sequence().unwrap_or_default().iter();
        let (nodes, primary_id) = ranges.find_map(serving_nodes).ok_or_else(|| {
            let detail = format!("it knows no node that serves slot {slot}");
            Fault::with_detail(FaultKind::NoPrimary, detail)
        })?;
        Ok(Named {
            nodes,
            ids,
            primary_id,
        })
    }
}

impl Answers {
    /// Whether most of the URL's hosts are in a Cluster that was not seen before.
    fn is_rebuilt(&self) -> bool {
        let seeds = self.latest[..self.seeds].iter().flatten().flatten();
        let outside = seeds.filter(|named| is_other_cluster(&named.ids, &self.known));
        2 * outside.count() > self.seeds
    }

    /// The primary that is named most often: how often, and the index and answer of the first
    /// informant that names it. The URL's order breaks a tie.
    fn most_named(&self) -> Option<(usize, usize, &Named)> {
        // After a rebuild, only the URL's hosts in the new Cluster count. Otherwise, answers from
        // another Cluster do not.
        let is_rebuilt = self.is_rebuilt();
        let asked = if is_rebuilt {
            self.seeds
        } else {
            self.latest.len()
        };
        let valid = || {
            let answers = self.latest[..asked].iter().enumerate();
            answers
                .filter_map(|(index, answer)| Some((index, answer.as_ref()?.as_ref().ok()?)))
                .filter(|(_, named)| is_other_cluster(&named.ids, &self.known) == is_rebuilt)
        };

        let count = |named: &Named| {
            valid()
                .filter(|(_, other)| other.nodes[0] == named.nodes[0])
                .count()
        };

        // Reversed, because `max_by_key` returns the last of equal elements.
        let counted = valid()
            .rev()
            .map(|(index, named)| (count(named), index, named));
        counted.max_by_key(|(count, ..)| *count)
    }

    fn majority(&self) -> Option<&Node> {
        let (count, _, named) = self.most_named()?;
        (2 * count > self.latest.len()).then(|| &named.nodes[0])
    }

    /// Why nobody has named a primary. It is permanent only if each informant's fault is.
    fn failure(&self, informants: &[Node]) -> Fault {
        let faults = informants.iter().zip(&self.latest);
        let faults = faults.filter_map(|(node, answer)| {
            Some((node, answer.clone()?.err().unwrap_or_else(other_cluster)))
        });
        let faults = Vec::from_iter(faults);
        let is_permanent = |fault: &Fault| fault.kind().error_class() == ErrorClass::Permanent;
        match faults.first() {
            Some((node, first)) if faults.iter().all(|(_, fault)| is_permanent(fault)) => {
                first.clone().explained(&format!("at {node}"))
            }
            _ => {
                let each = faults
                    .iter()
                    .map(|(node, fault)| format!("{node}: {fault}"));
                Fault::with_detail(FaultKind::NoPrimary, Vec::from_iter(each).join("; "))
            }
        }
    }
}

/// The node IDs in a reply to `CLUSTER SLOTS`: ranges of `[first, last, [host, port, id, ...], ...]`.
fn node_ids(ranges: &Value) -> BTreeSet<String> {
    let ranges = ranges.as_sequence().unwrap_or_default().iter();
    let nodes = ranges.filter_map(Value::as_sequence).flatten();
    nodes.filter_map(node_id).collect()
}

fn node_id(node: &Value) -> Option<String> {
    parse::text(node.as_sequence()?.get(2)?).map(str::to_owned)
}

fn is_other_cluster(ids: &BTreeSet<String>, known: &BTreeSet<String>) -> bool {
    !ids.is_empty() && !known.is_empty() && ids.is_disjoint(known)
}

fn other_cluster() -> Fault {
    let detail = "a node of another Cluster has taken its address";
    Fault::with_detail(FaultKind::Redirected, detail)
}

/// Reads `[host, port, ...]`. A cluster node leaves out a host that is the one it was `asked` at.
fn node_in(value: &Value, asked: Option<&Node>) -> Option<Node> {
    let [host, port, ..] = value.as_sequence()? else {
        return None;
    };
    let host = parse::text(host).filter(|host| !host.is_empty());
    Some(Node {
        host: host.or(asked.map(|node| &*node.host))?.to_ascii_lowercase(),
        port: redis::from_redis_value_ref(port).ok()?,
    })
}

/// Explains the error of a server that does not have the command at all.
fn wrong_kind(fault: Fault, cause: &str) -> Fault {
    match fault.kind() == FaultKind::Server && fault.is_unsupported() {
        true => Fault::with_detail(FaultKind::WrongPlace, format!("{cause}: {fault}")),
        false => fault,
    }
}
