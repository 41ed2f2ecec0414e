//! [`EntriesInTransit`]: tells a leaderless engine for which index a large entry is on its way.
//!
//! Every member of such an engine may propose for that index, and would preempt the sender long
//! before the entry arrives. So the sender *announces* the index on the control lane: at each
//! change, and at each heartbeat until the entry has arrived.
//!
//! All members get the announcement only while a quorum needs the transfer. Otherwise only the
//! receivers get it, so that a minority on slow links does not stop the other members.
//!
//! An announcement expires after an election timeout, and covers only the entries for peers that
//! the sender hears. So a sender that has crashed or is cut off does not stop the other members.

use quorate_consensus_api::{Engine, Index, NodeId, Time};

use crate::context::Context;
use crate::message::peer_message::PeerMessage;
use crate::requests::Requests;

/// The announcements of this member and of the other members.
#[derive(Default, Debug)]
pub(crate) struct EntriesInTransit {
    /// The highest index of a large entry that this member is sending.
    sending: Index,
    /// `sending` if a quorum needs that transfer, or else 0. All members get this index.
    awaited: Index,
    /// The time at which this member repeats its announcement.
    repeat_at: Time,
    received: Vec<Announcement>,
}

/// The last announcement of another member.
#[derive(Debug)]
struct Announcement {
    from: NodeId,
    index: Index,
    expires_at: Time,
}

impl EntriesInTransit {
    /// Returns the highest announced index, or 0.
    fn highest(&self) -> Index {
        let received = self.received.iter().map(|announcement| announcement.index);
        received.fold(self.awaited, Index::max)
    }

    /// Announces this member's large entries, and drops the announcements that have expired. Needs
    /// no timer, because a leaderless engine has a tick at each heartbeat.
    pub(super) fn advance<P, R>(
        &mut self,
        engine: &mut impl Engine,
        requests: &mut Requests<P, R>,
        cx: &mut Context,
    ) {
        let is_heard = |peer| engine.is_reachable(peer) != Some(false);
        let sending = cx.large_paths.last_large_entry(is_heard);
        let sending_to = |cx: &Context, peer| cx.large_paths.last_large_entry(|to| to == peer);
        let me = cx.identity.node;
        let has_quorum_without_receivers = || {
            let voters = engine.membership().voters().iter().copied();
            let is_free = |voter: &NodeId| {
                *voter == me || (is_heard(*voter) && sending_to(cx, *voter) < sending)
            };
            voters.filter(is_free).count() >= engine.commit_quorum()
        };
        let awaited = if sending == Index::ZERO || has_quorum_without_receivers() {
            Index::ZERO
        } else {
            sending
        };
        let has_changed = (sending, awaited) != (self.sending, self.awaited);
        if has_changed || (sending > Index::ZERO && cx.now >= self.repeat_at) {
            self.sending = sending;
            self.awaited = awaited;
            self.repeat_at = cx.now + cx.config.heartbeat;
            for peer in engine.membership().members().filter(|peer| *peer != me) {
                let index = sending_to(cx, peer).min(sending).max(awaited);
                cx.send(peer, PeerMessage::InTransit(index));
            }
        }
        self.received
            .retain(|announcement| cx.now < announcement.expires_at);
        engine.record_entry_in_transit(self.highest());
        if self.highest() > cx.engine_status.commit {
            requests.correct_timeouts(self.highest());
        }
    }

    /// Renews the announcement of `peer`, whose repetitions may wait behind the entry itself.
    pub(crate) fn renew(&mut self, peer: NodeId, cx: &Context) {
        let mut received = self.received.iter_mut();
        if let Some(announcement) = received.find(|announcement| announcement.from == peer) {
            announcement.expires_at = cx.now + cx.config.election_timeout_min;
        }
    }

    /// Handles the announcement of `from`.
    pub(crate) fn record(
        &mut self,
        from: NodeId,
        index: Index,
        engine: &mut impl Engine,
        cx: &Context,
    ) {
        let received = &mut self.received;
        received.retain(|announcement| announcement.from != from);
        received.push(Announcement {
            from,
            index,
            expires_at: cx.now + cx.config.election_timeout_min,
        });
        engine.record_entry_in_transit(self.highest());
    }
}
