//! [`Peer`]: the exchange of checksums with one peer, in both directions.

use std::time::Duration;

use quorate_consensus_api::{Entry, Index, NodeId, StoreId, Time};
use quorate_mutation::mutated;

use crate::context::Context;
use crate::context::outputs::{Action, Load, LoadPurpose};
use crate::log::LogState;
use crate::message::attachment::Attachment;
use crate::message::checksums::{Checksums, ENTRIES_MAX, query_attachment};
use crate::message::peer_message::NodeMessage;

/// Maximum number of queries on a connection. Release 0.1.3 does not respond.
const QUERIES_MAX: u8 = 4;
/// Maximum number of held messages of a peer. Further messages count as lost.
const HELD_MESSAGES_MAX: usize = 256;
/// Maximum bytes to read for a response or a comparison.
const READ_BYTES_MAX: usize = 32 << 20;

/// The state of the exchange with one store. `M` is the engine's message type.
#[derive(Debug)]
pub(super) struct Peer<M> {
    pub(super) node: NodeId,
    pub(super) store: StoreId,
    pub(super) check: Check,
    /// The messages of the data lane that wait for the end of the check.
    pub(super) held: Vec<(M, Attachment)>,
    /// The peer's query, until it has a complete response.
    query: Option<Query>,
    /// The index in the query for which entries are being read.
    responding: Option<Index>,
    /// The peer's response, until its comparison begins.
    response: Option<Box<Checksums>>,
    /// The response for which entries are being read.
    comparing: Option<Box<Checksums>>,
}

/// The progress of this node's check of a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Check {
    /// The peer's next engine message starts the check.
    Due,
    /// This node waits for the checksums up to `upto`.
    Asking {
        upto: Index,
        queries: u8,
        retry_at: Time,
    },
    /// No difference is known.
    Ended,
    /// The peer has committed another entry than this node.
    Differs,
}

/// A peer's query.
#[derive(Clone, Copy, Debug)]
struct Query {
    upto: Index,
    /// The commit index at which the next response is due.
    due_at: Index,
}

/// The result of comparing a response with this node's entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Comparison {
    /// The index in the query.
    pub(super) upto: Index,
    /// The highest index that both nodes have an entry for, or zero.
    pub(super) last_compared: Index,
    pub(super) first_difference: Option<Index>,
}

impl<M> Peer<M> {
    pub(super) const fn new(node: NodeId, store: StoreId) -> Self {
        Self {
            node,
            store,
            check: Check::Due,
            held: Vec::new(),
            query: None,
            responding: None,
            response: None,
            comparing: None,
        }
    }

    pub(super) fn hold(&mut self, message: M, attachment: Attachment) {
        if self.held.len() < HELD_MESSAGES_MAX {
            self.held.push((message, attachment));
        }
    }

    /// Starts the check, repeats its query, or ends it after the last query has timed out.
    pub(super) fn query_if_due(&mut self, log: &LogState<M>, cx: &mut Context) {
        let (upto, queries) = match self.check {
            Check::Due => (log.durable_commit(), 0),
            Check::Asking {
                upto,
                queries,
                retry_at,
            } if cx.now >= retry_at => (upto, queries),
            _ => return,
        };
        if upto <= log.compacted() || queries == QUERIES_MAX {
            self.check = Check::Ended;
            return;
        }
        send_query(self.node, upto, cx);
        self.check = Check::Asking {
            upto,
            queries: queries + 1,
            retry_at: cx.now + retry_interval(cx),
        };
    }

    pub(super) const fn record_query(&mut self, upto: Index) {
        self.query = Some(Query {
            upto,
            due_at: Index::ZERO,
        });
    }

    pub(super) fn record_response(&mut self, checksums: Checksums) {
        self.response = Some(Box::new(checksums));
    }

    #[inline]
    pub(super) fn has_work(&self, log: &LogState<M>) -> bool {
        !self.held.is_empty() || self.response.is_some() || self.due_query(log).is_some()
    }

    /// Returns the time at which the held messages need another query, or their release.
    #[inline]
    pub(super) const fn deadline(&self) -> Time {
        match self.check {
            Check::Asking { retry_at, .. } if !self.held.is_empty() => retry_at,
            _ => Time::MAX,
        }
    }

    #[inline]
    fn due_query(&self, log: &LogState<M>) -> Option<Query> {
        self.query
            .filter(|query| self.responding.is_none() && query.due_at <= log.durable_commit())
    }

    /// Responds to the peer's query if that is due, or starts the read for the response.
    pub(super) fn begin_response(&mut self, log: &LogState<M>, cx: &mut Context) {
        let Some(Query { upto, .. }) = self.due_query(log) else {
            return;
        };
        let last = upto.min(log.durable_commit());
        // After a crash, this node may hold entries that it does not know to be committed yet.
        let mut is_partial = last < upto;
        is_partial &= !mutated("node/checksums-sent-only-once");
        self.query = is_partial.then_some(Query { upto, due_at: upto });
        self.responding = Some(upto);
        let first = Index(last.next().0.saturating_sub(ENTRIES_MAX.into()));
        if let Some(entries) = read(first, last, LoadPurpose::Checksums(self.node), log, cx) {
            self.respond(&entries, cx);
        }
    }

