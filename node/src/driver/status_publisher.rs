//! [`StatusPublisher`]: shows a node's status to its handles, and logs the changes that matter to operators.

use std::time::Duration;

use consensus_api::{Engine, EngineStatus, Generation, Index, NodeId, PeerConnection, Role, Time, Transport};
use tokio::sync::watch;

use crate::handle::shared_status::SharedStatus;
use replica::Replica;
use replica::Upgrade;
use replica::{RUNTIME_GONE, SHUT_DOWN, Status};

pub(crate) struct StatusPublisher {
    channel: StatusChannel,
    shown: Option<Published>,
    next: Time,
    stale: bool,
    /// When the parts that are not compared are read again.
    look: Time,
    connections: u64,
}

/// The node's end of what its handles read.
struct StatusChannel {
    status: watch::Sender<Status>,
    upgrade: watch::Sender<Upgrade>,
}

/// The parts of a status that are compared to see whether it has changed.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Published {
    standing: EngineStatus,
    applied: Index,
    snapshot: Index,
    notes: u64,
    /// Counts changes in what is known of the members' versions.
    upgrades: u64,
    /// Counts what the transport has reported about its connections.
    connections: u64,
}

impl Published {
    fn of<E: Engine, P, R>(replica: &Replica<E, P, R>, connections: u64) -> Self {
        Self {
            standing: replica.standing(),
            applied: replica.applied_index(),
            snapshot: replica.snapshot_index(),
            notes: replica.noted(),
            upgrades: replica.upgrade_changes(),
            connections,
        }
    }

    /// What is published at once, and logged.
    const fn role_and_leader(&self) -> (Role, Option<NodeId>) {
        (self.standing.role, self.standing.leader)
    }

    const fn generation(&self) -> Generation {
        self.standing.generation
    }
}

/// The published status lags behind the log by up to this. Changes of role, and agreements of the members, are published at once.
const SHOWN_EVERY: Duration = Duration::from_millis(5);
/// What changes without an entry, such as the progress of peers and why they are unreachable, is looked at again at the first event after
/// so long. A leader's own heartbeats are such events; no task is woken for it.
const LOOKED_AT_EVERY: Duration = Duration::from_millis(100);

impl StatusPublisher {
    /// Returns a publisher, and the receivers for the node's handles.
    pub(crate) fn new(status: Status, upgrade: Upgrade) -> (Self, SharedStatus) {
        let channel =
            StatusChannel { status: watch::Sender::new(status), upgrade: watch::Sender::new(upgrade) };
        let shared = SharedStatus::new(channel.status.subscribe(), channel.upgrade.subscribe());
        (
            Self { channel, shown: None, next: Time::ZERO, stale: false, look: Time::ZERO, connections: 0 },
            shared,
        )
    }

    /// Returns the time at which a pending change must be published.
    pub(crate) const fn due(&self) -> Time {
        if self.stale { self.next } else { Time::MAX }
    }

    /// The transport has reported something about a connection.
    pub(crate) const fn connection_changed(&mut self) {
        self.connections += 1;
    }

    /// Publishes the status if it is due. Returns whether it was.
    pub(crate) fn publish_if_due<E: Engine, P, R>(
        &mut self,
        replica: &Replica<E, P, R>,
        transport: &impl Transport,
        now: Time,
    ) -> bool {
        let current = Published::of(replica, self.connections);
        let Some(shown) = self.shown.filter(|shown| shown.role_and_leader() == current.role_and_leader())
        else {
            log_standing(replica, now, self.shown);
            self.publish(replica, transport, now, current);
            return true;
        };
        self.stale = shown != current;
        let is_urgent = shown.generation() != current.generation() || shown.upgrades != current.upgrades;
        let due = self.stale && (now >= self.next || is_urgent);
        if due {
            self.publish(replica, transport, now, current);
        } else if !self.stale && now >= self.look {
            self.look = now + LOOKED_AT_EVERY;
            let status = status_of(replica, transport.peers());
            self.channel.status.send_if_modified(|shown| {
                let is_news = *shown != status;
                *shown = status;
                is_news
            });
        }
        due
    }

    fn publish<E: Engine, P, R>(
        &mut self,
        replica: &Replica<E, P, R>,
        transport: &impl Transport,
        now: Time,
        shown: Published,
    ) {
        self.next = now + SHOWN_EVERY;
        if self.shown.is_none_or(|before| before.upgrades != shown.upgrades) {
            self.channel.upgrade.send_replace(replica.upgrade());
        }
        self.channel.set(status_of(replica, transport.peers()));
        self.shown = Some(shown);
        self.stale = false;
        self.look = self.next.max(now + LOOKED_AT_EVERY);
    }

