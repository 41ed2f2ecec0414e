//! [`Directory`]: what a remote client knows about the cluster, and the choice of the host for each
//! attempt. It does no I/O.
//!
//! The client probes a host by asking for its `Description`: its ID, its limits and its map.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_client::Permission;
use quorate_consensus_api::{ClusterId, GroupId, NodeId};

use crate::map::Map;
use crate::remote::connection::{Connection, Connector};
use crate::remote::protocol::{Addresses, Description};

/// An address with its connection.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) address: Arc<str>,
    pub(crate) connection: Arc<dyn Connection>,
}

/// The state of an address.
struct Endpoint {
    target: Target,
    /// The host that has advertised the address, or has responded there.
    host: Option<NodeId>,
    /// True for an address that the user has configured. Such an address is never forgotten.
    is_seed: bool,
    /// True from a successful probe or request until the next failure. Requests prefer healthy
    /// endpoints.
    is_healthy: bool,
    /// The value of [`Directory::choices`] when the endpoint was last chosen.
    last_choice: u64,
}

/// The map, the endpoints and the leader hints of a remote client.
pub(crate) struct Directory {
    connector: Connector,
    endpoints: BTreeMap<Arc<str>, Endpoint>,
    leaders: BTreeMap<GroupId, NodeId>,
    /// Number of endpoints chosen so far.
    choices: u64,
    pub(crate) map: Arc<Map>,
    /// The ID of the cluster that the client has connected to. Requests carry this ID.
    pub(crate) cluster: Option<ClusterId>,
    /// The permission that a host has granted to this client most recently.
    pub(crate) permission: Permission,
    /// Maximum size in bytes of a command or a query, as a host has reported it most recently.
    pub(crate) payload_bytes_max: usize,
    /// The service's own bytes for its clients (`ClientPolicy::settings`), as a host has sent them
    /// most recently.
    pub(crate) settings: Bytes,
}

impl Directory {
    /// Creates a directory that knows only `seeds`, the addresses that the user has configured.
    pub(crate) fn new(connector: Connector, seeds: &[String]) -> Self {
        let mut directory = Self {
            connector,
            endpoints: BTreeMap::new(),
            leaders: BTreeMap::new(),
            choices: 0,
            map: Arc::default(),
            cluster: None,
            permission: Permission::Read,
            payload_bytes_max: 0,
            settings: Bytes::new(),
        };
        for address in seeds {
            directory.endpoint(address).is_seed = true;
        }
        directory
    }

    /// Returns the endpoint of `address`, which is added if it is unknown.
    fn endpoint(&mut self, address: &str) -> &mut Endpoint {
        let address: Arc<str> = address.into();
        self.endpoints
            .entry(address.clone())
            .or_insert_with(|| Endpoint {
                target: Target {
                    connection: (self.connector)(&address),
                    address,
                },
                host: None,
                is_seed: false,
                is_healthy: false,
                last_choice: 0,
            })
    }

