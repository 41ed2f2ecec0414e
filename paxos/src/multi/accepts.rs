//! Replication of a leader's proposals: as log entries, or as first and last slot for a long range
//! of no-ops.

use quorate_consensus_api::record::HEADER_BYTES;
use quorate_consensus_api::{After, Effects, EntryRange, FlowLimits};
use quorate_mutation::mutated;

use super::messages::NOOPS_MAX;
use super::proposer::Leadership;
use super::{Body, Message, MultiPaxos, State};
use crate::chosen::Purpose;

/// Minimum number of consecutive no-ops that are sent as a range. Shorter runs are sent as entries,
/// together with their neighbours. Otherwise holes that alternate with values would cause many
/// small frames.
const NOOPS_MIN: u64 = 64;

impl MultiPaxos {
    /// Sends all that is due at the end of a proposer's step: read heartbeats, phase 1 requests,
    /// catch-up entries and proposals.
    pub(super) fn send_due_messages(&mut self, effects: &mut Effects<Message>) {
        if matches!(&self.state, State::Proposing(leading) if leading.reads.is_round_due()) {
            self.send_heartbeats(effects);
        }
        self.pull_reports(effects);
        self.propose_open_slots(effects); // this member's own report needs no message
        self.send_past_entries();
        self.send_requested_entries(effects);
        // Without a quorum of promises the ballot may not even be durable here, so it must not be
        // sent.
        if self.has_promises() {
            self.send_accepts(effects);
        }
    }

    /// Sends the leader's proposals as far as flow control and the slot window allow.
    #[inline]
    fn send_accepts(&mut self, effects: &mut Effects<Message>) {
        let State::Proposing(leading) = &self.state else {
            return;
        };
        if leading
            .peers
            .iter()
            .any(|peer| peer.lacks_proposals(self.log.last()))
        {
            self.send_unsent(effects);
        }
    }

    /// Sends each peer the proposals that it has not been sent yet. No-op ranges go out at once.
    /// Entries are requested from the node, one range for each peer at a time.
    #[inline(never)] // most steps have nothing to send
    fn send_unsent(&mut self, effects: &mut Effects<Message>) {
        let Self {
            state: State::Proposing(leading),
            log,
            limits,
            ..
        } = self
        else {
            return;
        };
        let info = leading.info(self.commit, self.acceptor.quorum_config());
        let window_end = self.commit.plus(self.window);
        let Leadership {
            ballot,
            peers,
            noops,
            ..
        } = &mut **leading;
        for peer in peers
            .iter_mut()
            .filter(|peer| peer.lacks_proposals(log.last()))
        {
            let pending = self.pending_sends.get_or_insert(peer.id);
            while pending.loading.is_none()
                && peer.may_send(limits)
                && let Some((first, last)) = peer.next_range(log, *ballot)
                && first <= window_end
            {
                let last = last.min(window_end);
                let (cut, are_noops) = noops.cut(first, last, NOOPS_MIN);
                if are_noops {
                    let mut last_noop = cut;
                    if mutated("paxos/noops-over-values") {
                        last_noop = last;
                    }
                    let last = last_noop.min(first.plus(slots_max(limits) - 1));
                    let body = Body::AcceptNoops {
                        tidings: info,
                        first,
                        last,
                    };
                    effects.send(
                        peer.id,
                        After::Now,
                        Message {
                            ballot: *ballot,
                            body,
                        },
                    );
                    // The receiver expands the range into entries, so flow control counts the size
                    // of those entries.
                    let bytes = last.next().since(first) as usize * HEADER_BYTES;
                    peer.record_sent(first, last, bytes);
                } else {
                    pending.loading = Some(Purpose::Proposed);
                    peer.loading = true;
                    let message = Message {
                        ballot: *ballot,
                        body: Body::Accept(info),
                    };
                    let range = EntryRange {
                        first,
                        last: cut,
                        bytes_max: limits.frame_bytes_max,
                    };
                    effects.send_entries(peer.id, message, range);
                }
                peer.commit_sent = info.commit;
            }
        }
    }

    /// Sends the commit index to the peers that will not receive it with a proposal.
    pub(super) fn send_commit(&mut self, effects: &mut Effects<Message>) {
        if !self.has_promises() {
            return;
        }
        let State::Proposing(leading) = &mut self.state else {
            return;
        };
        let info = leading.info(self.commit, self.acceptor.quorum_config());
        for peer in leading
            .peers
            .iter_mut()
            .filter(|peer| peer.lacks_commit(info.commit))
        {
            peer.commit_sent = info.commit;
            let message = Message {
                ballot: leading.ballot,
                body: Body::Commit(info),
            };
            effects.send(peer.id, After::Now, message);
        }
    }
}

/// Returns the maximum number of no-ops in one message: as many as would fit into a frame as
/// entries.
fn slots_max(limits: &FlowLimits) -> u64 {
    ((limits.frame_bytes_max / HEADER_BYTES) as u64).clamp(1, NOOPS_MAX)
}