    /// Sends the checksums of the committed `entries`.
    pub(super) fn respond(&mut self, entries: &[Entry], cx: &mut Context) {
        if let Some(upto) = self.responding.take() {
            let body = Checksums::of(upto, entries).attachment();
            cx.send_with(self.node, &NodeMessage::Checksums, body, None);
        }
    }

    /// Compares the peer's response, if any, or starts the read for the comparison.
    pub(super) fn begin_comparison(
        &mut self,
        log: &LogState<M>,
        cx: &mut Context,
    ) -> Option<Comparison> {
        let response = self.response.take_if(|_| self.comparing.is_none())?;
        let first = response.first;
        let last = response.last().min(log.durable_commit());
        self.comparing = Some(response);
        let entries = read(first, last, LoadPurpose::Comparison(self.node), log, cx)?;
        self.compare(&entries)
    }

    /// Compares the peer's response with this node's committed `entries`, and ends the check.
    pub(super) fn compare(&mut self, entries: &[Entry]) -> Option<Comparison> {
        let response = self.comparing.take()?;
        let mut comparison = Comparison {
            upto: response.upto,
            last_compared: Index::ZERO,
            first_difference: None,
        };
        for entry in entries {
            let Some(checksum) = response.get(entry.index) else {
                continue;
            };
            comparison.last_compared = entry.index;
            if checksum != entry.checksum {
                comparison.first_difference.get_or_insert(entry.index);
            }
        }
        if comparison.first_difference.is_some() {
            self.check = Check::Differs;
            self.held = Vec::new();
        } else if matches!(self.check, Check::Asking { upto, .. } if upto == response.upto) {
            self.check = Check::Ended;
        }
        Some(comparison)
    }
}

/// Returns the interval between queries. All queries of a check take half an election timeout, so
/// that held messages cause no election.
pub(super) fn retry_interval(cx: &Context) -> Duration {
    cx.config.election_timeout_min / (2 * u32::from(QUERIES_MAX))
}

/// Asks `to` for the checksums of its last committed entries up to `upto`.
pub(super) fn send_query(to: NodeId, upto: Index, cx: &mut Context) {
    let body = query_attachment(upto);
    cx.send_with(to, &NodeMessage::ChecksumQuery, body, None);
}

/// Returns the entries `first..=last` that are not compacted. Starts a read instead, unless all of
/// them are cached.
fn read<M>(
    first: Index,
    last: Index,
    purpose: LoadPurpose,
    log: &LogState<M>,
    cx: &mut Context,
) -> Option<Vec<Entry>> {
    let first = first.max(log.compacted().next());
    let cached: Option<Vec<Entry>> = (first.0..=last.0)
        .map(|index| log.cache.get(Index(index)).cloned())
        .collect();
    if cached.is_none() {
        cx.actions.push(Action::Load(Load {
            purpose,
            range: first..last.next(),
            bytes_max: READ_BYTES_MAX,
            epoch: 0, // committed entries are never truncated
        }));
    }
    cached
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Frame;

    use super::*;
    use crate::config::NodeConfig;
    use crate::context::tests::context;
    use crate::fixtures::entry;
    use crate::message::peer_message::NoMessage;

    /// Returns the last index of each response that `cx` has sent, and removes the frames.
    fn responses(cx: &mut Context) -> Vec<Index> {
        let last = |frame: Frame| {
            let (_, _, body) = NodeMessage::from_frame(frame).unwrap();
            Checksums::decode(body).unwrap().last()
        };
        cx.frames.drain(..).map(|sent| last(sent.frame)).collect()
    }

    #[test]
    fn query_beyond_commit_index_gets_second_response_after_catch_up() {
        let mut cx = context(1);
        let mut log = LogState::<NoMessage>::new(&NodeConfig::default(), Index(2), Index::ZERO);
        (1..=5).for_each(|index| log.cache.put(entry(index, "a")));
        let mut peer = Peer::new(NodeId(2), StoreId(2));
        peer.record_query(Index(4));
        for (commit, expected) in [(2, &[Index(2)][..]), (3, &[]), (5, &[Index(4)]), (5, &[])] {
            log.commit_upto(Index(commit));
            peer.begin_response(&log, &mut cx);
            assert_eq!(responses(&mut cx), expected, "at commit index {commit}");
        }
    }

    #[test]
    fn uncommitted_entry_that_differs_is_not_compared() {
        let mut cx = context(1);
        let mut log = LogState::<NoMessage>::new(&NodeConfig::default(), Index(1), Index::ZERO);
        log.cache.put(entry(1, "a"));
        log.cache.put(entry(2, "b"));
        let response = Checksums::of(Index(2), &[entry(1, "a"), entry(2, "c")]);
        let mut peer = Peer::new(NodeId(2), StoreId(2));
        for (commit, expected) in [(1, None), (2, Some(Index(2)))] {
            log.commit_upto(Index(commit));
            peer.record_response(response.clone());
            let comparison = peer.begin_comparison(&log, &mut cx).unwrap();
            assert_eq!(comparison.first_difference, expected);
        }
    }
}
