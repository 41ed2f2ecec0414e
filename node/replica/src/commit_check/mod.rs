//! [`CommitChecks`]: stops a node whose committed entries differ from those of its cluster.
//!
//! If a disk loses acknowledged entries, a quorum can commit other entries at their indexes. No
//! engine expects that. The Paxos engines would continue on top of the other history.
//!
//! 1. At a peer's first engine message on a connection, a node asks for the checksums of the last
//!    entries up to its own commit index. It holds the peer's data lane until the response, but for
//!    at most half an election timeout. A late response still counts.
//! 2. A peer that has committed less responds with what it has, and again once it has caught up.
//! 3. If an entry differs, the node drops that peer's messages. If the peer is a voter, the node
//!    also takes no entries from the other voters, and asks them.
//! 4. If a quorum confirms its entries, the node continues. Otherwise it records the conflict in
//!    its log, and stops. It must not start again: its peers may have compacted the entries by
//!    then, and would replace its copy with a snapshot.
//!
//! A node compares only entries that it has committed itself with entries that a member of its
//! cluster has committed. So lost, delayed or duplicated messages never cause a conflict. Entries
//! that either node has compacted are not compared.

mod peer;

use quorate_consensus_api::{
    Entry, Index, Lane, Membership, Message, NodeId, StartError, StoreId, Time,
};
use quorate_mutation::mutated;

use self::peer::{Check, Comparison, Peer, retry_interval, send_query};
use crate::context::Context;
use crate::context::outputs::LoadPurpose;
use crate::log::LogState;
use crate::message::attachment::Attachment;
use crate::message::checksums::{Checksums, decode_query};

/// The number of election timeouts within which a quorum must confirm this node's entries.
const CONFLICT_TIMEOUTS: u32 = 3;
/// The number of records beyond the members at which the records of other nodes are dropped.
const FORMER_PEERS_MAX: usize = 16;

/// The comparisons of this node's committed entries with those of its peers. `M` is the engine's
/// message type.
#[derive(Debug)]
pub(crate) struct CommitChecks<M> {
    peers: Vec<Peer<M>>,
    conflict: Option<Box<Conflict>>,
    /// Whether all voters were asked since the start.
    has_asked_voters: bool,
}

/// A voter's differing entry, while the other voters are asked.
#[derive(Debug)]
pub(crate) struct Conflict {
    peer: NodeId,
    index: Index,
    /// The index in the query that has found the entry.
    upto: Index,
    /// The voters that have confirmed this node's entries.
    confirmed_by: Vec<NodeId>,
    ask_at: Time,
    stop_at: Time,
}

/// What becomes of an engine message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Gate {
    Pass,
    /// The message must wait for the comparison with its sender.
    Hold,
    Drop,
}

/// The engine messages of one store that were held.
#[derive(Debug)]
pub(crate) struct Released<M> {
    pub(crate) from: NodeId,
    pub(crate) store: StoreId,
    pub(crate) messages: Vec<(M, Attachment)>,
}

impl<M> Default for CommitChecks<M> {
    fn default() -> Self {
        Self {
            peers: Vec::new(),
            conflict: None,
            has_asked_voters: false,
        }
    }
}

impl<M: Message> CommitChecks<M> {
    /// Decides what becomes of an engine message, and queries its sender if that is due.
    #[inline]
    pub(crate) fn gate(
        &mut self,
        (from, store): (NodeId, StoreId),
        message: &M,
        members: &Membership,
        log: &LogState<M>,
        cx: &mut Context,
    ) -> Gate {
        if mutated("node/committed-entries-not-compared") {
            return Gate::Pass;
        }
        if !self.has_asked_voters {
            self.ask_other_voters(from, members, log, cx);
        }
        let has_conflict = self.conflict.is_some();
        let peer = self.peer(from, store, members);
        if peer.check == Check::Ended && peer.held.is_empty() && !has_conflict {
            return Gate::Pass;
        }
        peer.query_if_due(log, cx);
        match peer.check {
            Check::Differs => Gate::Drop,
            _ if message.lane() != Lane::Data => Gate::Pass,
            _ if has_conflict => Gate::Drop,
            Check::Ended if peer.held.is_empty() => Gate::Pass,
            _ => Gate::Hold,
        }
    }

    /// Holds a message for which [`gate`](Self::gate) has returned [`Gate::Hold`].
    pub(crate) fn hold(&mut self, from: NodeId, message: M, attachment: Attachment) {
        if let Some(peer) = self.find(from) {
            peer.hold(message, attachment);
        }
    }

    /// Takes the held messages of a peer whose check has ended.
    pub(crate) fn release(&mut self) -> Option<Released<M>> {
        let is_free = |peer: &&mut Peer<M>| peer.check == Check::Ended && !peer.held.is_empty();
        let peer = self.peers.iter_mut().find(is_free)?;
        Some(Released {
            from: peer.node,
            store: peer.store,
            messages: std::mem::take(&mut peer.held),
        })
    }

