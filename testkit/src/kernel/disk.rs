//! The disk model: write latency, size, kinds of faults, and the writes that a crash may lose.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_consensus_api::{Batch, DiskSpace, WriteSeq};

use super::delay::Resolution;
use super::image::Image;
use crate::Random;

/// A fault of a disk, other than a power loss.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DiskFault {
    /// One of the next writes or syncs fails.
    Error,
    /// One of the next writes fails for lack of free space.
    Full,
    /// One of the next reads fails.
    FailedRead,
    /// One of the next writes fails after writing part of its data.
    ShortWrite,
    /// The disk has little free space, and stays full for a while once that space is used.
    StaysFull,
    /// A bit of synced data flips while the node is down.
    FlippedBit,
    /// A sector of synced data is zeroed while the node is down.
    ZeroedSector,
    /// The files are replaced by an older copy while the node is down. (Restoring an image of the
    /// whole disk cannot be detected, and no consensus protocol survives that on a quorum.)
    RolledBack,
    /// The disk is replaced by an empty disk.
    Wiped,
}

impl DiskFault {
    /// Returns the name of the coverage mark that counts this fault.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Error => "disk errors",
            Self::Full => "full disks",
            Self::FailedRead => "reads failed",
            Self::ShortWrite => "short writes",
            Self::StaysFull => "disks full for a while",
            Self::FlippedBit => "flipped bits",
            Self::ZeroedSector => "zeroed sectors",
            Self::RolledBack => "disks rolled back",
            Self::Wiped => "disks wiped",
        }
    }
}

/// The distribution of the time that a write and its sync take.
#[derive(Clone, Debug)]
pub(crate) struct DiskLatency {
    pub(crate) resolution: Resolution,
    pub(crate) normal: RangeInclusive<Duration>,
    /// One in this many writes takes up to `stall_max` longer. Zero means never.
    pub(crate) stall_one_in: u64,
    pub(crate) stall_max: Duration,
}

impl DiskLatency {
    pub(crate) fn draw(&self, random: &mut Random) -> Duration {
        let mut latency = self.resolution.uniform(random, &self.normal);
        if random.one_in(self.stall_one_in) {
            latency += self.resolution.below(random, self.stall_max);
        }
        latency
    }
}

/// The size of a disk in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DiskSize(pub(crate) u64);

impl DiskSize {
    /// The space that the log keeps for the entries in flight, and again for its hard state.
    const LOG_RESERVE_BYTES: u64 = 1 << 10;

    /// Returns the level of free space that a log reports, if `used_bytes` are in use.
    pub(crate) const fn space(self, used_bytes: u64) -> DiskSpace {
        match self.0.saturating_sub(used_bytes) / Self::LOG_RESERVE_BYTES {
            0 => DiskSpace::Exhausted,
            1 => DiskSpace::Low,
            _ => DiskSpace::Enough,
        }
    }

    /// Returns whether a further file of `bytes` bytes fits.
    pub(crate) const fn fits(self, used_bytes: u64, bytes: u64) -> bool {
        used_bytes + bytes <= self.0
    }
}

/// The durable and the pending writes of a log. Writes become durable in order, each atomically.
#[derive(Clone, Default, Debug)]
pub(crate) struct Writes {
    pub(crate) durable: Image,
    /// Submitted writes that are not yet durable, oldest first.
    pub(crate) pending: VecDeque<(WriteSeq, Batch)>,
}

impl Writes {
    /// Makes the oldest pending write durable.
    pub(crate) fn complete(&mut self) -> Option<WriteSeq> {
        let (seq, batch) = self.pending.pop_front()?;
        self.durable.write(batch);
        Some(seq)
    }

    /// Makes all pending writes up to and including `last` durable.
    pub(crate) fn complete_through(&mut self, last: WriteSeq) {
        while self.pending.front().is_some_and(|(seq, _)| *seq <= last) {
            self.complete();
        }
    }

    /// Simulates a power loss: the oldest `surviving` pending writes become durable, and the other
    /// pending writes are lost.
    pub(crate) fn crash(&mut self, surviving: usize) {
        self.pending.truncate(surviving);
        while self.complete().is_some() {}
    }
}

/// Returns whether a recovered log is correct: `found` must equal `durable` followed by some prefix
/// of the `interrupted` batches.
pub(crate) fn is_valid_recovery(
    found: &Image,
    mut durable: Image,
    interrupted: impl IntoIterator<Item = Batch>,
) -> bool {
    let mut interrupted = interrupted.into_iter();
    while !found.agrees_with(&durable) {
        let Some(batch) = interrupted.next() else {
            return false;
        };
        durable.write(batch);
    }
    true
}

/// Returns the output of an operation on a simulated disk. Panics if the operation does not
/// complete in its first poll.
pub(crate) fn expect_ready<T>(operation: impl Future<Output = T>) -> T {
    match pin!(operation).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => {
            panic!(
                "a log on a simulated disk returned `Pending`; it must do its work in the caller's thread"
            )
        }
    }
}
