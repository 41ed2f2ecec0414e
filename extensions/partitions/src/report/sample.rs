//! [`Sample`]: the procedure by which a host describes its own replicas, one page at a time.
//!
//! A sample reads only published status and local state. It sends no message in any group, so
//! quiescent groups stay quiescent.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate_consensus_api::{Generation, GroupId, Index, NodeId, Role};
use quorate_lock::ignore_poison;
use quorate_node::internal::{AnyNode, NodeInternals};
use quorate_node::{ReadLevel, Status};
use serde::{Deserialize, Serialize};

use crate::context::HostContext;
use crate::erased::ShardHandle;
use crate::error::Error;
use crate::impediment::Impediment;
use crate::map_group::MAP_GROUP;
use crate::report::ReplicaRole;
use crate::router::Router;
use crate::rpc::procedure::Procedure;
use crate::statistics::{PlannerReport, Requests};
use crate::timer::{cancel_on, sleep};

/// Maximum number of partition replicas in a page. A page has fewer if the frame size limit
/// requires it.
const PAGE_REPLICAS_MAX: usize = 2048;
/// Bytes of a frame that are reserved for the header of the response.
const HEADER_BYTES: usize = 128;

/// A request for the replicas from the group `first` on.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(super) first: GroupId,
    /// Whether to measure the sizes of the states.
    pub(super) with_sizes: bool,
}

/// A host's description of itself and of some of its replicas.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(super) zone: Option<String>,
    pub(super) leader_rank: Option<u32>,
    pub(super) planner: Option<PlannerReport>,
    /// The period in which the replicas' requests were counted.
    pub(super) period: Duration,
    /// The replicas, sorted by group.
    pub(super) replicas: Vec<ReplicaSample>,
    /// The first group of the next page, or `None` on the last page.
    pub(super) next: Option<GroupId>,
}

/// A replica's own view of its state.
#[derive(Serialize, Deserialize)]
pub(super) struct ReplicaSample {
    pub(super) group: GroupId,
    pub(super) role: ReplicaRole,
    pub(super) generation: Generation,
    pub(super) leader: Option<NodeId>,
    pub(super) commit: Index,
    pub(super) applied: Index,
    /// The voters. During a membership change, these are the old voters and the new voters.
    pub(super) voters: Vec<NodeId>,
    /// On a leader, the members that have not stored all committed entries, each with the number of
    /// missing entries.
    pub(super) unsynced: Vec<(NodeId, u64)>,
    /// The reason why the replica is down.
    pub(super) problem: Option<String>,
    /// The requests that the replica has executed in `Page::period`.
    pub(super) requests: Requests,
    pub(super) bytes: Option<u64>,
    pub(super) stuck_locks: u64,
    #[serde(skip)]
    pub(super) impediments: Vec<Impediment>,
}

impl ReplicaSample {
    fn of(group: GroupId, replica: &AnyNode, requests: Requests) -> Self {
        let status = replica.status();
        let leader = if status.is_leaderless() {
            replica.coordinator()
        } else {
            status.leader
        };
        let Status {
            node,
            generation,
            commit,
            applied,
            membership,
            ..
        } = status;
        let has_lost_log = status
            .refused_stores
            .iter()
            .any(|refusal| refusal.node == node);
        let problem = match status.stopped {
            Some(cause) => Some(format!("the replica has stopped: {cause}")),
            None if replica.is_diverged() => {
                Some("the replica's state has differed from that of other replicas".to_owned())
            }
            None => has_lost_log
                .then(|| "the replica has lost its log, and waits to be added again".to_owned()),
        };
        let role = match status.role {
            _ if problem.is_some() => ReplicaRole::Down,
            Role::Leader => ReplicaRole::Leader,
            Role::Peer if leader == Some(node) => ReplicaRole::Leader,
            _ if !membership.is_voter(node) => ReplicaRole::Learner,
            Role::Candidate => ReplicaRole::Candidate,
            _ => ReplicaRole::Follower,
        };
        let outgoing = membership
            .outgoing()
            .iter()
            .filter(|voter| !membership.voters().contains(voter));
        let voters = membership
            .voters()
            .iter()
            .chain(outgoing)
            .copied()
            .collect();
        let behind = status.peers.iter().filter(|peer| peer.matched < commit);
        let unsynced = behind
            .map(|peer| (peer.peer, commit.0 - peer.matched.0))
            .collect();
        Self {
            group,
            role,
            generation,
            leader,
            commit,
            applied,
            voters,
            unsynced,
            problem,
            requests,
            bytes: None,
            stuck_locks: 0,
            impediments: Vec::new(),
        }
    }
}

