//! [`Window`]: flow control for the frames that a leader has in flight to a peer.

use std::collections::VecDeque;

use quorate_consensus_api::{FlowLimits, Index};

/// The flow control window of a peer: the frames of entries that were sent but not yet
/// acknowledged, oldest first.
#[derive(Clone, Hash, Default, Debug)]
pub struct Window {
    frames: VecDeque<InFlight>,
    bytes: usize,
}

/// A frame of entries that was sent but not yet acknowledged.
#[derive(Clone, Copy, Hash, Debug)]
pub struct InFlight {
    /// The index of the frame's first entry.
    pub first: Index,
    /// The index of the frame's last entry.
    pub last: Index,
    bytes: usize,
}

impl Window {
    /// Returns whether no frame is in flight.
    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Returns the number of bytes in flight.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the frames in flight, oldest first.
    pub fn frames(&self) -> impl Iterator<Item = &InFlight> {
        self.frames.iter()
    }

    /// Returns whether the window is full. The last frame may exceed the byte limit, because a
    /// large entry could otherwise never be sent.
    pub fn is_full(&self, limits: &FlowLimits) -> bool {
        self.frames.len() >= limits.inflight_frames_max || self.bytes >= limits.inflight_bytes_max
    }

    /// Records a sent frame with the entries `first ..= last`, which must follow the entries of all
    /// frames in flight.
    pub fn push(&mut self, first: Index, last: Index, bytes: usize) {
        self.frames.push_back(InFlight { first, last, bytes });
        self.bytes += bytes;
    }

    /// Frees the frames that end at or before the acknowledged `index`.
    pub fn free_upto(&mut self, index: Index) {
        while let Some(frame) = self.frames.front()
            && frame.last <= index
        {
            self.bytes -= frame.bytes;
            self.frames.pop_front();
        }
    }

    /// Frees the frames that lie within `first ..= last`. Earlier frames stay in flight.
    pub fn free_range(&mut self, first: Index, last: Index) {
        let start = self.frames.partition_point(|frame| frame.first < first);
        let end = self
            .frames
            .partition_point(|frame| frame.last <= last)
            .max(start);
        self.bytes -= self
            .frames
            .drain(start..end)
            .map(|frame| frame.bytes)
            .sum::<usize>();
    }

    /// Treats all frames in flight as lost. Returns the first index of the oldest frame, if any.
    pub fn lose_all(&mut self) -> Option<Index> {
        let first = self.frames.front().map(|frame| frame.first);
        self.frames.retain(|_| false);
        self.bytes = 0;
        first
    }

    /// Asserts that the window respects `limits`. Returns the number of invariants checked.
    pub fn check(&self, limits: &FlowLimits) -> u64 {
        assert!(
            self.frames.len() <= limits.inflight_frames_max,
            "the frames in flight are within the limit"
        );
        let bytes: usize = self.frames.iter().map(|frame| frame.bytes).sum();
        assert!(bytes == self.bytes, "every byte in flight is counted once");
        let newest = self.frames.back().map_or(0, |frame| frame.bytes);
        assert!(
            bytes - newest < limits.inflight_bytes_max,
            "the bytes in flight are within the limit, except for the last frame"
        );
        3
    }
}
