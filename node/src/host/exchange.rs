//! [`Exchange`]: what the drivers of a host's groups and the host's own task have in common.
//!
//! Locks are taken in the order of the fields, and a mailbox's last.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Waker;
use std::time::Duration;

use consensus_api::{Clock, NodeId, Prng, Time, Timing, Transport};
use tokio::sync::Notify;

use crate::handle::host_budget::HostBudget;
use crate::host::link::{Link, Signal};
use crate::host::mailbox::Mailboxes;
use crate::host::outbox::Outbox;
use crate::lock::lock;
use crate::worker::pool::Pools;

pub(crate) struct Exchange {
    pub(crate) settings: Settings,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) pools: Arc<Pools>,
    pub(crate) budget: Arc<HostBudget>,
    pub(crate) counts: Counts,
    /// Why the host has failed, or that it is being shut down. No group starts any more.
    pub(crate) stopped: OnceLock<Arc<str>>,
    /// Notified when a mailbox is gone.
    pub(crate) departures: Notify,
    pub(crate) mailboxes: Mutex<Mailboxes>,
    pub(crate) peers: Mutex<Peers>,
    /// `None` once the host has ended.
    pub(crate) transport: Mutex<Option<Box<dyn Transport>>>,
}

/// What is fixed when a host starts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) node: NodeId,
    pub(crate) timing: Timing,
    /// How long a group is idle before it rests. `None` if this host knows no pulses.
    pub(crate) rest_after: Option<Duration>,
    pub(crate) frame_bytes_max: usize,
    pub(crate) cache_bytes_max: usize,
    pub(crate) apply_bytes_max: usize,
    /// Its storage has taken the place of a damaged one.
    pub(crate) is_substitute: bool,
}

#[derive(Default, Debug)]
pub(crate) struct Counts {
    pub(crate) running: AtomicUsize,
    pub(crate) leading: AtomicUsize,
    pub(crate) resting: AtomicUsize,
    /// Bytes in all mailboxes.
    pub(crate) mail_bytes: AtomicUsize,
}

impl Counts {
    /// The replicas that do not rest; at least 1.
    pub(crate) fn awake(&self) -> usize {
        self.running.load(Relaxed).saturating_sub(self.resting.load(Relaxed)).max(1)
    }
}

/// The other hosts.
pub(crate) struct Peers {
    pub(crate) by_node: BTreeMap<NodeId, Peer>,
    /// Something was put into an outbox since the host's task last emptied them.
    pub(crate) has_mail: bool,
    /// That task, unless it has been woken.
    pub(crate) waker: Option<Waker>,
    settings: Settings,
    random: Prng,
}

/// A host with which this one has a group other than 0 in common. Others get no bundles, for they may be nodes without a host.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) outbox: Outbox,
    pub(crate) link: Link,
    /// Set once group 0 has removed the peer: since when no other group has sent to it.
    pub(crate) unused_since: Option<Time>,
    /// A group has sent to it since the host's task last looked.
    pub(crate) is_used: bool,
}

impl Peers {
    pub(crate) const fn new(settings: Settings, random: Prng) -> Self {
        Self { by_node: BTreeMap::new(), has_mail: false, waker: None, settings, random }
    }

    /// A peer that is about to be sent something. A new one gets its first pulse.
    pub(crate) fn to(&mut self, node: NodeId) -> &mut Peer {
        self.has_mail = true;
        self.waker.take().into_iter().for_each(Waker::wake);
        self.by_node.entry(node).or_insert_with(|| {
            let (mut outbox, mut link) =
                (Outbox::new(self.settings.frame_bytes_max), Link::new(self.random.roll()));
            if self.settings.rest_after.is_some() {
                outbox.signal(&link.pulse());
            }
            Peer { outbox, link, unused_since: None, is_used: false }
        })
    }

    pub(crate) fn signal(&mut self, to: NodeId, signal: &Signal) {
        self.to(to).outbox.signal(signal);
    }

    pub(crate) fn link(&self, node: NodeId) -> Option<&Link> {
        self.by_node.get(&node).map(|peer| &peer.link)
    }
}

impl Exchange {
    /// Calls the transport, unless the host has ended.
    pub(crate) fn with_transport<T>(&self, call: impl FnOnce(&mut dyn Transport) -> T) -> Option<T> {
        lock(&self.transport).as_mut().map(|transport| call(&mut **transport))
    }

    pub(crate) fn wake_task(&self) {
        lock(&self.peers).waker.take().into_iter().for_each(Waker::wake);
    }
}