impl Procedure for Sample {
    const ID: u16 = 43;

    /// The page, and the impediments of each of its replicas.
    type Output = (Page, Vec<Vec<Impediment>>);

    async fn serve(self, router: &Router) -> Result<Self::Output, Error> {
        let context = &*router.context;
        let mut replicas: Vec<(GroupId, ShardHandle)> = {
            let all = ignore_poison(context.replicas.read());
            let page = all.range(self.first..).take(PAGE_REPLICAS_MAX + 1);
            page.map(|(group, replica)| (*group, replica.clone()))
                .collect()
        };
        let next = replicas.get(PAGE_REPLICAS_MAX).map(|(group, _)| *group);
        replicas.truncate(PAGE_REPLICAS_MAX);
        let (period, requests) = context.statistics.recent_requests(context.clock.now());
        let sample = |group, replica: &AnyNode| {
            ReplicaSample::of(
                group,
                replica,
                requests.get(&group).copied().unwrap_or_default(),
            )
        };
        let mut samples: Vec<_> = replicas
            .iter()
            .map(|(group, replica)| sample(*group, replica))
            .collect();
        read_states(context, &replicas, &mut samples, self.with_sizes).await;
        let mut page = Page {
            period,
            replicas: samples,
            next,
            ..Page::default()
        };
        if self.first == MAP_GROUP {
            page.replicas
                .insert(0, sample(MAP_GROUP, &context.map_replica().erased()));
            page.zone = context.statistics.zones().get(&context.id).cloned();
            page.leader_rank = context
                .statistics
                .leader_rank(context.map_replica().engine_priority());
            page.planner = context
                .statistics
                .planner()
                .clone()
                .filter(|_| context.leads(MAP_GROUP));
        }
        page.shrink_to(context.rpc.frame_bytes_max().saturating_sub(HEADER_BYTES));
        let impediments = page.impediments();
        Ok((page, impediments))
    }
}

impl Page {
    /// Returns the impediments of each replica.
    fn impediments(&self) -> Vec<Vec<Impediment>> {
        self.replicas
            .iter()
            .map(|replica| replica.impediments.clone())
            .collect()
    }

    /// Leaves replicas to the next page until the encoding fits into `bytes_max`, or only one
    /// replica is left.
    pub(super) fn shrink_to(&mut self, bytes_max: usize) {
        while self.replicas.len() > 1
            && postcard::to_stdvec(&(&*self, self.impediments()))
                .is_ok_and(|bytes| bytes.len() > bytes_max)
        {
            self.next = self
                .replicas
                .drain(self.replicas.len() / 2..)
                .next()
                .map(|replica| replica.group);
        }
    }
}

/// Reads the stuck locks, the impediments and the sizes of the replicas that do not follow another
/// leader. Omits the values that take longer than `probe_timeout`, so that a busy state machine
/// does not hide the state of the others.
async fn read_states(
    context: &HostContext,
    replicas: &[(GroupId, ShardHandle)],
    samples: &mut [ReplicaSample],
    with_sizes: bool,
) {
    let now = context.clock.now();
    let wall = context.clock.wall();
    let is_read = |sample: &ReplicaSample| {
        sample.problem.is_none() && sample.leader.is_none_or(|leader| leader == context.id)
    };
    let selected = replicas
        .iter()
        .zip(samples)
        .filter(|(_, sample)| is_read(sample));
    let reads = selected.map(|((_, replica), sample)| async move {
        let read = replica.read_at(ReadLevel::AtLeast(Index::ZERO), move |shard| {
            (shard.stuck_locks(wall), shard.impediments(wall))
        });
        let (stuck_locks, impediments) = read.await.unwrap_or_default();
        sample.stuck_locks = stuck_locks;
        sample.impediments = impediments;
        if with_sizes {
            sample.bytes = replica.size_bytes(now).await.ok();
        }
    });
    let reads: FuturesUnordered<_> = reads.collect();
    cancel_on(
        sleep(&*context.clock, context.config.probe_timeout),
        reads.count(),
    )
    .await;
}
