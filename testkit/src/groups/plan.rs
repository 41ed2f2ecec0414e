//! [`Plan`]: the machines, groups, options and faults of one run.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::{GroupId, NodeId};
use quorate_node::{HostConfig, NodeConfig};

use super::property::Property;
use crate::Random;
use crate::hosts::{Fault, Setup};

/// A fault of one group, or an operator's action on a host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum GroupFault {
    /// A replica is shut down or dropped, and started again later. Its host keeps running.
    Restart,
    /// The log of one replica reports no write as durable for a while.
    Stall,
    /// A host restarts with only some of its groups, and starts the other groups later.
    LateStart,
    /// A host restarts with or without support for host heartbeats, as in a rolling upgrade or
    /// downgrade.
    Version,
    /// A replica is removed with its log, and added again on the same host or on another host.
    Replace,
    /// A member loses its log. It restarts empty, and is then replaced.
    Lose,
    /// A new group is bootstrapped.
    Found,
    /// Leadership is transferred.
    Transfer,
    /// A replica takes a snapshot on request.
    Snapshot,
}

impl GroupFault {
    /// All kinds of group faults.
    pub const ALL: [Self; 9] = [
        Self::Restart,
        Self::Stall,
        Self::LateStart,
        Self::Version,
        Self::Replace,
        Self::Lose,
        Self::Found,
        Self::Transfer,
        Self::Snapshot,
    ];
}

/// All inputs of a run, except the engine and the disk.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Plan {
    /// The seed and the machines.
    pub setup: Setup,
    /// The groups at the start, with their initial members.
    pub groups: BTreeMap<GroupId, Vec<NodeId>>,
    /// The hosts that start without support for host heartbeats. Their groups never quiesce.
    pub without_host_heartbeats: Vec<NodeId>,
    /// The configuration of all hosts. Support for host heartbeats is set per host instead.
    pub host_config: HostConfig,
    /// The configuration of all groups.
    pub config: NodeConfig,
    /// The kinds of machine faults that [`run`](super::run) draws from.
    pub faults: Vec<Fault>,
    /// The kinds of group faults that [`run`](super::run) draws from.
    pub group_faults: Vec<GroupFault>,
    /// Mean interval between faults.
    pub fault_interval: Duration,
    /// Duration of the fault phase.
    pub duration: Duration,
    /// Interval at which the checkers poll all replicas.
    pub poll_interval: Duration,
    /// The only property to check. `None` checks all properties.
    pub watched_by: Option<Property>,
}

impl Plan {
    /// Returns a plan without faults and with default options. It has the groups 1 to `groups`,
    /// each with all machines as members.
    pub fn quiet(seed: u64, nodes: u64, groups: u32) -> Self {
        Self {
            setup: Setup::new(seed, nodes),
            groups: (1..=groups)
                .map(|group| (GroupId(group), (1..=nodes).map(NodeId).collect()))
                .collect(),
            without_host_heartbeats: Vec::new(),
            host_config: HostConfig::default(),
            config: NodeConfig::default(),
            faults: Vec::new(),
            group_faults: Vec::new(),
            fault_interval: Duration::from_secs(1),
            duration: Duration::from_secs(40),
            poll_interval: Duration::from_millis(20),
            watched_by: None,
        }
    }

    /// Draws a plan from `seed`, with three to five machines and 1 to 64 groups. Most plans have at
    /// most five groups.
    ///
    /// Each plan enables only some kinds of faults, so that bugs that need fault-free periods can
    /// show.
    pub fn drawn(seed: u64) -> Self {
        let rng = &mut Random::new(seed).stream("plan", 0);
        let nodes = rng.choose([3, 3, 4, 5]);
        let mut plan = Self::quiet(seed, nodes, 0);
        let first = u32::from(!rng.one_in(3));
        for group in first..first + draw_group_count(rng) {
            plan.groups.insert(GroupId(group), draw_members(rng, nodes));
        }
        let enabled_one_in = rng.between(2, 3);
        plan.faults = Fault::ALL
            .into_iter()
            .filter(|_| rng.one_in(enabled_one_in))
            .collect();
        plan.group_faults = GroupFault::ALL
            .into_iter()
            .filter(|_| rng.one_in(enabled_one_in))
            .collect();
        if plan.group_faults.contains(&GroupFault::Version) {
            plan.without_host_heartbeats =
                (1..=nodes).map(NodeId).filter(|_| rng.one_in(2)).collect();
        }
        plan.fault_interval = Duration::from_millis(rng.choose([200, 600, 2000]));
        plan.setup.fault_duration_max = Duration::from_secs(rng.choose([2, 6, 15]));
        plan.setup.drift_ppm_max = rng.choose([100, 20_000]);
        let slowest = Duration::from_millis(rng.choose([2, 10, 30]));
        plan.setup.disk_delay = Duration::from_micros(100)..=slowest;
        plan.config = NodeConfig::default()
            .snapshot_every_entries(rng.choose([8, 40, 0]))
            .keep_bytes(rng.choose([0, 2 << 10, 1 << 20]))
            .cache_bytes_max(rng.choose([0, 4 << 10, 1 << 20]))
            .apply_ahead_bytes_max(rng.choose([0, 1 << 20]));
        plan.host_config = HostConfig::default().quiesce_after_heartbeats(rng.choose([2, 3, 10]));
        plan
    }
}

/// Draws 1 to 64 groups, four on average. A run costs about the same for each group, so only one
/// plan in twelve has more than five groups.
fn draw_group_count(rng: &mut Random) -> u32 {
    let (low, high) = match rng.below(48) {
        0 => (17, 64),
        1..=3 => (6, 16),
        4..=7 => (1, 1),
        8..=23 => (2, 3),
        _ => (2, 5),
    };
    rng.between(low, high) as u32
}

/// Draws the members of a group, usually three.
pub(super) fn draw_members(rng: &mut Random, nodes: u64) -> Vec<NodeId> {
    let mut members: Vec<_> = (1..=nodes).map(NodeId).collect();
    let size = rng.choose([1, 2, 3, 3, 3, 3, 3, 4, 5]);
    while members.len() > size {
        members.remove(rng.below(members.len() as u64) as usize);
    }
    members
}
