//! The RPCs of a recovery.

use futures::future::join_all;
use quorate_consensus_api::{Generation, GroupId, Index, Membership, NodeId, StateMachine};
use quorate_node::internal::NodeInternals;
use quorate_node::{Node, ReadLevel};
use serde::{Deserialize, Serialize};

use crate::context::HostContext;
use crate::erased::ShardHandle;
use crate::error::Error;
use crate::gossip::fetch_map;
use crate::map::Map;
use crate::map::machine::MapMachine;
use crate::map::placement::Stage;
use crate::map_group::MAP_GROUP;
use crate::reconciler::split::copy_to;
use crate::router::Router;
use crate::rpc::procedure::Procedure;
use crate::span::Span;
use crate::timer::sleep;

/// Maximum number of replicas in a response to [`DescribeReplicas`].
const PAGE_REPLICAS_MAX: usize = 64;
/// Time for which a host must not respond in order to count as lost, in multiples of
/// `probe_timeout`.
pub(super) const SILENCE_TIMEOUTS: u32 = 4;

/// A request to probe `hosts` repeatedly. The response is a host that has responded, if any.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindResponding {
    pub(super) hosts: Vec<NodeId>,
}

impl Procedure for FindResponding {
    const ID: u16 = 2;
    type Output = Option<NodeId>;

    async fn serve(self, router: &Router) -> Result<Option<NodeId>, Error> {
        let context = &*router.context;
        let end = context.after(context.config.probe_timeout * SILENCE_TIMEOUTS);
        while !self.hosts.is_empty() && context.clock.now() < end {
            if let Some(host) = context
                .hosts_where(&self.hosts, MAP_GROUP, |_| true)
                .await
                .first()
            {
                return Ok(Some(*host));
            }
            sleep(&*context.clock, context.config.probe_timeout / 4).await;
        }
        Ok(None)
    }
}

/// The state of a replica that is relevant to a recovery.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ReplicaState {
    /// The store ID of the replica's log.
    pub(super) store: u128,
    /// The generation and the index of the last entry. The highest value marks the most advanced
    /// replica.
    pub(super) position: (Generation, Index),
    pub(super) committed: Index,
    /// The voters and, during a membership change, the outgoing voters, each with its recorded
    /// store.
    pub(super) electorates: Vec<Vec<(NodeId, Option<u128>)>>,
    /// The keys that the replica serves.
    pub(super) span: Option<Span>,
    /// The keys from a split key on that the replica has sealed, and their new group.
    pub(super) sealed: Option<(GroupId, Span)>,
    /// True if `span` and `sealed` are final or were read linearizably. For group 0, true if the
    /// replica has a map of the newest generation.
    pub(super) is_current: bool,
}

impl ReplicaState {
    /// Returns the index of the last entry of the replica's log.
    pub(super) const fn last_index(&self) -> Index {
        self.position.1
    }
}

/// The state of a replica, or the reason why it cannot be read.
pub(super) type Description = Result<ReplicaState, String>;

/// A request for the replicas of a host from the group `first` on, once the host has applied the
/// map of `epoch`.
#[derive(Serialize, Deserialize)]
pub(crate) struct DescribeReplicas {
    /// The host that has the map of `epoch`.
    pub(super) caller: NodeId,
    pub(super) epoch: u64,
    pub(super) first: GroupId,
    /// Whether leaders read linearizably.
    pub(super) is_linearizable: bool,
}

impl Procedure for DescribeReplicas {
    const ID: u16 = 3;
    /// The replicas in ascending order, and the first group of the next page.
    type Output = (Vec<(GroupId, Description)>, Option<GroupId>);

    async fn serve(self, router: &Router) -> Result<Self::Output, Error> {
        let context = &*router.context;
        if context.latest.get().epoch() < self.epoch {
            fetch_map(context, self.caller, context.latest.get().epoch()).await;
        }
        let deadline = context.after(context.config.request_deadline);
        let map = context
            .map_where(deadline, |_| context.start_failures(self.epoch).is_some())
            .await?;
        let (Some(map), Some(failures)) = (map, context.start_failures(self.epoch)) else {
            return Err(Error::unavailable(format!(
                "host {} is still starting its replicas",
                context.id
            )));
        };
        let mut groups: Vec<GroupId> = context
            .replicas_mut()
            .keys()
            .chain(failures.keys())
            .copied()
            .collect();
        groups.push(MAP_GROUP);
        groups.retain(|group| *group >= self.first);
        groups.sort_unstable();
        groups.dedup();
        let next = groups.get(PAGE_REPLICAS_MAX).copied();
        let map = &*map;
        let failures = &failures;
        let is_linearizable = self.is_linearizable;
        let describe = |group| async move {
            let description = match context.replica(group) {
                Some(replica) => describe_shard(context, map, &replica, is_linearizable).await,
                None if group == MAP_GROUP => describe_map(map, &context.map_replica()).await,
                None => return Some((group, Err(failures.get(&group)?.clone()))),
            };
            Some((group, description.map_err(|error| error.to_string())))
        };
        let page = join_all(groups.into_iter().take(PAGE_REPLICAS_MAX).map(describe)).await;
        Ok((page.into_iter().flatten().collect(), next))
    }
}

