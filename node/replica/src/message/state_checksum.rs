//! [`StateChecksum`]: the checksum of an initial state that members of version 0.1.1 compare.
//!
//! The checksum counts how often each byte value occurs, so it misses differences in order. It is
//! used only in a bootstrap with such members.
//!
//! The *initial state* is the state that precedes a cluster's first entry.

use std::io::{self, Write};

use consensus_api::{Snapshot, wire};

/// The checksum of a snapshot. All blank states have the default value.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct StateChecksum {
    /// The length of the snapshot.
    pub(crate) bytes: u64,
    /// The sum of [`BYTE_WEIGHTS`] over all bytes of the snapshot.
    pub(crate) sum: u64,
}

wire!(StateChecksum { bytes, sum });

impl StateChecksum {
    /// Computes the checksum of `snapshot`.
    pub(crate) fn of(snapshot: impl Snapshot) -> io::Result<Self> {
        let mut checksum = Checksum {
            state: Self::default(),
            is_blank: true,
        };
        snapshot.write_to(&mut checksum)?;
        Ok(if checksum.is_blank {
            Self::default()
        } else {
            checksum.state
        })
    }

    /// Returns whether the snapshot consists only of zeros, which means that its numbers are 0 and
    /// its lists are empty.
    pub(crate) fn is_blank(self) -> bool {
        self == Self::default()
    }
}

/// A writer that computes a [`StateChecksum`].
struct Checksum {
    state: StateChecksum,
    is_blank: bool,
}

impl Write for Checksum {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sum = &mut self.state.sum;
        for byte in bytes {
            *sum = sum.wrapping_add(BYTE_WEIGHTS[usize::from(*byte)]);
        }
        self.is_blank &= bytes.iter().all(|byte| *byte == 0);
        self.state.bytes += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A pseudorandom weight for each byte value. The sum of the weights identifies how often each
/// value occurs.
const BYTE_WEIGHTS: [u64; 256] = {
    let mut numbers = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        // SplitMix64.
        let mut number = (byte as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        numbers[byte] = number ^ number >> 31;
        byte += 1;
    }
    numbers
};