    /// The node stops: publishes its last status.
    pub(crate) fn publish_end<E: Engine, P, R>(&self, replica: &Replica<E, P, R>, cause: &str) {
        self.channel.set(ended(status_of(replica, Vec::new()), cause));
        log_end(replica.identity().node, cause);
    }

    /// The node ends, and its replica cannot be read: adds the cause to the last status, unless the node has ended before.
    pub(crate) fn end(&self, cause: &str) {
        self.channel.end(cause);
    }
}

impl StatusChannel {
    fn set(&self, status: Status) {
        self.status.send_replace(status);
    }

    fn end(&self, cause: &str) {
        let ends = self.status.send_if_modified(|status| {
            let ends = status.stopped.is_none();
            if ends {
                *status = ended(status.clone(), cause);
            }
            ends
        });
        if ends {
            let node = self.status.borrow().node;
            log_end(node, cause);
        }
    }
}

impl Drop for StatusChannel {
    /// A task that is dropped had no time to report its end.
    fn drop(&mut self) {
        self.end(RUNTIME_GONE);
    }
}

/// A node that has stopped does not lead, and has no connections.
fn ended(status: Status, cause: &str) -> Status {
    let role = if status.role == Role::Peer { Role::Peer } else { Role::Follower };
    let role = if status.role == Role::Learner { Role::Learner } else { role };
    let leader = status.leader.filter(|leader| *leader != status.node);
    let (peers, connections, stopped) = (Vec::new(), Vec::new(), Some(cause.into()));
    Status { role, leader, peers, connections, stopped, ..status }
}

fn log_end(node: NodeId, cause: &str) {
    match cause {
        SHUT_DOWN => {}
        // Usual for a process that ends without a shutdown.
        RUNTIME_GONE => tracing::info!(node = node.0, "the node stops: {cause}"),
        cause => tracing::error!(node = node.0, "the node stops: {cause}"),
    }
}

pub(crate) fn status_of<E: Engine, P, R>(
    replica: &Replica<E, P, R>,
    connections: Vec<PeerConnection>,
) -> Status {
    let standing = replica.standing();
    let mut peers = Vec::new();
    replica.engine().progress(&mut peers);
    Status {
        node: replica.identity().node,
        engine: E::NAME,
        role: standing.role,
        generation: standing.generation,
        leader: standing.leader,
        last: standing.last,
        commit: standing.commit,
        applied: replica.applied_index(),
        snapshot: replica.snapshot_index(),
        membership: replica.engine().membership().clone(),
        peers,
        connections,
        refused_stores: replica.refused_stores(),
        removed: replica.removal(),
        notes: replica.notes().to_vec(),
        stopped: None,
    }
}

/// Logs the node's role and leader. The fields are what a recording of the cluster is made of: `starts` is in the first line of a process.
fn log_standing<E: Engine, P, R>(replica: &Replica<E, P, R>, now: Time, shown: Option<Published>) {
    // When a host dies, thousands of groups change their leader. The others log that once.
    macro_rules! log {
        ($($line:tt)*) => {
            if replica.is_hosted() { tracing::debug!($($line)*) } else { tracing::info!($($line)*) }
        };
    }
    let standing = replica.standing();
    let (node, generation, commit) = (replica.identity().node.0, standing.generation, standing.commit.0);
    let (role, starts) = (standing.role.as_str(), shown.is_none().then_some(true));
    let led = shown.filter(|shown| shown.standing.role == Role::Leader && standing.role != Role::Leader);
    if let Some(led) = led.map(|shown| shown.generation()) {
        let cause = replica.why_leadership_ended(now, led);
        log!(node, generation = %led, role, commit, "lost leadership: {cause}");
    }
    let what = match (standing.role, standing.leader) {
        (Role::Leader, _) => "became leader".to_owned(),
        (Role::Peer, _) => "became a member; this engine has no leader".to_owned(),
        (Role::Candidate, _) => "started an election".to_owned(),
        (_, Some(leader)) => format!("follows leader {leader}"),
        (_, None) if led.is_some() => return,
        (_, None) => "no leader".to_owned(),
    };
    log!(node, %generation, role, commit, starts, "{what}");
}
