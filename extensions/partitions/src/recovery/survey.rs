//! [`ReplicaInventory`]: the replicas of all live hosts, and the groups that they can no longer
//! give a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{join_all, try_join_all};
use quorate_consensus_api::{GroupId, Index, NodeId};

use crate::context::HostContext;
use crate::error::Error;
use crate::gossip::fetch_map;
use crate::map::Map;
use crate::map::placement::{Placement, Stage};
use crate::map_group::MAP_GROUP;
use crate::mutation::mutated;
use crate::recovery::procedures::{
    DescribeReplicas, Description, FindResponding, ReplicaState, SILENCE_TIMEOUTS,
};
use crate::router::Router;
use crate::timer::sleep;

/// Timeout of an inventory's call, in multiples of `request_deadline`. The called host itself waits
/// up to twice that deadline.
const CALL_DEADLINES: u32 = 3;

/// The state of the replicas on the live hosts.
pub(super) struct ReplicaInventory {
    /// The hosts of the map that are not lost, sorted by id.
    pub(super) live: Vec<NodeId>,
    replicas: BTreeMap<GroupId, BTreeMap<NodeId, Description>>,
}

/// Returns the newest map of all live hosts. Fails unless exactly the `lost` hosts of that map do
/// not respond.
pub(super) async fn newest_map(router: &Router, lost: &[NodeId]) -> Result<Arc<Map>, Error> {
    let context = &*router.context;
    let mut asked: BTreeSet<NodeId> = lost.iter().copied().chain([context.id]).collect();
    let deadline = context.after(context.config.request_deadline);
    let no_map = || {
        Error::unavailable(format!(
            "host {} has no map; call a host that has kept its disk",
            context.id
        ))
    };
    let mut map = context
        .map_where(deadline, |map| map.epoch() > 0)
        .await?
        .ok_or_else(no_map)?;
    // A newer map may list further hosts, and may no longer list a host that does not respond.
    let mut silent = Vec::new();
    loop {
        let hosts: Vec<NodeId> = map.hosts().filter(|host| asked.insert(*host)).collect();
        if hosts.is_empty() {
            break;
        }
        let responses = join_all(hosts.iter().map(|host| responds(context, *host))).await;
        for (host, has_responded) in hosts.into_iter().zip(responses) {
            if !has_responded {
                silent.push(host);
            }
        }
        map = context.latest.get();
    }
    if let Some(host) = silent.into_iter().find(|host| map.has_host(*host)) {
        return Err(Error::unavailable(format!(
            "host {host} does not respond; start it, or declare it lost"
        )));
    }
    if let Some(host) = lost
        .iter()
        .chain([&context.id])
        .find(|host| !map.has_host(**host))
    {
        return Err(Error::refused(format!(
            "there is no host {host}; name only hosts of the map"
        )));
    }
    // Each live host probes, because a host may be cut off from the caller only.
    let deadline = context.after(
        context.config.request_deadline * CALL_DEADLINES
            + context.config.probe_timeout * SILENCE_TIMEOUTS,
    );
    let probe = |host| {
        router.call(
            host,
            FindResponding {
                hosts: lost.to_vec(),
            },
            deadline,
        )
    };
    let responding =
        try_join_all(map.hosts().filter(|host| !lost.contains(host)).map(probe)).await?;
    let responding = responding
        .into_iter()
        .flatten()
        .chain(lost.contains(&context.id).then_some(context.id))
        .next();
    match responding {
        Some(host) => Err(Error::refused(format!(
            "host {host} responds, so it is not lost; stop it, or omit it"
        ))),
        None => Ok(context.latest.get()),
    }
}

/// Fetches a newer map from `host`, with several attempts. Returns true if the host has responded.
async fn responds(context: &HostContext, host: NodeId) -> bool {
    let deadline = context.after(context.config.probe_timeout * SILENCE_TIMEOUTS);
    while !fetch_map(context, host, context.latest.get().epoch()).await {
        if context.clock.now() >= deadline {
            return false;
        }
        sleep(&*context.clock, context.config.probe_timeout / 4).await;
    }
    true
}

