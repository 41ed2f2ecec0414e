//! [`HostShared`]: the state that the task of a [`Host`](crate::Host) shares with the drivers of
//! its groups. Group 0 is the host's first group, which uses the transport as a plain node does.
//!
//! The lock order is the order of the fields. A mailbox's lock comes last.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Waker;
use std::time::Duration;

use quorate_consensus_api::{
    Clock, Frame, GroupId, Lane, NodeId, Prng, SendError, StopCause, Time, Timing, Transport,
};
use quorate_lock::lock;
use tokio::sync::Notify;

use crate::handle::host_budget::HostBudget;
use crate::host::link::{Link, Signal};
use crate::host::mailbox::Mailboxes;
use crate::host::outbox::Outbox;
use crate::host::scheduler::Scheduler;
use crate::pool::Pools;

/// The state that a host's task shares with the drivers of its groups.
pub(crate) struct HostShared {
    pub(crate) settings: Settings,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) scheduler: Arc<Scheduler>,
    pub(crate) pools: Arc<Pools>,
    /// Limits the bytes of requests in flight in all groups together.
    pub(crate) budget: Arc<HostBudget>,
    pub(crate) counts: Counts,
    /// The number under which the storage keeps the log of group 0.
    pub(crate) group_zero_log: AtomicU32,
    /// The cause of the host's failure or shutdown. Once it is set, no group can start.
    pub(crate) stopped: OnceLock<StopCause>,
    /// Notified when a group's mailbox is removed.
    pub(crate) departures: Notify,
    /// The queues of incoming events, for each group and each [`HostChannel`](crate::HostChannel).
    pub(crate) mailboxes: Mutex<Mailboxes>,
    pub(crate) peers: Mutex<Peers>,
    /// The frames that the host's task has not collected yet, for each worker's queue.
    pub(crate) staged: Box<[Mutex<Staged>]>,
    pub(crate) old_members: Mutex<OldMembers>,
    /// The host's transport. `None` once the host has ended.
    pub(crate) transport: Mutex<Option<Box<dyn Transport>>>,
}

/// The reasons for which a host accepts members of release 0.1.3. Its groups share their
/// connections, so they cannot decide separately.
#[derive(Default, Debug)]
pub(crate) struct OldMembers {
    /// The running groups that may have such a member.
    pub(crate) mixed: BTreeSet<GroupId>,
    /// The running groups that have no data, and have not heard from a member.
    pub(crate) joining: BTreeSet<GroupId>,
    /// Whether any group has refused such members. The host then belongs to a known cluster.
    pub(crate) has_refused: bool,
}

impl OldMembers {
    pub(crate) fn are_refused(&self) -> bool {
        self.mixed.is_empty() && (self.has_refused || self.joining.is_empty())
    }
}

/// The settings that are fixed when a host starts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) node: NodeId,
    pub(crate) timing: Timing,
    /// The groups' default `request_timeout`. For at most this time, a peer from which bytes arrive
    /// counts as alive without host heartbeats.
    pub(crate) request_timeout: Duration,
    /// Idle time after which a group quiesces. `None` if quiescence and host heartbeats are off.
    pub(crate) quiesce_after: Option<Duration>,
    pub(crate) frame_bytes_max: usize,
    pub(crate) cache_bytes_max: usize,
    pub(crate) apply_bytes_max: usize,
    /// Whether the host's storage replaces a damaged storage.
    pub(crate) is_substitute: bool,
}

/// Counters over all groups of a host.
#[derive(Default, Debug)]
pub(crate) struct Counts {
    pub(crate) running: AtomicUsize,
    pub(crate) leading: AtomicUsize,
    pub(crate) quiescent: AtomicUsize,
    /// Number of quiescent replicas that have freed their buffers.
    pub(crate) shrunk: AtomicUsize,
    /// Bytes in all mailboxes.
    pub(crate) queued_bytes: AtomicUsize,
}

impl Counts {
    /// Returns the number of replicas that have not freed their buffers, but at least 1.
    pub(crate) fn with_buffers(&self) -> usize {
        self.running
            .load(Relaxed)
            .saturating_sub(self.shrunk.load(Relaxed))
            .max(1)
    }
}

