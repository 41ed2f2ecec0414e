//! [`Task`]: the tokio task of a host, which runs many groups on one transport and one storage. It
//! routes incoming frames to the groups' mailboxes, polls the storage, and sends the groups' frames
//! in bundles.
//!
//! It also drives the [link](crate::host::link) with each peer, whose host heartbeats replace the
//! heartbeats of idle groups. Group 0 is special: its frames are not bundled, and it gets all other
//! events of the transport.

use std::collections::btree_map::{BTreeMap, Entry};
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use quorate_consensus_api::{Frame, GroupId, NodeId, StopCause, Time, TransportEvent};
use quorate_lock::lock;
use quorate_mutation::mutated;
use quorate_replica::internal::panic_message;
use tokio::sync::{oneshot, watch};

use crate::host::bundle::{self, Item, Items};
use crate::host::host_state::HostState;
use crate::host::link::{LinkAction, LinkState, Signal};
use crate::host::mailbox::{Mailboxes, Notices, in_order};
use crate::host::scheduler::after_round;
use crate::timer::DriverTimer;

/// Maximum number of transport events per poll.
const ARRIVALS_MAX: usize = 256;
/// Interval at which bundles are offered again to a transport that is full.
const RETRY_INTERVAL: Duration = Duration::from_micros(500);
/// Time after which a peer that group 0 has removed is forgotten if no other group uses it, in
/// multiples of `election_timeout_max`.
const UNUSED_TIMEOUTS: u32 = 10;

/// Maximum number of times per `election_timeout_min` that the groups get
/// [`TransportEvent::Transmitting`] for a peer. Each time visits all mailboxes.
const TRANSMISSION_REPORTS_MAX: u32 = 4;

/// The state of a host's task.
pub(crate) struct Task {
    state: Arc<HostState>,
    timer: DriverTimer,
    /// The time of the next host heartbeats.
    heartbeat_at: Time,
    /// The earliest time at which the groups learn again that a peer is transmitting.
    report_transmission_at: BTreeMap<NodeId, Time>,
    /// Whether all groups have been asked to stop.
    has_stopped_all: bool,
    /// The transport events of the current poll. The buffer is reused.
    arrivals: Vec<TransportEvent>,
    /// The actions that a link has requested, and that are not executed yet.
    actions: Vec<LinkAction>,
    /// Dropping this sender tells the host's handles that the task has ended.
    _running: watch::Sender<()>,
}

impl Task {
    pub(crate) fn new(state: Arc<HostState>, running: watch::Sender<()>) -> Self {
        Self {
            timer: DriverTimer::new(state.shared.clock.timer()),
            state,
            heartbeat_at: Time::ZERO,
            report_transmission_at: BTreeMap::new(),
            has_stopped_all: false,
            arrivals: Vec::new(),
            actions: Vec::new(),
            _running: running,
        }
    }