/// Returns the position and the voters of a replica's log. The caller adds the keys.
async fn describe_log<M: StateMachine>(
    replica: &Node<M>,
) -> Result<ReplicaState, quorate_consensus_api::Error> {
    let position = replica.log_position().await?;
    let members = replica.status().membership;
    let with_stores = |members: &Membership, voters: &[NodeId]| {
        voters
            .iter()
            .map(|voter| (*voter, members.store(*voter).map(|store| store.0)))
            .collect()
    };
    let electorates = [members.voters(), members.outgoing()]
        .into_iter()
        .filter(|voters| !voters.is_empty());
    Ok(ReplicaState {
        store: position.store.0,
        position: (position.generation, position.last),
        committed: position.committed,
        electorates: electorates
            .map(|voters| with_stores(&members, voters))
            .collect(),
        span: None,
        sealed: None,
        is_current: false,
    })
}

async fn describe_map(
    map: &Map,
    replica: &Node<MapMachine>,
) -> Result<ReplicaState, quorate_consensus_api::Error> {
    let state = describe_log(replica).await?;
    let epoch = replica
        .read_internal(ReadLevel::AtLeast(state.committed), MapMachine::epoch)
        .await?;
    Ok(ReplicaState {
        is_current: epoch > 0 && Map::generation_of(epoch) == map.generation(),
        ..state
    })
}

/// Returns the log and the keys of a partition's replica. Only a leader reads linearizably.
async fn describe_shard(
    context: &HostContext,
    map: &Map,
    replica: &ShardHandle,
    is_linearizable: bool,
) -> Result<ReplicaState, quorate_consensus_api::Error> {
    let state = describe_log(replica).await?;
    let group = replica.group();
    let is_frozen = map.stage(group) == Some(Stage::Frozen);
    let confirms = is_linearizable && context.leads(group);
    let level = if confirms {
        ReadLevel::Linearizable
    } else {
        ReadLevel::AtLeast(state.committed)
    };
    let (span, sealed) = replica
        .read_at(level, |shard| (shard.span().cloned(), shard.sealed_to()))
        .await?;
    Ok(ReplicaState {
        span,
        sealed,
        is_current: is_frozen || confirms,
        ..state
    })
}

/// A request to bootstrap a new generation with this map. The receiving host bootstraps each
/// generation at most once.
#[derive(Serialize, Deserialize)]
pub(crate) struct BootstrapMap(pub(super) Map);

impl Procedure for BootstrapMap {
    const ID: u16 = 4;
    type Output = ();

    async fn serve(self, router: &Router) -> Result<(), Error> {
        let context = &*router.context;
        let generation = self.0.generation();
        if generation > Map::GENERATIONS_MAX {
            return Err(Error::refused(
                "the map was recovered too often; restore a backup onto a new cluster",
            ));
        }
        context.set_first_map(self.0);
        let deadline = context.after(context.config.request_deadline);
        let map = context
            .map_where(deadline, |map| map.generation() >= generation)
            .await?;
        map.map(drop).ok_or_else(|| {
            Error::unknown(format!(
                "host {} has not started the recovered map",
                context.id
            ))
        })
    }
}

/// A request to open the group `to` with the keys `span` of the receiving host's replica of `from`.
#[derive(Serialize, Deserialize)]
pub(crate) struct CopyKeys {
    pub(super) from: GroupId,
    pub(super) span: Span,
    pub(super) to: GroupId,
}

impl Procedure for CopyKeys {
    const ID: u16 = 5;
    type Output = ();

    async fn serve(self, router: &Router) -> Result<(), Error> {
        let context = &*router.context;
        let Self { from, span, to } = self;
        let gone = || {
            Error::unavailable(format!(
                "host {} has no replica of group {from}",
                context.id
            ))
        };
        // After a restart, the replica has to apply its log again.
        let source = context.replica(from).ok_or_else(gone)?;
        source
            .read_at(ReadLevel::AtLeast(source.status().commit), |_| ())
            .await?;
        copy_to(router, &source, &span, to).await
    }
}
