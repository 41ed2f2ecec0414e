//! [`GroupConditions`]: passes the conditions of a host's groups to the health checks of group 0.
//!
//! Only group 0 runs periodic health checks, because a check wakes a quiescent group. So each other
//! group stores its conditions here when they change.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{GroupId, NodeId};
use quorate_lock::lock;

/// The conditions of all groups of a host, by kind and group.
pub(crate) type HostConditions = Mutex<BTreeMap<ProblemKind, BTreeMap<GroupId, Condition>>>;

/// A group's access to the conditions of its host. Dropping it removes the group's conditions.
pub(crate) struct GroupConditions {
    host: Arc<HostConditions>,
    group: GroupId,
    /// Whether `host` has conditions of this group. A healthy group takes no lock.
    has_conditions: bool,
}

impl GroupConditions {
    pub(crate) const fn new(host: Arc<HostConditions>, group: GroupId) -> Self {
        Self {
            host,
            group,
            has_conditions: false,
        }
    }

    /// Replaces the conditions of this group.
    pub(crate) fn set(&mut self, conditions: Vec<Condition>) {
        if !self.has_conditions && conditions.is_empty() {
            return;
        }
        self.has_conditions = !conditions.is_empty();
        let mut by_kind = lock(&self.host);
        for groups in by_kind.values_mut() {
            groups.remove(&self.group);
        }
        for condition in conditions {
            let groups = by_kind.entry(condition.kind).or_default();
            groups.insert(self.group, condition);
        }
    }

    /// Returns a condition for each kind. It describes the first group of the host `node` that has
    /// this kind, and counts the other groups.
    pub(crate) fn of_all_groups(&self, node: NodeId) -> Vec<Condition> {
        let summary = |groups: &BTreeMap<GroupId, Condition>| {
            let (group, first) = groups.first_key_value()?;
            let mut condition = first.clone().subject(format!("group {group}"));
            condition.cause = match groups.len() {
                1 => format!("in group {group}, {}", first.cause),
                count => format!(
                    "{count} groups of node {node} are affected. In group {group}, {}",
                    first.cause
                ),
            };
            Some(condition)
        };
        lock(&self.host).values().filter_map(summary).collect()
    }
}

impl Drop for GroupConditions {
    fn drop(&mut self) {
        self.set(Vec::new());
    }
}
