//! [`LocalNetwork`]: a transport between nodes in one process.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Waker};

use quorate_consensus_api::{
    Frame, Identity, Lane, NodeId, SendError, Transport, TransportError, TransportEvent,
};
use quorate_lock::lock;

/// An in-process network that creates a [`LocalTransport`] for each node. Nodes may join, stop and
/// restart.
#[derive(Clone, Debug, Default)]
pub struct LocalNetwork {
    mailboxes: Arc<Mutex<BTreeMap<NodeId, Arc<Mailbox>>>>,
}

/// Maximum bytes that are queued in a lane of a node's mailbox. Further frames are rejected.
const LANE_BYTES_MAX: usize = 64 << 20;
/// Maximum size of a frame in bytes.
const FRAME_BYTES_MAX: usize = 64 << 20;

impl LocalNetwork {
    /// Returns a network without nodes.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the transport for `node`. Attaching it disconnects any earlier transport of the same
    /// node.
    pub fn transport(&self, node: impl Into<NodeId>) -> LocalTransport {
        LocalTransport {
            node: node.into(),
            network: self.clone(),
            inbox: Arc::default(),
            peers: BTreeMap::new(),
        }
    }

    /// Partitions a node from all other nodes, for tests. Frames to and from the node are silently
    /// dropped until [`heal`](Self::heal) is called, even if the node restarts.
    pub fn isolate(&self, node: impl Into<NodeId>) {
        if let Some(mailbox) = lock(&self.mailboxes).get(&node.into()) {
            mailbox.is_isolated.store(true, SeqCst);
        }
    }

    /// Reconnects all isolated nodes.
    pub fn heal(&self) {
        for mailbox in lock(&self.mailboxes).values() {
            mailbox.is_isolated.store(false, SeqCst);
        }
    }
}

/// The transport of one node on a [`LocalNetwork`].
#[derive(Debug)]
pub struct LocalTransport {
    node: NodeId,
    network: LocalNetwork,
    inbox: Arc<Mailbox>,
    /// The cached mailboxes of peers. A closed mailbox is looked up again.
    peers: BTreeMap<NodeId, Peer>,
}

/// A cached route to another node.
#[derive(Debug)]
struct Peer {
    mailbox: Arc<Mailbox>,
    /// Set if the peer rejects this node's frames.
    refusal: Option<Refusal>,
}

/// A peer's rejection of all frames, which is reported once.
#[derive(Debug)]
struct Refusal {
    /// `None` once it has been reported.
    reason: Option<String>,
}

/// The incoming frames of a node. A sender locks only the receiver's queue, once per frame.
#[derive(Debug, Default)]
struct Mailbox {
    /// The identity of the receiving node, once its transport is attached.
    owner: OnceLock<Identity>,
    is_closed: AtomicBool,
    is_isolated: AtomicBool,
    state: Mutex<MailboxState>,
}

/// The part of a [`Mailbox`] that its mutex guards.
#[derive(Debug, Default)]
struct MailboxState {
    lanes: [LaneQueue; 3],
    /// Rejections that have not been reported yet.
    refusals: VecDeque<(NodeId, String)>,
    waker: Option<Waker>,
}

/// The queued frames of a lane, with their senders.
#[derive(Debug, Default)]
struct LaneQueue {
    frames: VecDeque<(NodeId, Frame)>,
    bytes: usize,
}

impl LaneQueue {
    fn push(&mut self, from: NodeId, frame: Frame) -> Result<(), SendError> {
        if self.bytes + frame.len() > LANE_BYTES_MAX {
            return Err(SendError::Full);
        }
        self.bytes += frame.len();
        self.frames.push_back((from, frame));
        Ok(())
    }

    fn pop(&mut self) -> Option<TransportEvent> {
        let (from, frame) = self.frames.pop_front()?;
        self.bytes -= frame.len();
        Some(TransportEvent::Frame { from, frame })
    }
}