impl ReplicaInventory {
    /// Asks every live host of `map` for its replicas, once that host has applied `map`.
    pub(super) async fn take(
        router: &Router,
        map: &Map,
        lost: &[NodeId],
        is_linearizable: bool,
    ) -> Result<Self, Error> {
        let context = &*router.context;
        let live: Vec<NodeId> = map.hosts().filter(|host| !lost.contains(host)).collect();
        let describe = |host| async move {
            let mut replicas = Vec::new();
            let mut next = Some(MAP_GROUP);
            while let Some(first) = next {
                let request = DescribeReplicas {
                    caller: context.id,
                    epoch: map.epoch(),
                    first,
                    is_linearizable,
                };
                let deadline = context.after(context.config.request_deadline * CALL_DEADLINES);
                let (page, following) = router.call(host, request, deadline).await?;
                replicas.extend(
                    page.into_iter()
                        .map(|(group, description)| (group, host, description)),
                );
                next = following.filter(|following| *following > first);
            }
            Ok::<_, Error>(replicas)
        };
        let mut replicas = BTreeMap::<GroupId, BTreeMap<_, _>>::new();
        for (group, host, description) in try_join_all(live.iter().copied().map(describe))
            .await?
            .into_iter()
            .flatten()
        {
            replicas.entry(group).or_default().insert(host, description);
        }
        Ok(Self { live, replicas })
    }

    /// Returns the readable replicas of `group`.
    pub(super) fn states(&self, group: GroupId) -> impl Iterator<Item = (NodeId, &ReplicaState)> {
        let replicas = self.replicas.get(&group).into_iter().flatten();
        replicas.filter_map(|(host, description)| Some((*host, description.as_ref().ok()?)))
    }

    /// Returns the hosts whose replicas of `group` have entries, or cannot be read.
    pub(super) fn holders(&self, group: GroupId) -> Vec<NodeId> {
        let holds = |description: &Description| match description {
            Ok(state) => state.last_index() > Index::ZERO,
            Err(_) => true,
        };
        let replicas = self.replicas.get(&group).into_iter().flatten();
        replicas
            .filter_map(|(host, description)| holds(description).then_some(*host))
            .collect()
    }

    /// Returns the [`holders`](Self::holders) of each partition's group that has any.
    pub(super) fn all_holders(&self) -> BTreeMap<GroupId, Vec<NodeId>> {
        let groups = self
            .replicas
            .keys()
            .filter(|group| Map::is_partition_id(**group));
        groups
            .map(|group| (*group, self.holders(*group)))
            .filter(|(_, hosts)| !hosts.is_empty())
            .collect()
    }

    /// Returns the replica of `group` that was read linearizably, or else the most advanced
    /// replica.
    pub(super) fn best(&self, group: GroupId) -> Option<(NodeId, &ReplicaState)> {
        if mutated("recovery/least-advanced-survivor") {
            return self
                .states(group)
                .min_by_key(|(_, state)| (!state.is_current, state.position));
        }
        self.states(group)
            .max_by_key(|(_, state)| (state.is_current, state.position))
    }

    /// Fails if a replica of `group` cannot be read. The replica may have more entries than the
    /// others.
    pub(super) fn check_readable(&self, group: GroupId) -> Result<(), Error> {
        for (host, description) in self.replicas.get(&group).into_iter().flatten() {
            if let Err(why) = description {
                return Err(Error::unavailable(format!(
                    "the replica of group {group} on host {host} cannot be read ({why}); repair that host, or stop it and declare it lost"
                )));
            }
        }
        Ok(())
    }

    /// Returns true if the group can never decide anything again with the live hosts alone.
    pub(super) fn is_lost(&self, group: GroupId, placement: &Placement) -> bool {
        match placement.stage {
            Stage::Frozen => true,
            // The reconciler bootstraps the group again, if a majority of its hosts lives.
            Stage::Bootstrapping => {
                !placement
                    .initial_members()
                    .iter()
                    .all(|host| self.live.contains(host))
                    && !placement.is_majority(&self.live)
            }
            _ => !self
                .states(group)
                .any(|(host, state)| self.can_be_elected(group, host, state)),
        }
    }

    /// Returns true if a quorum of the candidate's voters has its recorded stores, and would vote
    /// for the candidate.
    fn can_be_elected(&self, group: GroupId, host: NodeId, candidate: &ReplicaState) -> bool {
        let would_vote = |&&(voter, store): &&(NodeId, Option<u128>)| {
            let state = self
                .replicas
                .get(&group)
                .and_then(|replicas| replicas.get(&voter)?.as_ref().ok());
            let Some(state) = state else {
                return false;
            };
            let has_its_log = match store {
                Some(recorded) => recorded == state.store,
                None => state.last_index() > Index::ZERO,
            };
            has_its_log && state.position <= candidate.position
        };
        let has_majority =
            |voters: &Vec<_>| 2 * voters.iter().filter(would_vote).count() > voters.len();
        // Voters of the map that have all lost their disks form a new cluster without a map.
        (group != MAP_GROUP || candidate.is_current)
            && candidate
                .electorates
                .iter()
                .flatten()
                .any(|voter| voter.0 == host && would_vote(&voter))
            && candidate.electorates.iter().all(has_majority)
    }
}
