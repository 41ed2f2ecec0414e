//! [`UseQueue`]: the keys in the order of their arrival.
//!
//! A key takes 36 bytes in memory, and is expanded to the 48 bytes of its stored form when it is
//! written. A clone shares the pages, and only the last page ever changes.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use quorate_consensus_api::LogTime;

use crate::applier::keys::paged_queue::{PAGE_BYTES, POSITION_MAX, offsets_in_page, page_numbers};
use crate::applier::sessions::read_u64;
use crate::format::request_header::{KeyHash, KeyHeader};

/// Number of keys in a page in memory.
pub(super) const PAGE_KEYS: u64 = 128;
/// Number of bits for the length of a response.
const LEN_BITS: u32 = 21;
/// The length of a response that was never cached. Every cached response is shorter.
pub(super) const UNCACHED_LEN: u32 = (1 << LEN_BITS) - 1;

/// The application of a command with a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct KeyUse {
    pub(super) header: KeyHeader,
    pub(super) time: LogTime,
    /// The position of the response in its queue. It is the end of the previous key's response.
    pub(super) response_at: u64,
    /// The length of the response in bytes, or `None` if it was never cached.
    pub(super) response_len: Option<u32>,
}

impl KeyUse {
    /// Size of the stored form in bytes.
    pub(super) const BYTES: u64 = 16 + 12 + 8 + 8 + 4;
    /// The stored length of a response that was never cached.
    const UNCACHED: u32 = u32::MAX;

    fn encode(&self, out: &mut Vec<u8>) {
        out.put_slice(&self.header.key);
        out.put_slice(&self.header.fingerprint);
        out.put_u64_le(self.time.0);
        out.put_u64_le(self.response_at);
        out.put_u32_le(self.response_len.unwrap_or(Self::UNCACHED));
    }

    /// Returns `None` for a response that no queue can hold.
    fn decode(from: &[u8]) -> Option<Self> {
        let (&key, from) = from.split_first_chunk()?;
        let (&fingerprint, mut from) = from.split_first_chunk()?;
        let key_use = Self {
            header: KeyHeader { key, fingerprint },
            time: LogTime(from.try_get_u64_le().ok()?),
            response_at: from.try_get_u64_le().ok()?,
            response_len: Some(from.try_get_u32_le().ok()?).filter(|len| *len != Self::UNCACHED),
        };
        let is_valid =
            key_use.response_at <= POSITION_MAX && key_use.response_len < Some(UNCACHED_LEN);
        is_valid.then_some(key_use)
    }

    /// Returns the position after the response.
    pub(super) fn response_end(&self) -> u64 {
        self.response_at + u64::from(self.response_len.unwrap_or(0))
    }
}

/// A [`KeyUse`] in a page.
#[derive(Clone, Copy)]
struct Slot {
    header: KeyHeader,
    /// The low 43 bits of the time, above the length of the response. As bytes, it needs no padding.
    time_and_len: [u8; 8],
}

impl Slot {
    const UNUSED: Self = Self {
        header: KeyHeader {
            key: [0; _],
            fingerprint: [0; _],
        },
        time_and_len: [0; _],
    };

    fn response_len(&self) -> Option<u32> {
        let len = u64::from_le_bytes(self.time_and_len) as u32 & UNCACHED_LEN;
        (len != UNCACHED_LEN).then_some(len)
    }

    /// Returns the time. It is exact up to 278 years before the `latest` time of the page.
    const fn time(&self, latest: LogTime) -> LogTime {
        let low_bits = u64::from_le_bytes(self.time_and_len) >> LEN_BITS;
        let age = latest.0.wrapping_sub(low_bits) & (u64::MAX >> LEN_BITS);
        LogTime(latest.0.saturating_sub(age))
    }
}

#[derive(Clone)]
struct Page {
    /// The highest time of the keys. Inherited keys are not ordered by time.
    latest: LogTime,
    /// The position of the first response.
    responses_at: u64,
    slots: [Slot; PAGE_KEYS as usize],
}

/// The keys with a range of numbers. A key's *number* counts all keys that were pushed before it.
#[derive(Clone, Default)]
pub(super) struct UseQueue {
    numbers: Range<u64>,
    /// The pages that hold `numbers`. An empty queue has none.
    pages: VecDeque<Arc<Page>>,
}