    /// Returns whether a snapshot from `node` could replace entries that must be kept.
    pub(crate) fn refuses_snapshot(&self, node: NodeId) -> bool {
        self.conflict.is_some() || self.differs(node)
    }

    /// Schedules a new check, because `node` may have restarted on another state of its disk.
    pub(crate) fn peer_connected(&mut self, node: NodeId) {
        let has_conflict = self.conflict.is_some();
        if let Some(peer) = self.find(node)
            && !(has_conflict && peer.check == Check::Differs)
        {
            peer.check = Check::Due;
        }
    }

    /// Restarts a check in progress, because its query was not sent.
    pub(crate) fn query_dropped(&mut self, node: NodeId) {
        if let Some(peer) = self.find(node)
            && matches!(peer.check, Check::Asking { .. })
        {
            peer.check = Check::Due;
            self.has_asked_voters = false;
        }
    }

    /// Records a member's query. [`advance`](Self::advance) responds.
    #[cold]
    pub(crate) fn query_received(
        &mut self,
        (from, store): (NodeId, StoreId),
        body: Attachment,
        members: &Membership,
        cx: &mut Context,
    ) {
        match decode_query(body) {
            Ok(upto) => self.peer(from, store, members).record_query(upto),
            Err(error) => cx.warn(format!("node {from} sent an invalid frame: {error}")),
        }
    }

    /// Records a member's response. [`advance`](Self::advance) compares it.
    #[cold]
    pub(crate) fn checksums_received(
        &mut self,
        (from, store): (NodeId, StoreId),
        body: Attachment,
        members: &Membership,
        cx: &mut Context,
    ) {
        match Checksums::decode(body) {
            Ok(checksums) => self.peer(from, store, members).record_response(checksums),
            Err(error) => cx.warn(format!("node {from} sent an invalid frame: {error}")),
        }
    }

    /// Handles the entries that were read for a response or a comparison.
    #[cold]
    pub(crate) fn loaded(
        &mut self,
        purpose: LoadPurpose,
        entries: &[Entry],
        members: &Membership,
        cx: &mut Context,
    ) {
        match purpose {
            LoadPurpose::Checksums(node) => {
                if let Some(peer) = self.find(node) {
                    peer.respond(entries, cx);
                }
            }
            LoadPurpose::Comparison(node) => {
                if let Some(comparison) = self.find(node).and_then(|peer| peer.compare(entries)) {
                    self.record_comparison(node, comparison, members, cx);
                }
            }
            LoadPurpose::Peer(_) | LoadPurpose::Apply => {}
        }
    }

    /// Returns whether [`advance`](Self::advance) may have work.
    #[inline]
    pub(crate) fn has_work(&self, log: &LogState<M>) -> bool {
        self.conflict.is_some() || self.peers.iter().any(|peer| peer.has_work(log))
    }

    /// Returns whether no message is held, and no conflict is open.
    pub(crate) fn is_idle(&self) -> bool {
        self.deadline() == Time::MAX
    }

    /// Responds, compares and repeats queries. Returns the conflict for which this node must stop.
    #[cold]
    pub(crate) fn advance(
        &mut self,
        members: &Membership,
        log: &LogState<M>,
        cx: &mut Context,
    ) -> Option<Box<Conflict>> {
        for at in 0..self.peers.len() {
            let peer = &mut self.peers[at];
            let node = peer.node;
            if !peer.held.is_empty() {
                peer.query_if_due(log, cx);
            }
            peer.begin_response(log, cx);
            if let Some(comparison) = peer.begin_comparison(log, cx) {
                self.record_comparison(node, comparison, members, cx);
            }
        }
        self.decide(members, cx)
    }

    /// Returns the time at which [`advance`](Self::advance) has work without any input.
    pub(crate) fn deadline(&self) -> Time {
        let ask_at = self.conflict.as_ref().map_or(Time::MAX, |it| it.ask_at);
        self.peers
            .iter()
            .map(Peer::deadline)
            .fold(ask_at, Time::min)
    }

    /// Asks the voters other than `from` once. A follower may hear only its leader, which may have
    /// compacted the entries, and would send a snapshot.
    #[cold]
    fn ask_other_voters(
        &mut self,
        from: NodeId,
        members: &Membership,
        log: &LogState<M>,
        cx: &mut Context,
    ) {
        self.has_asked_voters = true;
        let upto = log.durable_commit();
        if upto <= log.compacted() {
            return;
        }
        for voter in members.voters() {
            if *voter != from && *voter != cx.identity.node {
                send_query(*voter, upto, cx);
            }
        }
    }

