//! [`assign`]: chooses the hosts of all groups for another replication factor.

use std::collections::BTreeMap;

use quorate_consensus_api::{GroupId, NodeId};

use crate::error::Error;
use crate::map::Map;
use crate::planner::cluster::Cluster;
use crate::planner::decision::Decisions;
use crate::planner::replicas::{Draft, Scope};
use crate::report::{HostState, Report};

/// Returns the hosts of each group with the replication factor `copies`. A group only gains hosts,
/// or only loses hosts. Fails if too few hosts are reachable.
pub(crate) fn assign(
    map: &Map,
    report: &Report,
    copies: usize,
) -> Result<BTreeMap<GroupId, Vec<NodeId>>, Error> {
    map.check_copies(copies)?;
    let cluster = Cluster::new(map, report);
    let mut decisions = Decisions::default();
    let mut draft = Draft::new(&cluster, Scope::Complete, &mut decisions);
    for (group, _) in map.groups() {
        draft.resize(group, Map::voters_for(group, copies));
    }
    if draft.hosts.values().all(|hosts| hosts.len() >= copies) {
        return Ok(draft.hosts);
    }
    let is_down = |host: &NodeId| cluster.state(*host) == HostState::Unreachable;
    let down = map.active_hosts().filter(is_down);
    let down: Vec<String> = down.map(|host| host.to_string()).collect();
    Err(Error::unavailable(format!(
        "too few hosts are up for {copies} replicas; start host {}, or add hosts",
        down.join(", ")
    )))
}