impl UseQueue {
    /// Returns the queue whose stored form has the positions in `range`. `fill` gets the number of
    /// each stored page, and must fill the page's part of `range`. Fails with `invalid` if no queue
    /// has that form.
    pub(super) fn filled<E>(
        range: Range<u64>,
        invalid: E,
        mut fill: impl FnMut(u64, &mut [u8]) -> Result<(), E>,
    ) -> Result<Self, E> {
        let is_whole = [range.start, range.end].map(|at| at.is_multiple_of(KeyUse::BYTES));
        if range.start > range.end || range.end > POSITION_MAX || is_whole != [true; 2] {
            return Err(invalid);
        }
        let first = range.start / KeyUse::BYTES;
        let mut queue = Self {
            numbers: first..first,
            pages: VecDeque::new(),
        };
        let mut response_end = None;
        let mut bytes = Vec::with_capacity((PAGE_BYTES + KeyUse::BYTES) as usize);
        for number in page_numbers(&range) {
            let carried = bytes.len();
            bytes.resize(carried + offsets_in_page(&range, number).len(), 0);
            fill(number, &mut bytes[carried..])?;
            let (whole, rest) = bytes.as_chunks::<{ KeyUse::BYTES as usize }>();
            for stored in whole {
                let follows = |it: &KeyUse| response_end.is_none_or(|end| end == it.response_at);
                let Some(key_use) = KeyUse::decode(stored).filter(follows) else {
                    return Err(invalid);
                };
                response_end = Some(key_use.response_end());
                queue.push(&key_use);
            }
            bytes.drain(..bytes.len() - rest.len());
        }
        Ok(queue)
    }

    /// Returns the numbers of the keys.
    pub(super) const fn numbers(&self) -> Range<u64> {
        self.numbers.start..self.numbers.end
    }

    /// Returns the number of keys.
    pub(super) const fn len(&self) -> u64 {
        self.numbers.end - self.numbers.start
    }

    /// Returns the positions of the stored form.
    pub(super) const fn range(&self) -> Range<u64> {
        self.numbers.start * KeyUse::BYTES..self.numbers.end * KeyUse::BYTES
    }

    pub(super) fn push(&mut self, key_use: &KeyUse) {
        let offset = (self.numbers.end % PAGE_KEYS) as usize;
        if offset == 0 || self.pages.is_empty() {
            self.pages.push_back(Arc::new(Page {
                latest: key_use.time,
                responses_at: key_use.response_at,
                slots: [Slot::UNUSED; _],
            }));
        }
        let last = self.pages.len() - 1;
        let page = Arc::make_mut(&mut self.pages[last]);
        let len = key_use.response_len.unwrap_or(UNCACHED_LEN);
        page.latest = page.latest.max(key_use.time);
        page.slots[offset] = Slot {
            header: key_use.header,
            time_and_len: (key_use.time.0 << LEN_BITS | u64::from(len)).to_le_bytes(),
        };
        self.numbers.end += 1;
    }

    /// Drops the keys up to the first whose time has not expired, and returns whether there were
    /// any. A page that has expired entirely takes one step.
    #[inline]
    pub(super) fn drop_expired(&mut self, mut is_expired: impl FnMut(LogTime) -> bool) -> bool {
        let first = self.numbers.start;
        while let Some(page) = self.pages.front() {
            let offset = self.numbers.start % PAGE_KEYS;
            if !is_expired(page.slots[offset as usize].time(page.latest)) {
                break;
            }
            let page_end = self
                .numbers
                .end
                .min(self.numbers.start - offset + PAGE_KEYS);
            if is_expired(page.latest) {
                self.numbers.start = page_end;
            } else {
                self.numbers.start += 1;
            }
            if self.numbers.start == page_end {
                self.pages.pop_front();
            }
        }
        self.numbers.start != first
    }

    /// Returns the page and the offset of key `number`, which must be in the queue.
    fn locate(&self, number: u64) -> (&Page, usize) {
        let page = number / PAGE_KEYS - self.numbers.start / PAGE_KEYS;
        (&self.pages[page as usize], (number % PAGE_KEYS) as usize)
    }

    /// Returns the hash of key `number`, which must be in the queue.
    pub(super) fn key(&self, number: u64) -> &KeyHash {
        let (page, offset) = self.locate(number);
        &page.slots[offset].header.key
    }

    /// Returns key `number`, if the queue has it. `response_at` saves a scan of the page.
    fn get_with(&self, number: u64, response_at: Option<u64>) -> Option<KeyUse> {
        if !self.numbers.contains(&number) {
            return None;
        }
        let (page, offset) = self.locate(number);
        let slot = &page.slots[offset];
        let earlier = page.slots[..offset].iter().filter_map(Slot::response_len);
        Some(KeyUse {
            header: slot.header,
            time: slot.time(page.latest),
            response_at: response_at
                .unwrap_or_else(|| page.responses_at + earlier.map(u64::from).sum::<u64>()),
            response_len: slot.response_len(),
        })
    }

