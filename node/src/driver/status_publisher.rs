//! [`StatusPublisher`]: publishes a node's status to its handles, and logs changes of role and
//! leader.

use std::time::Duration;

use quorate_consensus_api::{
    Engine, EngineStatus, Generation, Index, NodeId, PeerConnection, Role, StopCause, Time,
    Transport,
};
use quorate_replica::internal::{UpgradeInternals, log_field};
use quorate_replica::{Replica, Status, Upgrade};
use tokio::sync::watch;

use crate::handle::shared_status::{SharedStatus, StatusDetails};

/// Publishes a node's [`Status`] at a limited rate.
pub(crate) struct StatusPublisher {
    channel: StatusChannel,
    /// The key of the last published status.
    published: Option<StatusKey>,
    /// The earliest time at which changed indexes are published again.
    next: Time,
    /// Whether the status has changed since it was published.
    stale: bool,
    /// The time after which the fields outside [`StatusKey`] are refreshed.
    refresh_at: Time,
    /// Number of connection events so far. A new value makes the status stale.
    connections: u64,
}

/// The sending ends of the watch channels that the handles read.
struct StatusChannel {
    status: watch::Sender<Status>,
    details: watch::Sender<StatusDetails>,
}

/// The parts of a status that are compared to detect a change.
#[derive(Clone, Copy, PartialEq, Eq)]
struct StatusKey {
    engine_status: EngineStatus,
    applied: Index,
    snapshot: Index,
    /// Number of warnings so far.
    warnings: u64,
    /// The counters of changes in the members' versions and in leader placement, the
    /// coordinator, and whether the replica has diverged.
    details: (u64, u64, Option<NodeId>, bool),
    /// The counter of the transport's connection events.
    connections: u64,
}

impl StatusKey {
    fn of<E: Engine, P, R>(replica: &Replica<E, P, R>, connections: u64) -> Self {
        Self {
            engine_status: replica.standing(),
            applied: replica.applied_index(),
            snapshot: replica.snapshot_index(),
            warnings: replica.noted(),
            details: (
                replica.upgrade_changes(),
                replica.placement_changes(),
                replica.coordinator(),
                replica.is_diverged(),
            ),
            connections,
        }
    }

    /// Returns the fields whose changes are published at once, and logged.
    const fn role_and_leader(&self) -> (Role, Option<NodeId>) {
        (self.engine_status.role, self.engine_status.leader)
    }

    const fn generation(&self) -> Generation {
        self.engine_status.generation
    }
}

/// Maximum lag of the published indexes. Changes of role, leader, generation and cluster version
/// are published at once.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(5);
/// Minimum interval between refreshes of the fields that change without an entry, such as peer
/// progress and connection errors. The refresh happens at the next event, such as a leader's
/// heartbeat. It sets no timer.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

impl StatusPublisher {
    /// Returns a publisher, and the receivers for the node's handles.
    pub(crate) fn new(status: Status, upgrade: Upgrade) -> (Self, SharedStatus) {
        let details = watch::Sender::new(StatusDetails {
            upgrade,
            placement: None,
            engine_priority: 0,
            coordinator: None,
            is_diverged: false,
        });
        let channel = StatusChannel {
            status: watch::Sender::new(status),
            details,
        };
        let shared = SharedStatus::new(channel.status.subscribe(), channel.details.subscribe());
        (
            Self {
                channel,
                published: None,
                next: Time::ZERO,
                stale: false,
                refresh_at: Time::ZERO,
                connections: 0,
            },
            shared,
        )
    }

    /// Returns the time at which a pending change must be published.
    pub(crate) const fn due(&self) -> Time {
        if self.stale { self.next } else { Time::MAX }
    }

    /// Records a connection event from the transport.
    pub(crate) const fn connection_changed(&mut self) {
        self.connections += 1;
    }

