//! Finds the primary of a Sentinel group or of a Cluster slot.
//!
//! All informants (the Sentinels, or the cluster's nodes) are asked at once, and the address that
//! most of them name wins. redis-rs takes the first answer, which one stale Sentinel can give.

use super::Group;
use crate::config::Topology;
use crate::config::group::Node;
use crate::master::connect::send;
use crate::master::open::open;
use crate::master::transport::Connection;
use crate::master::{Endpoint, Fault, FaultKind, parse};
use crate::quorum::ErrorClass;
use futures_util::future::OptionFuture;
use futures_util::{Stream, StreamExt, stream};
use redis::Value;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::sleep;

/// How often the Sentinels are asked while connected. They tell each other every two seconds.
const WATCH_EVERY: Duration = Duration::from_millis(500);

/// The result of the latest search.
#[derive(Default)]
pub(super) struct Found {
    /// The primary, then the replicas that a cluster node has named.
    nodes: Vec<Node>,
    /// No majority named that primary, so the next search waits for every informant.
    lacked_majority: bool,
}

/// The latest answer of each informant: the primary, and any replicas.
struct Answers(Vec<Option<Result<Vec<Node>, Fault>>>);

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
        let (informants, wait_for_all) = (self.informants(), self.found().lacked_majority);
        let mut answers = Answers(vec![None; informants.len()]);
        let mut replies = self.ask_all(endpoint, &informants, timeout);
        let mut grace = None;
        while answers.majority().is_none() && answers.0.iter().any(Option::is_none) {
            let (index, answer) = tokio::select! {
                biased;
                Some(reply) = replies.next() => reply,
                Some(()) = OptionFuture::from(grace.as_mut()) => break,
            };
            // After the first answer, wait only half the timeout for a majority. The others may be
            // hung, and connecting to the primary needs the rest of the time.
            if answer.is_ok() && !wait_for_all {
                grace.get_or_insert_with(|| Box::pin(sleep(timeout / 2)));
            }
            answers.0[index] = Some(answer);
        }
        let Some((_, nodes)) = answers.most_named() else {
            return Err(answers.failure(&informants));
        };
        *self.found() = Found {
            nodes: nodes.to_vec(),
            lacked_majority: answers.majority().is_none(),
        };
        Ok(endpoint.at(&nodes[0]))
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
        self.found().nodes.first().cloned()
    }

    /// Resolves when a majority of the Sentinels names another primary than `current`.
    ///
    /// A Cluster needs no such watch, since a node that has lost the slot says so itself.
    pub(crate) async fn failed_over(
        &self,
        endpoint: &Endpoint,
        current: Option<&Node>,
        timeout: Duration,
    ) -> Fault {
        if self.config.topology == Topology::Sentinel {
            sleep(WATCH_EVERY).await;
            let mut answers = Answers(vec![None; self.config.seeds.len()]);
            let mut replies = self.ask_all(endpoint, &self.config.seeds, timeout);
            while let Some((index, answer)) = replies.next().await {
                answers.0[index] = Some(answer);
                if let Some(primary) = answers.majority().filter(|new| Some(*new) != current) {
                    let detail = format!("the Sentinels name {primary} as the primary");
                    return Fault::with_detail(FaultKind::Redirected, detail);
                }
            }
        }
        std::future::pending().await
    }

    fn found(&self) -> MutexGuard<'_, Found> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The URL's hosts and, in a Cluster, the nodes last seen serving the slot, in case the former are gone.
    fn informants(&self) -> Vec<Node> {
        let (seeds, found) = (&self.config.seeds, self.found());
        let learned = found.nodes.iter().filter(|node| !seeds.contains(node));
        let learned = learned.filter(|_| self.is_cluster());
        seeds.iter().chain(learned).cloned().collect()
    }

    /// Asks each informant again and again, and yields its index with each answer.
    fn ask_all<'a>(
        &'a self,
        endpoint: &'a Endpoint,
        informants: &'a [Node],
        timeout: Duration,
    ) -> impl Stream<Item = (usize, Result<Vec<Node>, Fault>)> + Unpin + 'a {
        let ask = move |(index, node): (usize, &'a Node)| {
            let round = move |(reusable, pause): (Option<Connection>, Duration)| async move {
                sleep(pause).await;
                let (reusable, answer) = match self.ask(endpoint, node, reusable, timeout).await {
                    Ok((connection, nodes)) => (Some(connection), Ok(nodes)),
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
    ) -> Result<(Connection, Vec<Node>), Fault> {
        let informant = match self.is_cluster() {
            true => endpoint.at(node),
            false => endpoint.at(node).as_sentinel(&self.config.sentinel_login),
        };
        let exchange = |informant: Endpoint| {
            let reusable = reusable.clone();
            async move {
                let mut connection = match reusable {
                    Some(connection) => connection,
                    None => open(&informant, timeout, || ()).await?,
                };
                let nodes = match self.is_cluster() {
                    true => self.ask_cluster(&mut connection, node).await?,
                    false => self.ask_sentinel(&mut connection).await?,
                };
                Ok((connection, nodes))
            }
        };
        let answer = informant.log_in(timeout, exchange).await;
        answer.map_err(|fault| match fault.kind() {
            FaultKind::Auth if !self.is_cluster() => {
                fault.explained("a Sentinel's login is ?sentinel_username=…&sentinel_password=…")
            }
            _ => fault,
        })
    }

    async fn ask_sentinel(&self, connection: &mut Connection) -> Result<Vec<Node>, Fault> {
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
            reply => Ok(vec![
                node_in(&reply, None).ok_or_else(|| parse::unexpected("SENTINEL", &reply))?,
            ]),
        }
    }

    async fn ask_cluster(
        &self,
        connection: &mut Connection,
        asked: &Node,
    ) -> Result<Vec<Node>, Fault> {
        let slot = send(connection, &[b"CLUSTER", b"KEYSLOT", &self.tag]).await;
        let slot = slot.map_err(|fault| wrong_kind(fault, "it is not a node of a Cluster"))?;
        let Value::Int(slot) = slot else {
            return Err(parse::unexpected("CLUSTER KEYSLOT", &slot));
        };
        let ranges = send(connection, &[b"CLUSTER", b"SLOTS"]).await?;
        let serves = |range: &Value| match range.as_sequence()? {
            [Value::Int(first), Value::Int(last), primary, replicas @ ..]
                if (*first..=*last).contains(&slot) =>
            {
                let replicas = replicas.iter().filter_map(|at| node_in(at, Some(asked)));
                let primary = node_in(primary, Some(asked))?;
                Some([primary].into_iter().chain(replicas).collect())
            }
            _ => None,
        };
        let mut ranges = ranges.as_sequence().unwrap_or_default().iter();
        ranges.find_map(serves).ok_or_else(|| {
            let detail = format!("it knows no node that serves slot {slot}");
            Fault::with_detail(FaultKind::NoPrimary, detail)
        })
    }
}

impl Answers {
    /// The answer whose primary is named most often, and how often. The URL's order breaks a tie.
    fn most_named(&self) -> Option<(usize, &[Node])> {
        let valid = || self.0.iter().flatten().flatten();
        let count = |nodes: &[Node]| valid().filter(|other| other[0] == nodes[0]).count();
        let counted = valid().rev().map(|nodes| (count(nodes), &**nodes));
        counted.max_by_key(|(count, _)| *count)
    }

    fn majority(&self) -> Option<&Node> {
        let (count, nodes) = self.most_named()?;
        (2 * count > self.0.len()).then(|| &nodes[0])
    }

    /// Why nobody has named a primary. It is permanent only if each informant's fault is.
    fn failure(&self, informants: &[Node]) -> Fault {
        let faults = informants.iter().zip(&self.0);
        let faults =
            faults.filter_map(|(node, answer)| Some((node, answer.as_ref()?.as_ref().err()?)));
        let faults = Vec::from_iter(faults);
        let is_permanent = |fault: &Fault| fault.kind().error_class() == ErrorClass::Permanent;
        match faults.first() {
            Some((node, first)) if faults.iter().all(|(_, fault)| is_permanent(fault)) => {
                (*first).clone().explained(&format!("at {node}"))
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