    /// Returns key `number`, if the queue has it.
    pub(super) fn get(&self, number: u64) -> Option<KeyUse> {
        self.get_with(number, None)
    }

    /// Returns the key that follows key `number`, which is `previous`.
    pub(super) fn after(&self, number: u64, previous: &KeyUse) -> Option<KeyUse> {
        self.get_with(number + 1, Some(previous.response_end()))
    }

    /// Returns the stored form of the queue in the stored page `page`.
    pub(super) fn bytes_in_page(&self, page: u64) -> Vec<u8> {
        let offsets = offsets_in_page(&self.range(), page);
        let start = page * PAGE_BYTES + offsets.start as u64;
        let skipped = (start % KeyUse::BYTES) as usize;
        let mut bytes = Vec::with_capacity(skipped + offsets.len() + KeyUse::BYTES as usize);
        let mut number = start / KeyUse::BYTES;
        let mut next = self.get(number);
        while bytes.len() < skipped + offsets.len()
            && let Some(key_use) = next
        {
            key_use.encode(&mut bytes);
            next = self.after(number, &key_use);
            number += 1;
        }
        bytes.truncate(skipped + offsets.len());
        bytes.drain(..skipped);
        bytes
    }

    /// Returns the number of bytes that [`write_to`](Self::write_to) writes.
    pub(super) const fn encoded_len(&self) -> u64 {
        2 * size_of::<u64>() as u64 + self.len() * KeyUse::BYTES
    }

    /// Writes the first position and the end (`u64` each), and then the stored form.
    pub(super) fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        let range = self.range();
        out.write_all(&range.start.to_le_bytes())?;
        out.write_all(&range.end.to_le_bytes())?;
        page_numbers(&range).try_for_each(|page| out.write_all(&self.bytes_in_page(page)))
    }

    /// Reads what [`write_to`](Self::write_to) wrote. Allocates only for the keys that exist.
    pub(super) fn read_from(from: &mut dyn Read) -> io::Result<Self> {
        let range = read_u64(from)?..read_u64(from)?;
        let invalid = io::ErrorKind::InvalidData.into();
        Self::filled(range, invalid, |_, bytes| from.read_exact(bytes))
    }
}

impl fmt::Debug for UseQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "UseQueue({:?})", self.numbers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a queue that begins within a page, with a key for each of `times`.
    fn queue_of(times: impl Iterator<Item = u64>) -> (UseQueue, Vec<KeyUse>) {
        let first = 1000 * KeyUse::BYTES;
        let mut queue = UseQueue::filled(first..first, (), |_, _| Ok(())).unwrap();
        let mut uses = Vec::<KeyUse>::new();
        for (number, time) in times.enumerate() {
            let key_use = KeyUse {
                header: KeyHeader::from_bytes([number as u8; _]),
                time: LogTime(time),
                response_at: uses.last().map_or(1 << 40, KeyUse::response_end),
                response_len: [None, Some(0), Some(7), Some(1 << 20)][number % 4],
            };
            queue.push(&key_use);
            uses.push(key_use);
        }
        (queue, uses)
    }

    #[test]
    fn unordered_times_of_any_size_keep_their_stored_form() {
        for base in [0, (1 << 43) - 100, u64::MAX - (1 << 42)] {
            let (queue, uses) = queue_of((0..300).map(|it| base + (it % 3) * (1 << 40) + it));
            let mut expected = Vec::new();
            expected.put_u64_le(48_000);
            expected.put_u64_le(62_400);
            for key_use in &uses {
                key_use.encode(&mut expected);
            }
            let read = UseQueue::read_from(&mut &expected[..]).unwrap();
            for queue in [queue, read] {
                let mut written = Vec::new();
                queue.write_to(&mut written).unwrap();
                assert!(written == expected, "base {base}");
            }
        }
    }

    #[test]
    fn expiry_of_many_keys_visits_pages_and_stops_at_first_live_key() {
        let (mut queue, uses) = queue_of((0..20_000).map(|it| u64::from(it == 19_000)));
        let mut visited = 0;
        assert!(queue.drop_expired(|time| {
            visited += 1;
            time.0 == 0
        }));
        assert!(visited < 600, "{visited}");
        assert_eq!(queue.numbers(), 20_000..21_000);
        assert_eq!(queue.get(20_000), Some(uses[19_000]));
    }
}
