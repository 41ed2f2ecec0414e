//! [`ChunksInFlight`]: the chunks of a transfer that are sent and not acknowledged.
//!
//! A receiver appends only the chunk at the end of its data, and acknowledges that end for every
//! chunk. So after a loss, all later chunks are sent again (go-back-N). During that *recovery*, one
//! chunk is in flight at a time, and repeated acknowledgements are ignored. Otherwise each duplicate
//! would cause another duplicate.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::time::Duration;

use quorate_consensus_api::Time;

use crate::transfer::adaptive_window::AdaptiveWindow;

/// The progress of an outgoing transfer, as byte offsets in its snapshot.
#[derive(Default, Debug)]
pub(super) struct ChunksInFlight {
    /// The offset up to which the receiver has the snapshot.
    acknowledged: u64,
    /// The chunks after `acknowledged`, in order.
    chunks: VecDeque<SentChunk>,
    /// The end of the chunks that were sent before the last loss. The recovery lasts until a later
    /// offset is acknowledged. A transfer begins in recovery, because the receiver may resume.
    recovery_end: u64,
    window: AdaptiveWindow,
}

#[derive(Debug)]
struct SentChunk {
    end: u64,
    sent_at: Time,
    /// Number of chunks that were in flight at `sent_at`, including this chunk.
    in_flight: usize,
    is_resent: bool,
}

/// The meaning of an acknowledgement.
pub(super) enum Ack {
    /// The receiver has more of the snapshot. Only a chunk that was sent once is measured, because
    /// otherwise it is unknown which copy was acknowledged (Karn and Partridge 1987).
    Advanced(Option<Measurement>),
    /// The receiver has lost chunks that it had acknowledged.
    Rewound,
    /// The receiver has missed a chunk.
    Gap,
    /// The acknowledgement may be late, or belong to a duplicate.
    Ignored,
}

/// The timing of an acknowledged chunk.
pub(super) struct Measurement {
    pub(super) round_trip: Duration,
    /// The round trip divided by the number of chunks that shared it.
    pub(super) per_chunk: Duration,
}

impl ChunksInFlight {
    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Returns the offset of the next chunk to send.
    pub(super) fn next_offset(&self) -> u64 {
        self.chunks
            .back()
            .map_or(self.acknowledged, |last| last.end)
    }

    /// Returns whether the window allows another chunk.
    pub(super) fn has_room(&self) -> bool {
        self.is_empty() || (!self.is_recovering() && self.chunks.len() < self.window.chunks())
    }

    const fn is_recovering(&self) -> bool {
        self.acknowledged <= self.recovery_end
    }

    /// Records that the next chunk, of `bytes` bytes, is sent.
    pub(super) fn push(&mut self, now: Time, bytes: u64) {
        let offset = self.next_offset();
        self.chunks.push_back(SentChunk {
            end: offset + bytes,
            sent_at: now,
            in_flight: self.chunks.len() + 1,
            is_resent: offset < self.recovery_end,
        });
    }

    /// Removes the last chunk, which has not left this node.
    pub(super) fn take_back(&mut self) {
        self.chunks.pop_back();
    }

    /// Begins a recovery at the first chunk that is not acknowledged.
    pub(super) fn go_back(&mut self) {
        self.recovery_end = self.recovery_end.max(self.next_offset());
        self.chunks.clear();
        self.window = AdaptiveWindow::default();
    }

    /// Handles an acknowledgement up to `offset`. A lower offset counts only if the transfer
    /// `has_timed_out`, because it may be late. That also slows down the attempts to fill a disk
    /// that has no room for the snapshot.
    pub(super) fn acknowledge(&mut self, now: Time, offset: u64, has_timed_out: bool) -> Ack {
        match offset.cmp(&self.acknowledged) {
            Ordering::Greater => Ack::Advanced(self.advance(now, offset)),
            Ordering::Equal if !self.is_recovering() && !self.is_empty() => {
                self.go_back();
                Ack::Gap
            }
            Ordering::Less if has_timed_out => {
                *self = Self {
                    acknowledged: offset,
                    recovery_end: offset,
                    ..Self::default()
                };
                Ack::Rewound
            }
            Ordering::Equal | Ordering::Less => Ack::Ignored,
        }
    }

    fn advance(&mut self, now: Time, offset: u64) -> Option<Measurement> {
        self.acknowledged = offset;
        let mut last = None;
        while let Some(chunk) = self.chunks.pop_front_if(|chunk| chunk.end <= offset) {
            last = Some(chunk);
        }
        let Some(last) = last.filter(|last| last.end == offset) else {
            // The receiver has resumed from earlier chunks, so no chunk in flight begins at `offset`.
            self.chunks.clear();
            return None;
        };
        if last.is_resent {
            return None;
        }
        let round_trip = now.since(last.sent_at);
        self.window.record(last.in_flight, round_trip);
        Some(Measurement {
            round_trip,
            per_chunk: round_trip / last.in_flight as u32,
        })
    }
}
