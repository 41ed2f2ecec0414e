//! [`ClusterState`]: asks the endpoints for their health checks, and finds the members that the
//! endpoints do not reach.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures::future::{join, join_all};
use quorate::admin::AdminClient;
use quorate::client::ClientCredentials;
use quorate::health::{Health, MemberHealth};
use quorate::runtime::PlacementStatus;
use quorate::{Error, NodeId, Status};
use quorate_program::Explain;
use tokio::time::timeout;

use crate::failure::Failure;
use crate::failure::with_connection_remedy;
use crate::options::Options;
use crate::partition_probe::serves_partitions;

/// Timeout of the linearizable read. A node that exceeds it counts as not ready.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a member that the operator has not named. It exceeds the duration of a health check
/// with the default options.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);

/// The responses of a node.
pub(crate) struct NodeState {
    pub(crate) status: Status,
    pub(crate) health: Health,
    /// The node's state of leader placement, which moves leadership to the preferred voter.
    pub(crate) placement: Option<PlacementStatus>,
    /// The latency of a linearizable read on the node, or the reason why the read failed.
    pub(crate) readiness: Result<Duration, String>,
}

/// The state of a cluster, from all nodes that responded.
pub(crate) struct ClusterState {
    /// The response of each endpoint, which is a client address that the operator has named.
    pub(crate) endpoints: Vec<(String, Result<NodeState, Error>)>,
    /// The responses of the members that no endpoint reaches.
    pub(crate) found: Vec<NodeState>,
    /// The combined health. `None` if no node responded.
    pub(crate) health: Option<Health>,
    /// Whether the group is the map of partitions, or a partition. `None` if the endpoints
    /// have failed to say that.
    pub(crate) is_partitioned: Option<bool>,
}

impl ClusterState {
    /// Collects the state of the group that `options` name, on `endpoints`.
    pub(crate) async fn collect(
        endpoints: &[&str],
        options: &Options,
        credentials: &ClientCredentials,
    ) -> Self {
        let mut cluster =
            Self::ask_nodes(endpoints, |endpoints| options.admin(endpoints, credentials)).await;
        if options.group.is_none_or(may_be_partitioned) {
            let asked = cluster.endpoints.iter().filter(|(_, state)| state.is_ok());
            let asked: Vec<&str> = asked.map(|(endpoint, _)| endpoint.as_str()).collect();
            if !asked.is_empty() {
                let probe = serves_partitions(&options.cluster, &asked, credentials);
                cluster.is_partitioned = timeout(MEMBER_TIMEOUT, probe).await.ok().flatten();
            }
        }
        cluster
    }

    /// Asks `endpoints`, and then the members that they do not reach. `connect` returns a client
    /// for an address.
    pub(crate) async fn ask_nodes(
        endpoints: &[&str],
        connect: impl Fn(&[&str]) -> AdminClient,
    ) -> Self {
        let clients: Vec<AdminClient> = endpoints
            .iter()
            .map(|endpoint| connect(&[endpoint]))
            .collect();
        let states = clients.iter().map(query);
        let endpoints = endpoints
            .iter()
            .map(|endpoint| (*endpoint).to_owned())
            .zip(join_all(states).await);
        let mut cluster = Self {
            endpoints: endpoints.collect(),
            found: Vec::new(),
            health: None,
            is_partitioned: Some(false),
        };
        let mut asked = BTreeSet::new();
        loop {
            cluster.health = Health::merge(cluster.nodes().map(|node| node.health.clone()));
            let Some(health) = &cluster.health else {
                return cluster;
            };
            let silent = health
                .members
                .iter()
                .filter(|member| member.report().is_none());
            let mut addresses: Vec<(NodeId, &str)> = silent
                .filter_map(|member| Some((member.node, client_address(member)?)))
                .collect();
            addresses.retain(|(node, address)| {
                cluster.endpoints.iter().all(|(named, _)| named != address) && asked.insert(*node)
            });
            let states = addresses.into_iter().map(async |(node, address)| {
                let state = timeout(MEMBER_TIMEOUT, query(&connect(&[address])))
                    .await
                    .ok()?
                    .ok()?;
                // Another process may have the address now.
                let is_same_node = state.status.node == node;
                let is_same_cluster = state.health.cluster_id.is_none()
                    || state.health.cluster_id == health.cluster_id;
                (is_same_node && is_same_cluster).then_some(state)
            });
            let found: Vec<NodeState> = join_all(states).await.into_iter().flatten().collect();
            if found.is_empty() {
                return cluster;
            }
            cluster.found.extend(found);
        }
    }