/// The outboxes and links to the other hosts.
pub(crate) struct Peers {
    pub(crate) by_node: BTreeMap<NodeId, Peer>,
    /// The waker of the host's task. `None` once the task has been woken.
    pub(crate) waker: Option<Waker>,
    settings: Settings,
    random: Prng,
}

/// A host that shares a group other than 0 with this host. Other peers get no bundles, because they
/// may be plain nodes.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) outbox: Outbox,
    /// Tracks the groups that are quiescent between the two hosts.
    pub(crate) link: Link,
    /// The time at which another group last used the peer. `None` until group 0 has removed the
    /// peer.
    pub(crate) unused_since: Option<Time>,
    /// Whether a group has sent to the peer since the last host heartbeat.
    pub(crate) is_used: bool,
}

impl Peers {
    pub(crate) const fn new(settings: Settings, random: Prng) -> Self {
        Self {
            by_node: BTreeMap::new(),
            waker: None,
            settings,
            random,
        }
    }

    pub(crate) fn wake_task(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Returns a peer in order to send to it, and wakes the host's task. Creates the peer if
    /// needed, and queues its first host heartbeat.
    pub(crate) fn for_sending(&mut self, node: NodeId) -> &mut Peer {
        self.wake_task();
        self.by_node.entry(node).or_insert_with(|| {
            let mut outbox = Outbox::new(self.settings.frame_bytes_max);
            let mut link = Link::new(self.random.roll());
            if self.settings.quiesce_after.is_some() {
                outbox.signal(&link.next_heartbeat());
            }
            Peer {
                outbox,
                link,
                unused_since: None,
                is_used: false,
            }
        })
    }

    /// Queues a message for the host `to` itself, and not for one of its groups.
    pub(crate) fn signal(&mut self, to: NodeId, signal: &Signal) {
        self.for_sending(to).outbox.signal(signal);
    }

    pub(crate) fn link(&self, node: NodeId) -> Option<&Link> {
        self.by_node.get(&node).map(|peer| &peer.link)
    }
}

/// The frames of the groups that share a worker's queue, by peer. So a send takes no lock that the
/// whole host shares, and a group's frames keep their order whichever worker polls the group.
#[derive(Default)]
#[repr(align(128))]
pub(crate) struct Staged {
    outboxes: BTreeMap<NodeId, Outbox>,
    /// Whether a group has sent since the host's task last collected the frames.
    has_frames: bool,
}

impl Staged {
    /// Moves the frames to the outboxes of their peers.
    pub(crate) fn move_to(&mut self, peers: &mut Peers) {
        if std::mem::take(&mut self.has_frames) {
            for (node, staged) in &mut self.outboxes {
                if let Some(peer) = peers.by_node.get_mut(node) {
                    peer.is_used |= peer.outbox.append(staged);
                }
            }
        }
    }

    /// Drops the outbox for a peer that is being removed. Call it while [`HostShared::peers`] is
    /// locked.
    pub(crate) fn remove(&mut self, node: NodeId) {
        self.outboxes.remove(&node);
    }
}

impl HostShared {
    /// Adds a group's frame to a bundle for `to`, and wakes the host's task.
    pub(crate) fn send(
        &self,
        group: GroupId,
        to: NodeId,
        lane: Lane,
        frame: Frame,
    ) -> Result<(), SendError> {
        let mutex = &self.staged[self.scheduler.home(group)];
        let mut staged = lock(mutex);
        let result = if let Some(outbox) = staged.outboxes.get_mut(&to) {
            outbox.push(group, lane, frame)
        } else {
            // The lock order puts `peers` before `staged`.
            drop(staged);
            let mut peers = lock(&self.peers);
            let new = peers.for_sending(to).outbox.child();
            staged = lock(mutex);
            staged
                .outboxes
                .entry(to)
                .or_insert(new)
                .push(group, lane, frame)
        };
        let is_first = !std::mem::replace(&mut staged.has_frames, true);
        drop(staged);
        if is_first {
            self.wake_task();
        }
        result
    }

    /// Calls the transport, unless the host has ended.
    pub(crate) fn with_transport<T>(
        &self,
        call: impl FnOnce(&mut dyn Transport) -> T,
    ) -> Option<T> {
        lock(&self.transport)
            .as_mut()
            .map(|transport| call(&mut **transport))
    }

    pub(crate) fn wake_task(&self) {
        lock(&self.peers).wake_task();
    }
}
