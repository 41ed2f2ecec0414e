//! [`FrameLimit`]: keeps entries that the transport cannot send out of the log, and reports such
//! entries that are in the log already.
//!
//! The options guarantee that a node can send its own entries. The members' limits differ during a
//! rolling change, so a node may be unable to send the entries of another member.

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{Entry, Error, NodeId, Time};
use quorate_mutation::mutated;

use crate::config::{FRAME_OVERHEAD_BYTES, NodeConfig};
use crate::context::Context;
use crate::message::peer_message::ForwardRefusal;

/// Maximum bytes that a frame adds to the body of an entry. The other half of the overhead is for
/// what the body adds to a command, so the entries of a member with equal limits always fit.
const HEAD_BYTES_MAX: usize = FRAME_OVERHEAD_BYTES / 2;

/// The transport's limit on the size of a frame, and the frames that it has refused.
#[derive(Debug)]
pub(crate) struct FrameLimit {
    /// The size in bytes of the largest frame that the transport sends.
    bytes_max: usize,
    /// The last refused frame for each peer.
    refused: Vec<RefusedFrame>,
}

/// A frame that the transport has refused as too large.
#[derive(Clone, Copy, Debug)]
struct RefusedFrame {
    to: NodeId,
    bytes: usize,
    at: Time,
}

impl RefusedFrame {
    /// Returns whether the peer still needs the frame. An engine sends the frame again within a few
    /// heartbeats for as long as that is so.
    fn is_current(&self, now: Time, config: &NodeConfig) -> bool {
        now.since(self.at) < config.request_timeout
    }
}

impl Default for FrameLimit {
    fn default() -> Self {
        Self {
            bytes_max: usize::MAX,
            refused: Vec::new(),
        }
    }
}

impl FrameLimit {
    /// Returns a condition for each peer that needs an entry which this node cannot send to it.
    pub(crate) fn conditions(&self, now: Time, config: &NodeConfig) -> Vec<Condition> {
        if mutated("node/unsendable-entry-unreported") {
            return Vec::new();
        }
        self.refused
            .iter()
            .filter(|frame| frame.is_current(now, config))
            .map(|frame| self.condition(frame))
            .collect()
    }

    /// Describes a refused frame, and names the node whose limit is too low.
    fn condition(&self, &RefusedFrame { to, bytes, .. }: &RefusedFrame) -> Condition {
        let bytes_max = self.bytes_max;
        let (limit, owner) = if bytes > bytes_max {
            let limit = format!("its own transport sends at most {bytes_max}");
            (limit, "this node".to_owned())
        } else {
            (format!("node {to} accepts less"), format!("node {to}"))
        };
        let cause = format!(
            "it cannot send an entry to node {to}: the frame has {bytes} bytes, and {limit}"
        );
        let remedy = format!("restart {owner} with a transport that carries larger frames");
        Condition::warning(ProblemKind::EntryTooLarge, cause, remedy).subject(format!("node {to}"))
    }

    /// Sets the size in bytes of the largest frame that the transport sends.
    pub(crate) const fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// Records a frame of `bytes` bytes that the transport has refused, and warns once for each
    /// peer.
    pub(crate) fn record_refused(&mut self, to: NodeId, bytes: usize, cx: &mut Context) {
        let now = cx.now;
        let frame = RefusedFrame { to, bytes, at: now };
        let refused = &mut self.refused;
        refused.retain(|earlier| earlier.is_current(now, &cx.config));
        if let Some(earlier) = refused.iter_mut().find(|earlier| earlier.to == to) {
            *earlier = frame;
            return;
        }
        refused.push(frame);
        let Condition { cause, remedy, .. } = self.condition(&frame);
        let me = cx.identity.node;
        cx.warn(format!("node {me}: {cause}; {remedy}"));
    }

    /// Returns the response to a forwarded entry that this leader could not replicate. Returns
    /// `None` if the entry fits into a frame.
    pub(crate) fn refusal(&self, entry: &Entry) -> Option<ForwardRefusal> {
        if mutated("node/forwarded-entry-of-any-size") {
            return None;
        }
        let bytes = entry.body.len() + HEAD_BYTES_MAX;
        let bytes_max = self.bytes_max;
        if bytes <= bytes_max {
            return None;
        }
        Some(ForwardRefusal::TooLarge {
            bytes: bytes as u64,
            bytes_max: bytes_max as u64,
        })
    }
}

/// Returns the error of a forwarded proposal that needs larger frames than `leader` sends.
pub(crate) fn too_large_for_leader(leader: NodeId, bytes: u64, bytes_max: u64) -> Error {
    let reason = format!(
        "the request needs a frame of {bytes} bytes, and the transport of the leader, node \
         {leader}, sends at most {bytes_max}: raise the frame limit of all members, or send less"
    );
    Error::Refused { reason }
}
