//! [`MapReplica`]: this host's replica of group 0, and the state that outlives the replica when a
//! recovery of the map replaces it.

use std::sync::{Arc, Weak};

use quorate_consensus_api::ClusterId;
use quorate_consensus_api::health::Findings;
use quorate_node::{HealthCheckGuard, Node};

use crate::host_disk::HostDisk;
use crate::map::machine::MapMachine;

/// A function that adds its findings to a health check.
pub(crate) type HealthCheck = dyn Fn(&mut Findings) + Send + Sync;

/// The current replica of the map on a host.
pub(crate) struct MapReplica {
    node: Node<MapMachine>,
    /// The added health checks, each with its registration on `node`.
    health_checks: Vec<(Weak<HealthCheck>, HealthCheckGuard)>,
    /// Keeps the health check of the partitions on disk registered.
    _disk_check: Option<Arc<HealthCheck>>,
    /// The cluster IDs of the replicas that this process has replaced. There is at most one ID for
    /// each generation of the map.
    former_cluster_ids: Vec<ClusterId>,
}

impl MapReplica {
    /// Wraps `node`, whose health checks then also report the space on `disk`.
    pub(crate) fn new(node: Node<MapMachine>, disk: Option<&HostDisk>) -> Self {
        let disk_check = disk.map(|disk| Arc::new(disk.health_check()) as Arc<HealthCheck>);
        let mut replica = Self {
            node,
            health_checks: Vec::new(),
            _disk_check: disk_check.clone(),
            former_cluster_ids: Vec::new(),
        };
        if let Some(check) = &disk_check {
            replica.add_health_check(check);
        }
        replica
    }

    pub(crate) const fn node(&self) -> &Node<MapMachine> {
        &self.node
    }

    /// Replaces the replica by `node`, which belongs to a later generation of the map.
    pub(crate) fn replace(&mut self, node: Node<MapMachine>) {
        self.former_cluster_ids.extend(self.node.cluster_id());
        for (check, guard) in &mut self.health_checks {
            *guard = register(&node, check.clone());
        }
        self.node = node;
    }

    /// Adds `check` to the health checks of this replica and of all later replicas, until the last
    /// clone of `check` is dropped.
    pub(crate) fn add_health_check(&mut self, check: &Arc<HealthCheck>) {
        self.health_checks
            .retain(|(check, _)| check.strong_count() > 0);
        self.health_checks.push((
            Arc::downgrade(check),
            register(&self.node, Arc::downgrade(check)),
        ));
    }

    /// Returns true if the cluster had the ID `id` before a recovery of the map, as far as this
    /// process has seen.
    pub(crate) fn had_cluster_id(&self, id: ClusterId) -> bool {
        self.former_cluster_ids.contains(&id)
    }
}

fn register(node: &Node<MapMachine>, check: Weak<HealthCheck>) -> HealthCheckGuard {
    node.add_health_check(move |findings| {
        if let Some(check) = check.upgrade() {
            check(findings);
        }
    })
}