    /// Returns all known addresses, those of healthy endpoints first.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let mut endpoints: Vec<_> = self.endpoints.iter().collect();
        endpoints.sort_by_key(|(_, endpoint)| !endpoint.is_healthy);
        endpoints
            .into_iter()
            .map(|(address, _)| address.to_string())
            .collect()
    }

    /// Returns the endpoint for the next attempt. Prefers a healthy endpoint, then an endpoint that
    /// the request has tried less often, then the leader of `group`, then a replica, and then the
    /// least recently used endpoint.
    pub(crate) fn choose(&mut self, group: Option<GroupId>, tried: &[Arc<str>]) -> Option<Target> {
        let leader = group.and_then(|group| self.leaders.get(&group).copied());
        let placement = group.and_then(|group| self.map.placement(group));
        let best = self.endpoints.values_mut().min_by_key(|endpoint| {
            let tries = tried
                .iter()
                .filter(|address| **address == endpoint.target.address)
                .count();
            let is_leader = leader.is_some() && endpoint.host == leader;
            let is_replica = endpoint
                .host
                .zip(placement)
                .is_some_and(|(host, placement)| placement.is_settled_on(host));
            (
                !endpoint.is_healthy,
                tries,
                !is_leader,
                !is_replica,
                endpoint.last_choice,
            )
        })?;
        self.choices += 1;
        best.last_choice = self.choices;
        Some(best.target.clone())
    }

    /// Returns the endpoints that are not known to be healthy.
    pub(crate) fn unhealthy(&self) -> Vec<Target> {
        self.endpoints
            .values()
            .filter(|endpoint| !endpoint.is_healthy)
            .map(|endpoint| endpoint.target.clone())
            .collect()
    }

    /// Returns the healthy endpoint at `position` modulo the number of healthy endpoints.
    pub(crate) fn healthy_at(&self, position: usize) -> Option<Target> {
        let healthy = || {
            self.endpoints
                .values()
                .filter(|endpoint| endpoint.is_healthy)
        };
        healthy()
            .nth(position.checked_rem(healthy().count())?)
            .map(|endpoint| endpoint.target.clone())
    }

    /// Returns the hosts that have a healthy endpoint, sorted by ID.
    pub(crate) fn reachable_hosts(&self) -> Vec<NodeId> {
        let mut hosts: Vec<_> = self
            .endpoints
            .values()
            .filter(|endpoint| endpoint.is_healthy)
            .filter_map(|endpoint| endpoint.host)
            .collect();
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }

    /// Records the response to a probe of `address` that was sent with the cluster ID `sent`. The
    /// host has checked that its own ID is `sent`, or has replaced `sent` in a recovery of the map.
    pub(crate) fn record_description(
        &mut self,
        address: &str,
        sent: Option<ClusterId>,
        description: Description,
    ) {
        if let Some(endpoint) = self.endpoints.get_mut(address) {
            endpoint.host = Some(description.host);
            endpoint.is_healthy = true;
        }
        // A late response must not undo a newer ID.
        if self.cluster == sent {
            self.cluster = description.cluster.or(sent);
        }
        self.permission = description.role.into();
        self.payload_bytes_max = description.payload_bytes_max;
        self.settings = description.settings;
        if let Some(map) = description.map.filter(|map| map.epoch() > self.map.epoch()) {
            let is_member = |host| map.hosts().any(|member| member == host);
            self.endpoints
                .retain(|_, endpoint| endpoint.is_seed || endpoint.host.is_some_and(is_member));
            self.leaders.retain(|group, leader| {
                map.placement(*group)
                    .is_some_and(|placement| placement.has_replica_on(*leader))
            });
            self.map = Arc::new(map);
        }
    }

    /// Adds the advertised address of each unreachable host, and forgets the earlier addresses of
    /// that host. A new endpoint gets requests only after a probe, because the client may be unable
    /// to reach an advertised address.
    pub(crate) fn record_addresses(&mut self, addresses: &Addresses) {
        let reachable = self.reachable_hosts();
        let map = self.map.clone();
        for host in map.hosts().filter(|host| !reachable.contains(host)) {
            let Some(address) = addresses.get(&host) else {
                continue;
            };
            self.endpoints.retain(|known, endpoint| {
                endpoint.is_seed || endpoint.host != Some(host) || **known == **address
            });
            self.endpoint(address).host.get_or_insert(host);
        }
    }

    pub(crate) fn record_health(&mut self, address: &str, is_healthy: bool) {
        if let Some(endpoint) = self.endpoints.get_mut(address) {
            endpoint.is_healthy = is_healthy;
        }
    }

    /// Records a host's hint about the leader of `group`. Without a hint, the next request goes to
    /// a replica.
    pub(crate) fn record_leader(&mut self, group: GroupId, leader: Option<NodeId>) {
        match leader {
            Some(leader) => self.leaders.insert(group, leader),
            None => self.leaders.remove(&group),
        };
    }
}