    /// Runs the host until it ends, and then closes its transport and its storage. A panic stops
    /// all groups.
    pub(crate) async fn run(mut self) {
        let state = self.state.clone();
        let shared = self.state.shared.clone();
        // The replicas of a round share their bundles and their sync.
        let waker = after_round(poll_fn(|cx| Poll::Ready(cx.waker().clone())).await);
        let polls = poll_fn(|_| self.poll(&mut Context::from_waker(&waker)));
        if let Err(panic) = AssertUnwindSafe(polls).catch_unwind().await {
            let message = format!(
                "a part of its host panicked (storage, transport or clock): {}",
                panic_message(&*panic)
            );
            state.stop(StopCause::Failed(message.into()));
            self.stop_all();
            poll_fn(|_| state.poll_end(&Context::from_waker(&waker))).await;
        }
        // Closing a log blocks on a sync, so do it on the pool.
        let (closed, closing) = oneshot::channel::<()>();
        let parts = (lock(&shared.transport).take(), lock(&state.storage).take());
        shared.pools.machines.run(move || drop((parts, closed)));
        let _ = closing.await;
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let state = self.state.clone();
        let shared = &*state.shared;
        self.timer.set_waker(cx.waker());
        if state.poll_end(cx).is_ready() {
            // Send the last frames of the groups.
            self.flush();
            return Poll::Ready(());
        }
        shared.with_transport(|transport| {
            while self.arrivals.len() < ARRIVALS_MAX
                && let Poll::Ready(arrival) = transport.poll_arrival(cx)
            {
                self.arrivals.push(arrival);
            }
        });
        let mut is_busy = self.arrivals.len() == ARRIVALS_MAX;
        let now = shared.clock.now();
        self.route(now);
        if now >= self.heartbeat_at {
            self.send_heartbeats(now, is_busy);
        }
        if shared.stopped.get().is_some() {
            self.stop_all();
        }
        let retry_at = if self.flush() {
            now + RETRY_INTERVAL
        } else {
            Time::MAX
        };
        self.drive_storage(cx);
        is_busy |= self.timer.poll(self.heartbeat_at.min(retry_at));
        if is_busy {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Routes the received transport events to the mailboxes.
    fn route(&mut self, now: Time) {
        if self.arrivals.is_empty() {
            return;
        }
        let state = self.state.clone();
        let mut arrivals = std::mem::take(&mut self.arrivals);
        let mailboxes = lock(&state.shared.mailboxes);
        let bytes = &state.shared.counts.queued_bytes;
        let group_zero = mailboxes.get(&GroupId::ZERO);
        for arrival in arrivals.drain(..) {
            match &arrival {
                TransportEvent::Frame { from, frame } if bundle::is_bundle(frame) => {
                    self.unbundle(now, *from, frame.clone(), &mailboxes);
                    continue;
                }
                TransportEvent::Frame { from, .. } if !self.echoes_heartbeats(*from) => {
                    if let Some(group_zero) = group_zero {
                        group_zero.notify(Notices::WAKE);
                    }
                }
                TransportEvent::Connected(peer) | TransportEvent::Unreachable(peer) => {
                    self.report_connection(*peer, &arrival, &mailboxes);
                }
                TransportEvent::Down(peer) => self.report_down(*peer, &mailboxes),
                TransportEvent::Transmitting(peer) => {
                    self.report_transmission(now, *peer, &mailboxes);
                }
                TransportEvent::Refused { reason, .. } => state.warn(reason),
                TransportEvent::UnknownPeer { .. } if group_zero.is_none() => {
                    self.deliver_to_other_groups(&arrival, &mailboxes);
                }
                _ => {}
            }
            if let Some(group_zero) = group_zero {
                group_zero.deliver(arrival, bytes);
            }
        }
        self.arrivals = arrivals;
    }

    /// Returns whether `peer` echoes host heartbeats. If it does not, each of its frames wakes the
    /// receiving group, which then keeps sending its own heartbeats.
    fn echoes_heartbeats(&self, peer: NodeId) -> bool {
        lock(&self.state.shared.peers)
            .link(peer)
            .is_some_and(|link| link.echoed_at.is_some())
    }

    /// Passes a connection event to the groups other than 0. With host heartbeats on, groups get
    /// `Connected` only after the peer's quiescence records are confirmed.
    fn report_connection(&self, node: NodeId, arrival: &TransportEvent, mailboxes: &Mailboxes) {
        let shared = &self.state.shared;
        let mut peers = lock(&shared.peers);
        let is_lost = matches!(arrival, TransportEvent::Unreachable(_));
        let has_host_heartbeats = shared.settings.quiesce_after.is_some();
        if peers.link(node).is_none() {
            return;
        }
        let peer = peers.for_sending(node);
        peer.outbox.set_unreachable(is_lost);
        if has_host_heartbeats && !is_lost {
            peer.outbox.signal(&peer.link.next_heartbeat());
        }
        let is_confirmed = peer.link.state == LinkState::Confirmed;
        drop(peers);
        if is_lost || !has_host_heartbeats || is_confirmed {
            self.deliver_to_other_groups(arrival, mailboxes);
        }
    }

    /// Reports to the groups other than 0 that the process of `node` has ended. Quiescent groups
    /// learn it from the link.
    fn report_down(&mut self, node: NodeId, mailboxes: &Mailboxes) {
        if let Some(peer) = lock(&self.state.shared.peers).by_node.get_mut(&node) {
            peer.link.record_down(&mut self.actions);
        }
        self.execute_link_actions(node, mailboxes);
        self.deliver_to_other_groups(&TransportEvent::Down(node), mailboxes);
    }

    /// Reports to the groups other than 0 that bytes from or to `node` are arriving. For quiescent
    /// groups, the link counts those bytes.
    fn report_transmission(&mut self, now: Time, node: NodeId, mailboxes: &Mailboxes) {
        let shared = &self.state.shared;
        if let Some(peer) = lock(&shared.peers).by_node.get_mut(&node) {
            peer.link
                .record_transmission(now, shared.settings.request_timeout);
        }
        self.report_transmission_at.retain(|_, at| now < *at);
        if let Entry::Vacant(next_report) = self.report_transmission_at.entry(node) {
            let interval = shared.settings.timing.election_timeout_min / TRANSMISSION_REPORTS_MAX;
            next_report.insert(now + interval);
            self.deliver_to_other_groups(&TransportEvent::Transmitting(node), mailboxes);
        }
    }

    /// Delivers an event to all groups other than 0.
    fn deliver_to_other_groups(&self, arrival: &TransportEvent, mailboxes: &Mailboxes) {
        let bytes = &self.state.shared.counts.queued_bytes;
        for (group, mailbox) in in_order(mailboxes) {
            if group != GroupId::ZERO {
                mailbox.deliver(arrival.clone(), bytes);
            }
        }
    }

    /// Delivers the frames of a bundle to their groups, and handles its signals.
    fn unbundle(&mut self, now: Time, from: NodeId, bundle: Frame, mailboxes: &Mailboxes) {
        let state = self.state.clone();
        let shared = &state.shared;
        let mut echoes = self.echoes_heartbeats(from);
        echoes |= mutated("host/quiesces-without-host-heartbeats");
        for item in Items::of(bundle) {
            match item {
                // Frames for a group that does not run here are dropped. Engines tolerate lost
                // frames.
                Ok(Item::Frame(group, frame)) => {
                    let Some(mailbox) = mailboxes.get(&group) else {
                        continue;
                    };
                    if !echoes {
                        mailbox.notify(Notices::WAKE);
                    }
                    mailbox.deliver(
                        TransportEvent::Frame { from, frame },
                        &shared.counts.queued_bytes,
                    );
                }
                Ok(Item::Signal(signal)) if shared.settings.quiesce_after.is_some() => {
                    self.handle_signal(now, from, signal, mailboxes);
                }
                Ok(Item::Signal(_)) => {}
                Err(error) => state.warn(&format!("node {from} sent an invalid frame: {error}")),
            }
        }
    }

    /// Passes a signal to the link with `from`, and executes the link's actions.
    fn handle_signal(&mut self, now: Time, from: NodeId, signal: Signal, mailboxes: &Mailboxes) {
        let mut peers = lock(&self.state.shared.peers);
        if peers.link(from).is_none() {
            peers.for_sending(from);
        }
        if let Some(peer) = peers.by_node.get_mut(&from) {
            peer.link.handle_signal(now, signal, &mut self.actions);
        }
        // Hold the lock while sending, so that no record change is interleaved with a full resync.
        for action in &self.actions {
            if let LinkAction::Send(signal) = action {
                peers.signal(from, signal);
            }
        }
        drop(peers);
        self.execute_link_actions(from, mailboxes);
    }

    /// Executes the buffered actions of the link with `peer`.
    fn execute_link_actions(&mut self, peer: NodeId, mailboxes: &Mailboxes) {
        let mut actions = std::mem::take(&mut self.actions);
        for action in actions.drain(..) {
            match action {
                LinkAction::Send(_) => {} // already sent
                LinkAction::Check(group) => notify(group, Notices::CHECK, mailboxes),
                LinkAction::Wake(group) => notify(group, Notices::WAKE, mailboxes),
                LinkAction::RecordRemoved(group, confirmed_at) => {
                    if let Some(mailbox) = mailboxes.get(&group) {
                        mailbox.set_removed_record(peer, confirmed_at);
                    }
                    notify(group, Notices::CHECK, mailboxes);
                }
                LinkAction::Confirmed => {
                    tracing::info!("host heartbeats from node {peer} established");
                    self.deliver_to_other_groups(&TransportEvent::Connected(peer), mailboxes);
                }
                LinkAction::TimedOut => tracing::info!(
                    "host heartbeats from node {peer} timed out: the groups that it leads elect other leaders"
                ),
            }
        }
        actions.shrink_to(ARRIVALS_MAX);
        self.actions = actions;
    }

    /// Sends a host heartbeat to each peer, and removes unused peers. Also checks the links'
    /// timeouts, unless `has_backlog` says that host heartbeats may be waiting in the transport.
    fn send_heartbeats(&mut self, now: Time, has_backlog: bool) {
        let state = self.state.clone();
        let shared = &state.shared;
        let timing = state.shared.settings.timing;
        self.heartbeat_at = now + timing.heartbeat;
        shared.pools.machines.add_thread_if_stuck();
        let mailboxes = lock(&shared.mailboxes);
        let nodes: Vec<NodeId> = lock(&shared.peers).by_node.keys().copied().collect();
        for node in nodes {
            let mut peers = lock(&shared.peers);
            let Some(peer) = peers.by_node.get_mut(&node) else {
                continue;
            };
            if shared.settings.quiesce_after.is_some() {
                if !has_backlog {
                    peer.link
                        .check_timeouts(now, timing.election_timeout_min, &mut self.actions);
                }
                peer.outbox.signal(&peer.link.next_heartbeat());
            }
            let is_used = std::mem::take(&mut peer.is_used) || !peer.link.is_empty();
            if is_used && peer.unused_since.is_some() {
                peer.unused_since = Some(now);
            }
            if peer.unused_since.is_some_and(|since| {
                now.since(since) >= timing.election_timeout_max * UNUSED_TIMEOUTS
            }) {
                peers.by_node.remove(&node);
                for staged in &shared.staged {
                    lock(staged).remove(node);
                }
                shared.with_transport(|transport| transport.forget(node));
            }
            drop(peers);
            self.execute_link_actions(node, &mailboxes);
        }
    }

    /// Passes the bundles of all workers to the transport. Returns whether bundles remain, because
    /// the transport is full.
    fn flush(&self) -> bool {
        let shared = &self.state.shared;
        let mut peers = lock(&shared.peers);
        for staged in &shared.staged {
            lock(staged).move_to(&mut peers);
        }
        let is_blocked = shared.with_transport(|transport| {
            let mut is_blocked = false;
            for (node, peer) in &mut peers.by_node {
                is_blocked |= peer
                    .outbox
                    .flush(|lane, bundle| transport.send(*node, lane, bundle));
            }
            is_blocked
        });
        is_blocked == Some(true)
    }

    /// Lets the storage write the submitted batches, and asks the groups that block its compaction
    /// to take a snapshot.
    fn drive_storage(&mut self, cx: &mut Context<'_>) {
        let state = self.state.clone();
        let mut overdue = Vec::new();
        let result = lock(&state.storage)
            .as_mut()
            .map(|storage| storage.poll_work(cx, &mut overdue));
        if let Some(Err(error)) = result
            && state.shared.stopped.get().is_none()
        {
            state.stop(StopCause::Failed(
                format!("the log could not be written: {error}").into(),
            ));
            self.stop_all();
        }
        if !overdue.is_empty() {
            let mailboxes = lock(&state.shared.mailboxes);
            let group_zero_log = GroupId(state.shared.group_zero_log.load(Relaxed));
            for log in overdue {
                let group = if log == group_zero_log {
                    GroupId::ZERO
                } else {
                    log
                };
                notify(group, Notices::COMPACT, &mailboxes);
            }
        }
    }

    /// Asks all groups to stop, once.
    fn stop_all(&mut self) {
        if !std::mem::replace(&mut self.has_stopped_all, true) {
            let state = self.state.clone();
            let mailboxes = lock(&state.shared.mailboxes);
            for (group, _) in in_order(&mailboxes) {
                notify(group, Notices::STOP, &mailboxes);
            }
        }
    }
}

/// Sets a notice for a group, and wakes the group.
fn notify(group: GroupId, notices: Notices, mailboxes: &Mailboxes) {
    if let Some(mailbox) = mailboxes.get(&group) {
        mailbox.notify(notices);
        mailbox.wake();
    }
}

impl Drop for Task {
    /// Closes the storage even if the runtime was dropped. A remaining handle must not keep the
    /// data directory locked.
    fn drop(&mut self) {
        let shared = &self.state.shared;
        self.state.stop(StopCause::RuntimeGone);
        shared.scheduler.close();
        let parts = (
            lock(&shared.transport).take(),
            lock(&self.state.storage).take(),
        );
        drop(parts);
        shared.pools.machines.close();
        shared.pools.snapshots.close();
        shared.pools.reads.close();
        shared.pools.files.close();
    }
}
