//! [`Region`]: memory to load into the processor's cache before it is used.
//!
//! On a host with many groups, a replica's state has left the cache between two polls. A poll would
//! miss its cache lines one after another. Prefetches overlap these misses.

use std::ptr;

/// Size of a cache line in bytes, on most processors.
const LINE_BYTES: usize = 64;
/// The locality argument of [`branches::prefetch_read_data`] that selects all cache levels.
const ALL_LEVELS: i32 = 0;

/// The address range of a value. It does not borrow the value, because a prefetch of any address
/// has no effect on the program.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Region {
    start: usize,
    bytes: usize,
}

impl Region {
    pub(crate) fn of<T: ?Sized>(value: &T) -> Self {
        Self {
            start: ptr::from_ref(value).addr(),
            bytes: size_of_val(value),
        }
    }

    /// Starts loading the region, and does not wait for it.
    #[inline]
    pub(crate) fn prefetch(self) {
        for line in (self.start & !(LINE_BYTES - 1)..self.start + self.bytes).step_by(LINE_BYTES) {
            branches::prefetch_read_data::<u8, ALL_LEVELS>(ptr::without_provenance(line));
        }
    }
}