    /// Warns of a difference and opens a conflict, or counts a confirmation.
    fn record_comparison(
        &mut self,
        node: NodeId,
        comparison: Comparison,
        members: &Membership,
        cx: &mut Context,
    ) {
        let Comparison { upto, .. } = comparison;
        let Some(index) = comparison.first_difference else {
            if let Some(conflict) = &mut self.conflict
                && conflict.upto == upto
                && conflict.index <= comparison.last_compared
                && !conflict.confirmed_by.contains(&node)
            {
                conflict.confirmed_by.push(node);
            }
            return;
        };
        cx.warn(format!(
            "node {node} has committed another entry {index} than this node, so its messages are \
             dropped: a disk has lost acknowledged entries"
        ));
        if self.conflict.is_none() && members.is_voter(node) {
            for peer in &mut self.peers {
                peer.held = Vec::new();
            }
            self.conflict = Some(Box::new(Conflict {
                peer: node,
                index,
                upto,
                confirmed_by: vec![cx.identity.node],
                ask_at: cx.now,
                stop_at: cx.now + cx.config.election_timeout_max * CONFLICT_TIMEOUTS,
            }));
        }
    }

    /// Ends the conflict if a quorum has confirmed this node's entries. Returns the conflict if no
    /// quorum can do so any more.
    fn decide(&mut self, members: &Membership, cx: &mut Context) -> Option<Box<Conflict>> {
        let mut conflict = self.conflict.take()?;
        let confirms = |node| conflict.confirmed_by.contains(&node) && !self.differs(node);
        let mut is_confirmed = members.quorum_holds(confirms);
        is_confirmed &= !mutated("node/conflict-stops-the-majority");
        if is_confirmed {
            return None;
        }
        if cx.now >= conflict.stop_at || !members.quorum_holds(|node| !self.differs(node)) {
            return Some(conflict);
        }
        if cx.now >= conflict.ask_at {
            conflict.ask_at = cx.now + retry_interval(cx);
            let is_open = |node: &NodeId| {
                members.is_voter(*node)
                    && !conflict.confirmed_by.contains(node)
                    && !self.differs(*node)
            };
            for voter in members.members().filter(is_open) {
                send_query(voter, conflict.upto, cx);
            }
        }
        self.conflict = Some(conflict);
        None
    }

    fn differs(&self, node: NodeId) -> bool {
        self.peers
            .iter()
            .any(|peer| peer.node == node && peer.check == Check::Differs)
    }

    fn find(&mut self, node: NodeId) -> Option<&mut Peer<M>> {
        self.peers.iter_mut().find(|peer| peer.node == node)
    }

    /// Returns the record of `node`, which is new if the node sends from another store than before.
    #[inline]
    fn peer(&mut self, node: NodeId, store: StoreId, members: &Membership) -> &mut Peer<M> {
        let is_known = |peer: &Peer<M>| peer.node == node && peer.store == store;
        let known = self.peers.iter().position(is_known);
        let at = known.unwrap_or_else(|| self.add_peer(node, store, members));
        &mut self.peers[at]
    }

    /// Replaces any record of `node`, and returns the position of the new record.
    #[cold]
    fn add_peer(&mut self, node: NodeId, store: StoreId, members: &Membership) -> usize {
        // A node that joins hears from peers that its membership lacks, so they stay at first.
        let is_full = self.peers.len() >= members.members().count() + FORMER_PEERS_MAX;
        self.peers
            .retain(|peer| peer.node != node && (!is_full || members.contains(peer.node)));
        self.peers.reserve_exact(1);
        self.peers.push(Peer::new(node, store));
        self.peers.len() - 1
    }
}

impl Conflict {
    /// Describes the conflict of `node` for the operator.
    pub(crate) fn finding(&self, node: NodeId) -> String {
        let Self { peer, index, .. } = self;
        format!(
            "node {peer} has committed another entry {index} than node {node}, and no quorum \
             confirms the entry of node {node}"
        )
    }
}

/// Returns the error for a start on a log that records a conflict.
pub(crate) fn conflict_error(node: NodeId) -> StartError {
    let problem = format!(
        "a peer has committed other entries than node {node}, as an earlier run has found; {}",
        conflict_remedy(node)
    );
    StartError::Log { node, problem }
}

/// Returns the remedy for a conflict of the committed entries of `node`.
pub(crate) fn conflict_remedy(node: NodeId) -> String {
    format!(
        "a member's disk has lost acknowledged writes, and node {node} may hold the only copy of \
         them, so keep a copy of its data directory. To continue with the other \
         members' writes, remove node {node}, empty its data directory and add it again. To \
         continue with the writes of node {node}, recover a new cluster from its data directory. \
         If no majority runs any more, recover from the node whose writes you want"
    )
}