    /// Publishes the status if that is due. Returns whether it was due, in which case the gauges
    /// are due too.
    pub(crate) fn publish_if_due<E: Engine, P, R>(
        &mut self,
        replica: &Replica<E, P, R>,
        transport: &dyn Transport,
        now: Time,
    ) -> bool {
        let current = StatusKey::of(replica, self.connections);
        let Some(published) = self
            .published
            .filter(|published| published.role_and_leader() == current.role_and_leader())
        else {
            log_role(replica, now, self.published);
            self.publish(replica, transport, now, current);
            return true;
        };
        self.stale = published != current;
        let is_urgent =
            published.generation() != current.generation() || published.details != current.details;
        if self.stale
            && replica.is_hosted()
            && now < self.refresh_at
            && self.update_indexes(replica, current)
        {
            return false;
        }
        let due = self.stale && (now >= self.next || is_urgent);
        let refreshes = !self.stale && now >= self.refresh_at;
        if due {
            self.publish(replica, transport, now, current);
        } else if refreshes {
            self.refresh_at = now + REFRESH_INTERVAL;
            let status = status_of(replica, transport.peers());
            self.channel.status.send_if_modified(|published| {
                let has_changed = *published != status;
                *published = status;
                has_changed
            });
        }
        due || refreshes
    }

    /// Updates the published status in place, if only the indexes have changed and no watcher has
    /// to be notified. Returns whether it did.
    ///
    /// A group of a host may get one write in [`PUBLISH_INTERVAL`] or fewer. A new status and a
    /// timer would then be needed for each write.
    fn update_indexes<E: Engine, P, R>(
        &mut self,
        replica: &Replica<E, P, R>,
        current: StatusKey,
    ) -> bool {
        let StatusKey {
            engine_status: EngineStatus { last, commit, .. },
            applied,
            ..
        } = current;
        let with_indexes = |key: StatusKey| StatusKey {
            engine_status: EngineStatus {
                last,
                commit,
                ..key.engine_status
            },
            applied,
            ..key
        };
        if self.published.map(with_indexes) != Some(current) || self.channel.is_watched() {
            return false;
        }
        self.channel.status.send_if_modified(|status| {
            if !status.membership.is_clone_of(replica.engine().membership()) {
                return false;
            }
            status.last = last;
            status.commit = commit;
            status.applied = applied;
            status.removed = replica.removal();
            status.peers.clear();
            replica.progress(&mut status.peers);
            self.published = Some(current);
            self.stale = false;
            // Check again under the lock, because a new watcher may have read the previous indexes.
            self.channel.is_watched()
        });
        !self.stale
    }

    fn publish<E: Engine, P, R>(
        &mut self,
        replica: &Replica<E, P, R>,
        transport: &dyn Transport,
        now: Time,
        published: StatusKey,
    ) {
        self.next = now + PUBLISH_INTERVAL;
        if self
            .published
            .is_none_or(|before| before.details != published.details)
        {
            let upgrade = replica.upgrade();
            if let Some(refuses) = upgrade.refuses_old_members() {
                transport.refuse_old_members(refuses);
            }
            let placement = replica.leader_placement();
            let engine_priority = replica.engine().priority();
            self.channel.details.send_replace(StatusDetails {
                upgrade,
                placement,
                engine_priority,
                coordinator: replica.coordinator(),
                is_diverged: replica.is_diverged(),
            });
        }
        self.channel.set(status_of(replica, transport.peers()));
        self.published = Some(published);
        self.stale = false;
        self.refresh_at = self.next.max(now + REFRESH_INTERVAL);
    }

    /// Publishes the final status of a node that stops.
    pub(crate) fn publish_end<E: Engine, P, R>(
        &self,
        replica: &Replica<E, P, R>,
        cause: &StopCause,
    ) {
        self.channel
            .set(stopped_status(status_of(replica, Vec::new()), cause));
        log_end(replica.identity().node, cause);
    }

    /// Adds the stop cause to the last published status, unless it has a cause. Use it when the
    /// replica cannot be read.
    pub(crate) fn end(&self, cause: &StopCause) {
        self.channel.end(cause);
    }
}

impl StatusChannel {
    /// Returns whether any receiver exists besides that of the [`SharedStatus`], which never waits
    /// for a change.
    fn is_watched(&self) -> bool {
        self.status.receiver_count() > 1
    }

    fn set(&self, status: Status) {
        self.status.send_replace(status);
    }

