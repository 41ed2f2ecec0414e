//! [`IdentityCheck`]: keeps the hosts of another cluster of the same name off the channel between
//! hosts.
//!
//! The identity of a partitioned cluster is its [`Lineage`]. Once all hosts have agreed on
//! version 2 of the map, each frame begins with the sender's lineage, and all other frames are dropped.
//!
//! ```text
//!  u8       2
//!  8 bytes  the lineage
//!           the head of version 1, or nothing in a hello
//! ```
//!
//! A host responds to a frame without a lineage with a *hello*. So a host that does not know of the
//! agreement yet learns of it, and a host on an empty disk learns the lineage. Both then resend their
//! calls.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use quorate_consensus_api::internal::Lineage;
use quorate_consensus_api::{Frame, NodeId};
use quorate_lock::lock;

use crate::map::Map;
use crate::map::machine::LatestMap;
use crate::mutation::mutated;

/// The first byte of a frame with a lineage.
const VERSION: u8 = 2;
/// The size of the version and the lineage.
pub(super) const PREFIX_BYTES: usize = 1 + size_of::<Lineage>();

/// The lineage of this host, and what it knows about the lineages of other hosts.
pub(crate) struct IdentityCheck {
    latest: Arc<LatestMap>,
    /// Whether this host has started with the log of a partition.
    has_logs: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` on an empty host, and in a cluster that has no cluster ID yet.
    lineage: Option<Lineage>,
    /// Whether another host has sent `lineage`, which shows that all hosts have a lineage.
    is_confirmed: bool,
    /// The hosts whose last frame had another lineage.
    foreign: BTreeSet<NodeId>,
}

/// The result of checking a frame.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum FrameAction {
    /// The frame is accepted. It no longer has a prefix.
    Accept(Frame),
    Drop,
    /// The frame is dropped, and its sender gets this hello.
    SendHello(Frame),
}

impl IdentityCheck {
    pub(crate) fn new(latest: Arc<LatestMap>, has_logs: bool) -> Self {
        Self {
            latest,
            has_logs,
            state: Mutex::default(),
        }
    }

    pub(crate) const fn has_logs(&self) -> bool {
        self.has_logs
    }

    pub(crate) fn lineage(&self) -> Option<Lineage> {
        self.state().lineage
    }

    /// Sets the lineage to that of this host's own log of the map.
    pub(crate) fn set_lineage(&self, lineage: Lineage) {
        let mut state = self.state();
        if state.lineage != Some(lineage) {
            *state = State {
                lineage: Some(lineage),
                ..State::default()
            };
        }
    }

    /// Returns the lineage that all frames must have, or `None` until all hosts are known to
    /// have a lineage.
    pub(crate) fn required(&self) -> Option<Lineage> {
        self.required_in(&self.state())
    }

    fn required_in(&self, state: &State) -> Option<Lineage> {
        let mut is_required = state.is_confirmed || self.latest.has_lineages();
        is_required &= !mutated("rpc/any-lineage");
        state.lineage.filter(|_| is_required)
    }

    /// Returns true if the last frame of `host` has come from another cluster.
    pub(crate) fn is_foreign(&self, host: NodeId) -> bool {
        self.state().foreign.contains(&host)
    }

    /// Returns true if any other host has sent this host's lineage.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.state().is_confirmed
    }

    /// Publishes a map from another host. `required` is the result of [`required`](Self::required)
    /// before the call. Returns false if that result has changed, because the response may then
    /// have passed an earlier check.
    pub(crate) fn offer_fetched(&self, map: Map, required: Option<Lineage>) -> bool {
        let state = self.state();
        let is_checked = self.required_in(&state) == required;
        if is_checked {
            self.latest.offer(Arc::new(map));
        }
        is_checked
    }

    /// Puts the lineage in front of an outgoing frame, if it is required.
    pub(super) fn add_lineage(&self, frame: Frame) -> Frame {
        match self.required() {
            Some(lineage) => with_prefix(lineage, frame),
            None => frame,
        }
    }

    /// Handles a new connection to `host`, which may have restarted on another disk. Returns the
    /// hello for it.
    pub(super) fn connected(&self, host: NodeId) -> Option<Frame> {
        let mut state = self.state();
        state.foreign.remove(&host);
        self.required_in(&state).map(hello)
    }

    /// Checks a frame from the host `from`.
    pub(super) fn check(&self, from: NodeId, frame: Frame) -> FrameAction {
        let state = &mut *self.state();
        let Some(lineage) = lineage_of(&frame) else {
            return match self.required_in(state) {
                Some(own) => FrameAction::SendHello(hello(own)),
                None => FrameAction::Accept(frame),
            };
        };
        // A host without any data belongs to no cluster yet.
        if state.lineage.is_none() && !self.has_logs && self.latest.get().epoch() == 0 {
            state.lineage = Some(lineage);
        }
        let head = frame.head.slice(PREFIX_BYTES..);
        let body = frame.body;
        if state.lineage == Some(lineage) {
            state.is_confirmed = true;
            state.foreign.remove(&from);
            return if head.is_empty() {
                FrameAction::Drop
            } else {
                FrameAction::Accept(Frame { head, body })
            };
        }
        if state.foreign.insert(from)
            && let Some(own) = state.lineage
        {
            tracing::warn!(
                "host {from} belongs to another cluster of this name, and is ignored: its cluster ID begins with {lineage}, and the ID \
                 of this host with {own}"
            );
        }
        match self.required_in(state) {
            // A hello has an empty head. It gets no response, or two clusters would exchange hellos
            // forever.
            Some(own) if !head.is_empty() => FrameAction::SendHello(hello(own)),
            _ => FrameAction::Drop,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

fn with_prefix(lineage: Lineage, Frame { head, body }: Frame) -> Frame {
    Frame {
        head: [&[VERSION][..], &lineage.0, &head].concat().into(),
        body,
    }
}

/// Returns a frame that only announces `lineage`.
fn hello(lineage: Lineage) -> Frame {
    with_prefix(
        lineage,
        Frame {
            head: Bytes::new(),
            body: Bytes::new(),
        },
    )
}

fn lineage_of(frame: &Frame) -> Option<Lineage> {
    frame
        .head
        .strip_prefix(&[VERSION])?
        .first_chunk()
        .copied()
        .map(Lineage)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Lineage = Lineage([7; 8]);
    const OTHER: Lineage = Lineage([8; 8]);
    const PEER: NodeId = NodeId(2);

    fn call() -> Frame {
        Frame {
            head: "\x01call".into(),
            body: "body".into(),
        }
    }

    #[test]
    fn frames_without_lineage_pass_until_peer_confirms_lineage() {
        let check = IdentityCheck::new(Arc::default(), true);
        check.set_lineage(OWN);
        assert_eq!(
            check.check(PEER, with_prefix(OTHER, call())),
            FrameAction::Drop
        );
        assert!(check.is_foreign(PEER));
        assert_eq!(
            (check.add_lineage(call()), check.check(PEER, call())),
            (call(), FrameAction::Accept(call()))
        );

        assert_eq!(check.check(PEER, hello(OWN)), FrameAction::Drop);
        let sent = check.add_lineage(call());
        assert_eq!(sent.head, [&[2][..], &[7; 8], b"\x01call"].concat());
        assert_eq!(check.check(PEER, sent), FrameAction::Accept(call()));
        for refused in [call(), with_prefix(OTHER, call())] {
            assert_eq!(
                check.check(PEER, refused),
                FrameAction::SendHello(hello(OWN))
            );
        }
        assert_eq!(
            check.check(PEER, hello(OTHER)),
            FrameAction::Drop,
            "two clusters would greet each other forever"
        );
    }

    #[test]
    fn only_empty_host_adopts_lineage() {
        let with_logs = IdentityCheck::new(Arc::default(), true);
        assert_eq!(
            (
                with_logs.check(PEER, with_prefix(OWN, call())),
                with_logs.lineage()
            ),
            (FrameAction::Drop, None)
        );

        let empty = IdentityCheck::new(Arc::default(), false);
        let before = empty.required();
        assert_eq!(
            empty.check(PEER, with_prefix(OWN, call())),
            FrameAction::Accept(call())
        );
        assert_eq!(
            empty.check(PEER, with_prefix(OTHER, call())),
            FrameAction::SendHello(hello(OWN))
        );
        assert!(
            !empty.offer_fetched(Map::default(), before),
            "the map may come from any cluster"
        );
    }
}
