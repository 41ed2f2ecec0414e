//! Asks the processor for memory ahead of its use.
//!
//! On a host with many busy groups, a replica's state has left the caches by its next turn. Met one after the other, its cache lines take
//! some 200 ns each; asked for together, they come in a tenth of that time.

use branches::prefetch_read_data;

const LINE_BYTES: usize = 64;
const BYTES_MAX: usize = 8 << 10;
/// Into all levels of the cache.
const NEAREST: i32 = 0;

/// This value without what it points to, up to a limit: a state machine may be of any size.
#[inline]
pub(crate) fn prefetch<T: ?Sized>(value: &T) {
    prefetch_bytes(std::ptr::from_ref(value).cast(), size_of_val(value).min(BYTES_MAX));
}

/// The room for the first items of a buffer.
#[inline]
pub(crate) fn prefetch_room<T>(buffer: &[T], items: usize) {
    prefetch_bytes(buffer.as_ptr().cast(), items * size_of::<T>());
}

/// A hint only: the address need not be valid.
#[inline]
fn prefetch_bytes(start: *const u8, bytes: usize) {
    for line in 0..=bytes.div_ceil(LINE_BYTES) {
        prefetch_read_data::<u8, NEAREST>(
            start.wrapping_add((line * LINE_BYTES).min(bytes.saturating_sub(1))),
        );
    }
}
