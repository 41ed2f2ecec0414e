//! [`PagedQueue`]: a queue of bytes in pages of a fixed size.
//!
//! A clone shares the pages, and only the last page ever changes. So a snapshot copies no bytes,
//! and a database stores only the new pages.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::sync::Arc;

use crate::applier::sessions::read_u64;

/// Size of a page in bytes.
pub(super) const PAGE_BYTES: u64 = 4096;
/// The highest valid position, which leaves room for any sum.
pub(super) const POSITION_MAX: u64 = 1 << 62;

type Page = Arc<[u8; PAGE_BYTES as usize]>;

/// The bytes at a range of positions. A *position* counts all bytes that were ever pushed.
#[derive(Clone, Default)]
pub(super) struct PagedQueue {
    range: Range<u64>,
    /// The pages with the [`page_numbers`] of `range`.
    pages: VecDeque<Page>,
}

/// Returns the numbers of the pages that hold the positions in `range`.
pub(super) const fn page_numbers(range: &Range<u64>) -> Range<u64> {
    range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES)
}

/// Returns the offsets in page `number` of the positions in `range`.
pub(super) fn offsets_in_page(range: &Range<u64>, number: u64) -> Range<usize> {
    let offset = |position: u64| position.saturating_sub(number * PAGE_BYTES).min(PAGE_BYTES);
    offset(range.start) as usize..offset(range.end) as usize
}

fn blank_page() -> Page {
    Arc::new([0; PAGE_BYTES as usize])
}

impl PagedQueue {
    /// Returns a queue with the positions in `range`. `fill` gets the number of each page, and must
    /// fill the page's part of `range`. Fails with `invalid` if no queue can have that range.
    pub(super) fn filled<E>(
        range: Range<u64>,
        invalid: E,
        mut fill: impl FnMut(u64, &mut [u8]) -> Result<(), E>,
    ) -> Result<Self, E> {
        if range.start > range.end || range.end > POSITION_MAX {
            return Err(invalid);
        }
        let mut pages = VecDeque::new();
        for number in page_numbers(&range) {
            let mut page = blank_page();
            fill(
                number,
                &mut Arc::make_mut(&mut page)[offsets_in_page(&range, number)],
            )?;
            pages.push_back(page);
        }
        Ok(Self { range, pages })
    }

    /// Returns the positions of the bytes in the queue.
    pub(super) const fn range(&self) -> &Range<u64> {
        &self.range
    }

    pub(super) const fn len(&self) -> u64 {
        self.range.end - self.range.start
    }

    pub(super) fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let offset = (self.range.end % PAGE_BYTES) as usize;
            if offset == 0 {
                self.pages.push_back(blank_page());
            }
            let last = self.pages.len() - 1;
            let free = &mut Arc::make_mut(&mut self.pages[last])[offset..];
            let (fitting, rest) = bytes.split_at(bytes.len().min(free.len()));
            free[..fitting.len()].copy_from_slice(fitting);
            self.range.end += fitting.len() as u64;
            bytes = rest;
        }
    }

    /// Drops the bytes before `position`, if there are any.
    pub(super) fn drop_before(&mut self, position: u64) {
        let first_page = self.range.start / PAGE_BYTES;
        self.range.start = position.clamp(self.range.start, self.range.end);
        self.pages
            .drain(..(self.range.start / PAGE_BYTES - first_page) as usize);
    }

    /// Returns a copy of the `len` bytes at `position`, if the queue has all of them.
    pub(super) fn get(&self, position: u64, len: u64) -> Option<Vec<u8>> {
        if len == 0 {
            return Some(Vec::new());
        }
        let range = position..position.checked_add(len)?;
        if range.start < self.range.start || range.end > self.range.end {
            return None;
        }
        let mut bytes = Vec::with_capacity(len as usize);
        for number in page_numbers(&range) {
            bytes.extend_from_slice(&self.page(number)[offsets_in_page(&range, number)]);
        }
        Some(bytes)
    }

    /// Returns the bytes of the queue in page `number`, which must be among its pages.
    pub(super) fn bytes_in_page(&self, number: u64) -> &[u8] {
        &self.page(number)[offsets_in_page(&self.range, number)]
    }

    fn page(&self, number: u64) -> &Page {
        &self.pages[(number - self.range.start / PAGE_BYTES) as usize]
    }

    /// Returns the number of bytes that [`write_to`](Self::write_to) writes.
    pub(super) const fn encoded_len(&self) -> u64 {
        2 * size_of::<u64>() as u64 + self.len()
    }

    /// Writes the first position and the end (`u64` each), and then the bytes.
    pub(super) fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&self.range.start.to_le_bytes())?;
        out.write_all(&self.range.end.to_le_bytes())?;
        page_numbers(&self.range).try_for_each(|number| out.write_all(self.bytes_in_page(number)))
    }

    /// Reads what [`write_to`](Self::write_to) wrote. Allocates only for the bytes that exist.
    pub(super) fn read_from(from: &mut dyn Read) -> io::Result<Self> {
        let range = read_u64(from)?..read_u64(from)?;
        let invalid = io::ErrorKind::InvalidData.into();
        Self::filled(range, invalid, |_, bytes| from.read_exact(bytes))
    }
}

impl fmt::Debug for PagedQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PagedQueue({:?})", self.range)
    }
}