    /// Fails if the cluster has partitions, and this program cannot examine them.
    pub(crate) fn check_examinable(&self, options: &Options) -> Result<(), String> {
        let knows_partitions = cfg!(feature = "partitions") && options.service.is_none();
        if self.is_partitioned == Some(true) && !knows_partitions {
            return Err(
                "the endpoints serve partitions, which a service of a single group cannot examine; use the program `quorate`"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Returns all nodes that responded.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &NodeState> {
        self.endpoints
            .iter()
            .filter_map(|(_, state)| state.as_ref().ok())
            .chain(&self.found)
    }

    /// Returns the known client addresses of the nodes of the observer's cluster. An endpoint has
    /// precedence over a reported address.
    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, String> {
        let Some(health) = &self.health else {
            return BTreeMap::new();
        };
        // A process of another cluster may have the address of a member that sends no report.
        let reporting = health
            .members
            .iter()
            .filter(|member| member.report().is_some());
        let reported = reporting.filter_map(|member| Some((member.node, client_address(member)?)));
        let named = self.endpoints.iter().filter_map(|(address, state)| {
            let own = state
                .as_ref()
                .ok()
                .filter(|node| node.health.cluster_id == health.cluster_id)?;
            Some((own.status.node, address.as_str()))
        });
        reported
            .chain(named)
            .map(|(node, address)| (node, address.to_owned()))
            .collect()
    }

    /// Returns the node whose view [`health`](Self::health) is based on.
    pub(crate) fn observer(&self) -> Option<&NodeState> {
        let health = self.health.as_ref()?;
        self.nodes().find(|node| {
            (node.status.node, node.health.cluster_id) == (health.observer, health.cluster_id)
        })
    }

    /// Returns the readiness of the observer, or of another node if that node is ready.
    pub(crate) fn readiness(&self) -> Option<&Result<Duration, String>> {
        self.nodes()
            .find(|node| node.readiness.is_ok())
            .or_else(|| self.observer())
            .map(|node| &node.readiness)
    }

    /// Explains why no endpoint has responded.
    pub(crate) fn failure(&self) -> Failure {
        let errors: Vec<&Error> = self
            .endpoints
            .iter()
            .filter_map(|(_, state)| state.as_ref().err())
            .collect();
        let mut failure = Failure::of_lines(self.errors());
        failure.explanation = with_connection_remedy(failure.explanation, &errors);
        failure
    }

    /// Returns a line for each endpoint that did not respond.
    pub(crate) fn errors(&self) -> Vec<String> {
        let errors = self
            .endpoints
            .iter()
            .filter_map(|(endpoint, state)| Some((endpoint, state.as_ref().err()?)));
        errors
            .map(|(endpoint, error)| endpoint_error(endpoint, error))
            .collect()
    }
}

/// Returns whether `group` can be the map of partitions, or a partition.
fn may_be_partitioned(group: u32) -> bool {
    #[cfg(feature = "partitions")]
    if group >= quorate_partitions::Map::FIRST_GROUP.0 {
        return true;
    }
    group == 0
}

/// Formats the error of a request to `endpoint` that changes nothing, so that it names the
/// endpoint.
pub(crate) fn endpoint_error(endpoint: &str, error: &Error) -> String {
    let text = without_outcome(error);
    // The message of an unreachable member names the address already.
    if error.is_unreachable() {
        text
    } else {
        format!("{endpoint}: {text}")
    }
}

/// Formats the error of a request that changes nothing, so that its outcome does not matter.
pub(crate) fn without_outcome(error: &Error) -> String {
    error.explain().without_outcome().to_string()
}

/// Returns the client address of a member. A loopback address of another machine would address this
/// machine, so it is omitted.
fn client_address(member: &MemberHealth) -> Option<&str> {
    let is_loopback = |address: &str| {
        address.starts_with("localhost:")
            || address
                .parse::<SocketAddr>()
                .is_ok_and(|socket| socket.ip().is_loopback())
    };
    let address = member.client_address.as_deref()?;
    let is_on_other_machine = member
        .address
        .as_deref()
        .is_some_and(|peer_address| !is_loopback(peer_address));
    if is_loopback(address) && is_on_other_machine {
        return None;
    }
    Some(address)
}

/// Returns the status of the single node that `client` addresses.
async fn status(client: &AdminClient) -> Result<Status, Error> {
    match client.statuses().await.pop() {
        Some((_, status)) => status,
        None => Err(Error::Refused {
            reason: "the node returned no status".to_owned(),
        }),
    }
}

/// Collects the responses of the single node that `client` addresses.
async fn query(client: &AdminClient) -> Result<NodeState, Error> {
    // The status has a short timeout, so a hung node fails before the health check.
    status(client).await?;
    let health = client.health().await?;
    let status = status(client).await?;
    let (mut placements, readiness) =
        join(client.leader_placements(), readiness(client, &status)).await;
    let placement = placements
        .pop()
        .and_then(|(_, placement)| placement.ok().flatten());
    Ok(NodeState {
        status,
        health,
        placement,
        readiness,
    })
}

/// Returns the latency of a linearizable read on a node, or the reason why the node does not serve.
async fn readiness(client: &AdminClient, status: &Status) -> Result<Duration, String> {
    if let Some(cause) = &status.stopped {
        return Err(format!("the node has stopped: {cause}"));
    }
    if let Some(cause) = status.why_no_leader() {
        return Err(cause);
    }
    let start = Instant::now();
    match timeout(READ_TIMEOUT, client.members()).await {
        Ok(read) => read
            .map(|_| start.elapsed())
            .map_err(|error| error.to_string()),
        Err(_) => Err(format!("a read takes longer than {READ_TIMEOUT:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_error_names_endpoint_once_and_has_no_outcome() {
        let no_leader = Error::NoLeader {
            waited: Duration::from_millis(5),
            removed: None,
        };
        assert_eq!(
            endpoint_error("a:1", &no_leader),
            "a:1: no leader could be reached within 5 ms; try again"
        );
        let unreachable = Error::unreachable("a:1", "no such host");
        assert_eq!(
            endpoint_error("a:1", &unreachable),
            "no member answers at a:1: no such host"
        );
    }
}
