//! The exchange of maps between hosts outside the map's log, which needs no leader.
//!
//! * At its start, a host asks all hosts for a newer map before it serves. A host that a recovery
//!   has declared lost thereby learns that its groups were replaced.
//! * A running host keeps asking for a map of a later generation, which its replica of group 0
//!   cannot receive.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use quorate_consensus_api::{ConnectionState, NodeId, Payload, PeerConnection, PeerRefusalKind};
use quorate_node::Host;

use crate::context::{Admission, HostContext};
use crate::error::Error;
use crate::map::Map;
use crate::mutation::mutated;
use crate::rpc::message::Kind;
use crate::timer::sleep;

/// Time for which a starting host waits for a host without a connection, in multiples of
/// `probe_timeout`. Also the interval of a running host's requests.
const WAIT_TIMEOUTS: u32 = 2;
/// Time for which a starting host waits for a connected host that does not respond, in multiples of
/// `probe_timeout`.
const CONNECTED_WAIT_TIMEOUTS: u32 = 10;

/// The task that fetches maps from other hosts.
pub(crate) struct Gossip {
    context: Arc<HostContext>,
    /// The initial hosts, which a host without a map asks.
    initial_hosts: Vec<NodeId>,
    /// Whether this host has started with the log of a partition. Otherwise it has no stale data to
    /// serve.
    has_logs: bool,
    /// Returns the connections of the host's transport.
    connections: Box<dyn Fn() -> Vec<PeerConnection> + Send + Sync>,
}

impl Gossip {
    pub(crate) fn new(
        context: Arc<HostContext>,
        host: Host<(), ()>,
        initial_hosts: Vec<NodeId>,
    ) -> Self {
        let has_logs = context.rpc.identity.has_logs();
        Self {
            context,
            initial_hosts,
            has_logs,
            connections: Box::new(move || host.status().connections),
        }
    }

    /// Runs until the partitions stop.
    pub(crate) async fn run(self) -> Result<(), Error> {
        self.admit().await?;
        let context = &*self.context;
        for round in 0_usize.. {
            let next_round_at = context.after(context.config.probe_timeout * WAIT_TIMEOUTS);
            context
                .map_where(next_round_at, |_| context.has_new_connections())
                .await?;
            let map = context.latest.get();
            let mut hosts = context.take_new_connections();
            let others: Vec<NodeId> = map.hosts().filter(|host| *host != context.id).collect();
            // Each round also asks one of the other hosts, in rotation.
            if let Some(position) = round.checked_rem(others.len()) {
                hosts.insert(others[position]);
            }
            let newer_than = Map::first_epoch_of(map.generation() + 1) - 1;
            join_all(
                hosts
                    .into_iter()
                    .map(|host| fetch_map(context, host, newer_than)),
            )
            .await;
        }
        Ok(())
    }

    /// Waits until this host may serve requests.
    async fn admit(&self) -> Result<(), Error> {
        let context = &*self.context;
        if !mutated("gossip/serves-before-asking") {
            self.ask_all_hosts().await;
        }
        loop {
            let map = context.latest.get();
            let Some(obstacle) = self.obstacle(&map) else {
                break;
            };
            context.set_admission(Admission::Waiting(obstacle));
            let retry_at = context.after(context.config.probe_timeout);
            let is_unchanged = context
                .map_where(retry_at, |latest| latest.epoch() > map.epoch())
                .await?
                .is_none();
            if is_unchanged || self.has_logs {
                self.ask_all_hosts().await;
            }
        }
        context.set_admission(Admission::Admitted);
        Ok(())
    }

    /// Asks each host for a newer map, until all have responded or the wait has ended.
    async fn ask_all_hosts(&self) {
        let context = &*self.context;
        let timeout = self.context.config.probe_timeout;
        let deadline = context.after(timeout * WAIT_TIMEOUTS);
        let connected_deadline = context.after(timeout * CONNECTED_WAIT_TIMEOUTS);
        let mut responded = BTreeSet::from([context.id]);
        loop {
            let map = context.latest.get();
            let members = context.map_replica().status().membership;
            let mut hosts: BTreeSet<NodeId> = map.hosts().chain(members.members()).collect();
            if map.epoch() == 0 {
                hosts.extend(&self.initial_hosts);
            }
            let is_connected = |host: &NodeId| {
                let is_open = |connection: &PeerConnection| {
                    connection.peer == *host && connection.reach == ConnectionState::Open
                };
                self.has_logs && (self.connections)().iter().any(is_open)
            };
            let now = context.clock.now();
            let is_awaited =
                |host: &NodeId| now < deadline || (now < connected_deadline && is_connected(host));
            hosts.retain(|host| !context.rpc.identity.is_foreign(*host));
            let awaited: Vec<NodeId> = hosts
                .difference(&responded)
                .copied()
                .filter(is_awaited)
                .collect();
            if awaited.is_empty() {
                return;
            }
            let responses = join_all(
                awaited
                    .iter()
                    .map(|host| fetch_map(context, *host, map.epoch())),
            )
            .await;
            if responses.contains(&false) && context.clock.now() < now + timeout {
                sleep(&*context.clock, timeout / 16).await;
            }
            for (host, has_responded) in awaited.into_iter().zip(responses) {
                if has_responded {
                    responded.insert(host);
                }
            }
        }
    }

    /// Returns the reason why this host must not serve with `map`, if there is a reason.
    fn obstacle(&self, map: &Map) -> Option<String> {
        let context = &*self.context;
        if !map.has_host(context.id) {
            let why = context.map_replica().status().why_no_leader();
            return Some(why.unwrap_or_else(|| "it has no map that lists it".to_owned()));
        }
        // One foreign host must not keep the others from serving.
        let identity = &context.rpc.identity;
        let foreign = map.hosts().find(|host| identity.is_foreign(*host));
        if let Some(host) = foreign
            && !identity.is_confirmed()
            && !context.is_synced()
        {
            return Some(format!(
                "host {host} belongs to another cluster of this name, and no host of this cluster responds; if this data directory is \
                 from an earlier cluster, stop this host, and start it with an empty directory"
            ));
        }
        // A removed host gets no newer map, only refusals. A host that is merely behind stops
        // refusing.
        if !self.has_logs {
            return None;
        }
        let refuses = |connection: &PeerConnection| {
            map.has_host(connection.peer)
                && connection
                    .refusal
                    .as_ref()
                    .is_some_and(|refusal| refusal.kind == PeerRefusalKind::UnknownPeer)
        };
        let refusing = (self.connections)().into_iter().find(refuses)?.peer;
        Some(format!(
            "host {refusing} does not know it; if it was removed, stop it, and empty its data directory before you add it again"
        ))
    }
}

/// Asks `host` for a map with an epoch above `newer_than`, and publishes that map. Returns true if
/// the host has responded.
pub(crate) async fn fetch_map(context: &HostContext, host: NodeId, newer_than: u64) -> bool {
    let deadline = context.after(context.config.probe_timeout);
    let required = context.rpc.identity.required();
    let Ok(response) = context
        .rpc
        .call(host, Kind::Map { newer_than }, Bytes::new(), deadline)
        .await
    else {
        return false;
    };
    match response.outcome.map(Option::<Map>::decode) {
        Ok(Ok(Some(newer))) => context.rpc.identity.offer_fetched(newer, required),
        _ => true,
    }
}
