//! Asks the processor for memory ahead of its use.
//!
//! On a host with many busy groups, a replica's state has left the caches by its next turn. Met one after the other, its cache lines take
//! some 200 ns each; asked for together, they come in a tenth of that time.

use std::task::Waker;

use branches::prefetch_read_data;

const LINE_BYTES: usize = 64;
const BYTES_MAX: usize = 8 << 10;
/// Into all levels of the cache.
const NEAREST: i32 = 0;

/// This value without what it points to, up to a limit: a state machine may be of any size.
#[inline]
pub fn prefetch<T>(value: &T) {
    prefetch_bytes(std::ptr::from_ref(value).cast(), size_of::<T>().min(BYTES_MAX));
}

/// One line in each page of a value of up to 8 KiB. In a virtual machine, finding a page takes longer than fetching a line.
#[inline]
pub fn prefetch_pages<T>(value: &T) {
    let (start, last) = (std::ptr::from_ref(value).cast::<u8>(), size_of::<T>().saturating_sub(1));
    for offset in [0, last / 2, last] {
        prefetch_read_data::<u8, NEAREST>(start.wrapping_add(offset));
    }
}

/// The first bytes of this value.
#[inline]
pub fn prefetch_start<T: ?Sized>(value: &T) {
    prefetch_read_data::<u8, NEAREST>(std::ptr::from_ref(value).cast());
}

/// What a wake-up touches first: with tokio, the header of the task.
#[inline]
pub fn prefetch_task(waker: &Waker) {
    prefetch_bytes(waker.data().cast(), 2 * LINE_BYTES);
}

/// The room for the first items of a buffer.
#[inline]
pub fn prefetch_room<T>(buffer: &[T], items: usize) {
    prefetch_bytes(buffer.as_ptr().cast(), items * size_of::<T>());
}

/// A hint only: the address need not be valid.
///
/// The processor overlaps misses only within a few hundred instructions. So this has to compile to one for each line.
#[inline(always)]
#[allow(clippy::inline_always, reason = "the loop is unrolled where `bytes` is known")]
fn prefetch_bytes(start: *const u8, bytes: usize) {
    for line in 0..bytes.div_ceil(LINE_BYTES) {
        prefetch_read_data::<u8, NEAREST>(start.wrapping_add(line * LINE_BYTES));
    }
    prefetch_read_data::<u8, NEAREST>(start.wrapping_add(bytes.saturating_sub(1)));
}