    fn end(&self, cause: &StopCause) {
        let is_first_stop = self.status.send_if_modified(|status| {
            let is_first_stop = status.stopped.is_none();
            if is_first_stop {
                *status = stopped_status(status.clone(), cause);
            }
            is_first_stop
        });
        if is_first_stop {
            let node = self.status.borrow().node;
            log_end(node, cause);
        }
    }
}

impl Drop for StatusChannel {
    /// Publishes a stop cause for a task that was dropped before it could do so.
    fn drop(&mut self) {
        self.end(&StopCause::RuntimeGone);
    }
}

/// Returns the status of a stopped node, which does not lead and has no connections.
fn stopped_status(status: Status, cause: &StopCause) -> Status {
    let role = match status.role {
        Role::Peer | Role::Learner => status.role,
        _ => Role::Follower,
    };
    let leader = status.leader.filter(|leader| *leader != status.node);
    let peers = Vec::new();
    let connections = Vec::new();
    let stopped = Some(cause.clone());
    Status {
        role,
        leader,
        peers,
        connections,
        stopped,
        ..status
    }
}

fn log_end(node: NodeId, cause: &StopCause) {
    let node = log_field(node);
    match cause {
        StopCause::ShutDown => {}
        // This is normal for a process that exits without a shutdown.
        StopCause::RuntimeGone => tracing::info!(node, "the node stops: {cause}"),
        _ => tracing::error!(node, "the node stops: {cause}"),
    }
}

/// Returns the current status of `replica`.
pub(crate) fn status_of<E: Engine, P, R>(
    replica: &Replica<E, P, R>,
    connections: Vec<PeerConnection>,
) -> Status {
    let engine_status = replica.standing();
    let mut peers = Vec::new();
    replica.progress(&mut peers);
    Status {
        node: replica.identity().node,
        engine: E::NAME,
        role: engine_status.role,
        generation: engine_status.generation,
        leader: engine_status.leader,
        last: engine_status.last,
        commit: engine_status.commit,
        applied: replica.applied_index(),
        snapshot: replica.snapshot_index(),
        membership: replica.engine().membership().clone(),
        peers,
        connections,
        refused_stores: replica.refused_stores(),
        removed: replica.removal(),
        warnings: replica.warnings().to_vec(),
        snapshot_failure: replica.snapshot_failure().map(str::to_owned),
        stopped: None,
    }
}

/// Logs a change of role or leader. Recordings of a cluster are built from these fields. `starts`
/// marks the first line of a process.
fn log_role<E: Engine, P, R>(replica: &Replica<E, P, R>, now: Time, published: Option<StatusKey>) {
    // When a host fails, thousands of groups change their leader. The other hosts log that once, so
    // groups log at debug level.
    macro_rules! log {
        ($($line:tt)*) => {
            if replica.is_hosted() { tracing::debug!($($line)*) } else { tracing::info!($($line)*) }
        };
    }
    let engine_status = replica.standing();
    let node = log_field(replica.identity().node);
    let generation = engine_status.generation;
    let commit = engine_status.commit.0;
    let role = engine_status.role.as_str();
    let starts = published.is_none().then_some(true);
    let mut has_lost_leadership = false;
    if let Some(published) = published
        && published.engine_status.role == Role::Leader
        && engine_status.role != Role::Leader
    {
        has_lost_leadership = true;
        let led = published.generation();
        let cause = replica.why_leadership_ended(now, led);
        log!(node, generation = %led, role, commit, "lost leadership: {cause}");
    }
    let message = match (engine_status.role, engine_status.leader) {
        (Role::Leader, _) => "became leader".to_owned(),
        (Role::Peer, _) => "became a member; this engine has no leader".to_owned(),
        (Role::Candidate, _) => "started an election".to_owned(),
        (Role::Learner, Some(leader)) if leader == replica.identity().node => {
            "became a learner; this engine has no leader".to_owned()
        }
        (_, Some(leader)) => format!("follows leader {leader}"),
        (_, None) if has_lost_leadership => return,
        (_, None) => "no leader".to_owned(),
    };
    log!(node, %generation, role, commit, starts, "{message}");
}