impl MailboxState {
    fn next(&mut self) -> Option<TransportEvent> {
        if let Some((peer, reason)) = self.refusals.pop_front() {
            return Some(TransportEvent::Refused {
                peer: Some(peer),
                reason,
            });
        }
        self.lanes.iter_mut().find_map(LaneQueue::pop)
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// Returns the reason why two nodes must not exchange frames, if any.
fn refusal(local: &Identity, peer: &Identity) -> Option<String> {
    let node = peer.node;
    let describe = |what: &str, peer_value: String, local_value: String| {
        format!(
            "node {node} is of {what} {peer_value}, this node of {what} {local_value}; give both the same, or a network of their own"
        )
    };
    if local.cluster != peer.cluster {
        return Some(describe(
            "cluster",
            peer.cluster.to_string(),
            local.cluster.to_string(),
        ));
    }
    if local.engine != peer.engine {
        return Some(describe(
            "engine",
            peer.engine.to_string(),
            local.engine.to_string(),
        ));
    }
    None
}

impl LocalTransport {
    /// Caches the newest mailbox of `node`. A closed mailbox causes no rejection.
    #[cold]
    fn look_up(&mut self, node: NodeId) {
        let found = lock(&self.network.mailboxes).get(&node).cloned();
        let (Some(mailbox), Some(local)) = (found, self.inbox.owner.get()) else {
            return;
        };
        let reason = match mailbox.owner.get() {
            Some(owner) if !mailbox.is_closed.load(SeqCst) => refusal(local, owner),
            _ => None,
        };
        let refusal = reason.map(|reason| Refusal {
            reason: Some(reason),
        });
        self.peers.insert(node, Peer { mailbox, refusal });
    }
}

impl Transport for LocalTransport {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        if identity.node != self.node {
            let problem = format!(
                "this transport was made for node {}, not {}",
                self.node, identity.node
            );
            return Err(TransportError(problem));
        }
        self.inbox.owner.get_or_init(|| identity.clone());
        if let Some(old) = lock(&self.network.mailboxes).insert(self.node, self.inbox.clone()) {
            old.is_closed.store(true, SeqCst);
            self.inbox
                .is_isolated
                .store(old.is_isolated.load(SeqCst), SeqCst);
        }
        Ok(())
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        if frame.len() > FRAME_BYTES_MAX {
            return Err(SendError::TooLarge);
        }
        if self
            .peers
            .get(&to)
            .is_none_or(|peer| peer.mailbox.is_closed.load(SeqCst))
        {
            self.look_up(to);
        }
        let Peer { mailbox, refusal } = self.peers.get_mut(&to).ok_or(SendError::UnknownPeer)?;
        if self.inbox.is_isolated.load(SeqCst) || mailbox.is_isolated.load(SeqCst) {
            return Ok(());
        }
        if let Some(refusal) = refusal {
            if let Some(reason) = refusal.reason.take() {
                let mut state = lock(&self.inbox.state);
                state.refusals.push_back((to, reason));
                state.wake();
            }
            return Ok(());
        }
        let mut state = lock(&mailbox.state);
        if !mailbox.is_closed.load(SeqCst) {
            state.lanes[lane as usize].push(self.node, frame)?;
            state.wake();
        }
        Ok(())
    }

    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent> {
        let mut state = lock(&self.inbox.state);
        let Some(next) = state.next() else {
            state.waker = Some(cx.waker().clone());
            return Poll::Pending;
        };
        Poll::Ready(next)
    }

    fn frame_bytes_max(&self) -> usize {
        FRAME_BYTES_MAX
    }
}

impl Drop for LocalTransport {
    fn drop(&mut self) {
        self.inbox.is_closed.store(true, SeqCst);
        lock(&self.inbox.state).lanes = Default::default();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_consensus_api::{ClusterName, EngineName, Incarnation, StoreId};

    use super::*;

    fn attached(network: &LocalNetwork, node: u64, cluster: &str) -> LocalTransport {
        let mut transport = network.transport(node);
        let cluster = ClusterName::new(cluster).unwrap();
        let node = NodeId(node);
        let engine = EngineName("test");
        let store = StoreId(0);
        let incarnation = Incarnation(0);
        transport
            .attach(&Identity {
                cluster,
                node,
                engine,
                store,
                incarnation,
            })
            .unwrap();
        transport
    }

    fn frame(text: &'static str) -> Frame {
        Frame {
            head: Bytes::from_static(text.as_bytes()),
            body: Bytes::new(),
        }
    }

    fn arrivals(transport: &mut LocalTransport) -> Vec<Bytes> {
        let mut cx = Context::from_waker(Waker::noop());
        let next = || match transport.poll_arrival(&mut cx) {
            Poll::Ready(TransportEvent::Frame { frame, .. }) => Some(frame.head),
            _ => None,
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn poll_prefers_control_lane_and_keeps_lane_order() {
        let network = LocalNetwork::new();
        let mut a = attached(&network, 1, "x");
        let mut b = attached(&network, 2, "x");
        for (lane, text) in [
            (Lane::Data, "1"),
            (Lane::Bulk, "2"),
            (Lane::Control, "3"),
            (Lane::Data, "4"),
        ] {
            a.send(NodeId(2), lane, frame(text)).unwrap();
        }
        assert_eq!(arrivals(&mut b), ["3", "1", "4", "2"]);
    }

    #[test]
    fn foreign_cluster_is_rejected_once_and_restarted_node_reconnects() {
        let network = LocalNetwork::new();
        let mut a = attached(&network, 1, "x");
        let mut foreign = attached(&network, 2, "y");
        a.send(NodeId(2), Lane::Data, frame("1")).unwrap();
        a.send(NodeId(2), Lane::Data, frame("1")).unwrap();
        assert_eq!(arrivals(&mut foreign), [] as [Bytes; 0]);
        let mut cx = Context::from_waker(Waker::noop());
        let Poll::Ready(TransportEvent::Refused { peer, reason }) = a.poll_arrival(&mut cx) else {
            panic!("no refusal was reported")
        };
        assert_eq!(peer, Some(NodeId(2)));
        assert!(
            reason.contains("cluster y") && reason.contains("cluster x"),
            "{reason}"
        );
        assert!(
            a.poll_arrival(&mut cx).is_pending(),
            "the rejection was reported twice"
        );
        let mut b = attached(&network, 2, "x");
        a.send(NodeId(2), Lane::Data, frame("2")).unwrap();
        assert_eq!(arrivals(&mut b), ["2"]);
        assert_eq!(
            a.send(NodeId(3), Lane::Data, frame("3")),
            Err(SendError::UnknownPeer)
        );
    }

    #[test]
    fn isolated_node_loses_frames_until_healed() {
        let network = LocalNetwork::new();
        let mut a = attached(&network, 1, "x");
        let mut b = attached(&network, 2, "x");
        network.isolate(2);
        a.send(NodeId(2), Lane::Data, frame("1")).unwrap();
        b.send(NodeId(1), Lane::Data, frame("2")).unwrap();
        network.heal();
        a.send(NodeId(2), Lane::Data, frame("3")).unwrap();
        b.send(NodeId(1), Lane::Data, frame("4")).unwrap();
        assert_eq!(
            (arrivals(&mut a), arrivals(&mut b)),
            (vec!["4".into()], vec!["3".into()])
        );
    }
}
