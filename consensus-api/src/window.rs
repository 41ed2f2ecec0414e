//! [`Window`]: flow control. The frames that a leader has sent to one member without an acknowledgement, and how much more it may send.

use std::collections::VecDeque;

use crate::{FlowLimits, Index, StartError};

/// The frames of entries on their way to a member, oldest first.
#[derive(Clone, Hash, Default, Debug)]
pub struct Window {
    frames: VecDeque<InFlight>,
    bytes: usize,
}

/// A frame on its way.
#[derive(Clone, Copy, Hash, Debug)]
pub struct InFlight {
    /// Its first entry.
    pub first: Index,
    /// Its last entry.
    pub last: Index,
    bytes: usize,
}

impl Window {
    /// Whether nothing is on its way.
    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// The bytes on their way.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The frames on their way, oldest first.
    pub fn frames(&self) -> impl Iterator<Item = &InFlight> {
        self.frames.iter()
    }

    /// Whether nothing more may be sent. The last frame may exceed the limit in bytes: otherwise a large entry would never be sent.
    pub fn is_full(&self, limits: &FlowLimits) -> bool {
        self.frames.len() >= limits.inflight_frames_max || self.bytes >= limits.inflight_bytes_max
    }

    /// A frame was sent.
    pub fn push(&mut self, first: Index, last: Index, bytes: usize) {
        self.frames.push_back(InFlight { first, last, bytes });
        self.bytes += bytes;
    }

    /// Everything up to `index` has arrived.
    pub fn free_upto(&mut self, index: Index) {
        while let Some(frame) = self.frames.front()
            && frame.last <= index
        {
            self.bytes -= frame.bytes;
            self.frames.pop_front();
        }
    }

    /// The frames that `has_arrived` selects have arrived; those between may be lost.
    pub fn free_where(&mut self, has_arrived: impl Fn(&InFlight) -> bool) {
        // Most frames arrive in their order.
        while let Some(frame) = self.frames.front().filter(|frame| has_arrived(frame)) {
            self.bytes -= frame.bytes;
            self.frames.pop_front();
        }
        if self.frames.len() < 2 {
            return;
        }
        let bytes = &mut self.bytes;
        self.frames.retain(|frame| {
            let arrived = has_arrived(frame);
            *bytes -= if arrived { frame.bytes } else { 0 };
            !arrived
        });
    }

    /// All frames on their way count as lost. Returns their first entry, if there is any.
    pub fn lose_all(&mut self) -> Option<Index> {
        let first = self.frames.front().map(|frame| frame.first);
        self.frames.retain(|_| false);
        self.bytes = 0;
        first
    }

    /// Panics unless this window keeps to `limits`. Returns how many invariants were checked.
    pub fn check(&self, limits: &FlowLimits) -> u64 {
        assert!(self.frames.len() <= limits.inflight_frames_max, "frames on their way keep to the limit");
        let bytes: usize = self.frames.iter().map(|frame| frame.bytes).sum();
        assert!(bytes == self.bytes, "every byte on its way is counted once");
        let newest = self.frames.back().map_or(0, |frame| frame.bytes);
        assert!(
            bytes - newest < limits.inflight_bytes_max,
            "bytes on their way keep to the limit, save for the last frame"
        );
        3
    }
}

impl FlowLimits {
    /// Checks that the limits allow at least one frame.
    ///
    /// # Errors
    /// [`StartError::Options`] if they allow none.
    pub fn check(&self) -> Result<(), StartError> {
        if self.inflight_frames_max == 0 || self.inflight_bytes_max == 0 {
            let problem = "must be greater than zero, or nothing is ever sent";
            return Err(StartError::Options { field: "flow", problem });
        }
        Ok(())
    }
}
