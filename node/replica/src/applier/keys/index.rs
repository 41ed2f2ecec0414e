//! [`KeyIndex`]: finds a key in a [`UseQueue`].
//!
//! The index is a chained hash table of about 6 bytes for each key. A chain leads from the newest
//! key of a bucket to older keys, and ends at the start of the queue. So an expired key needs no
//! removal. The table grows by one bucket at a time (linear hashing), so no insertion rehashes all
//! keys. A general hash table has neither property.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::{fmt, iter};

use crate::applier::keys::use_queue::{PAGE_KEYS, UseQueue};
use crate::format::request_header::KeyHash;

/// The average number of keys in a bucket above which the table grows.
const BUCKET_KEYS_MAX: u64 = 3;

/// The index of a queue with fewer than 2³¹ keys. Each method must get that queue.
#[derive(Default)]
pub(super) struct KeyIndex {
    /// Keeps clients from choosing keys of one bucket. No result depends on its seed.
    hasher: RandomState,
    /// The low bits of the number of each bucket's newest key. Any value for an empty bucket.
    heads: Vec<u32>,
    /// For each key, the distance to the previous key of its bucket, or 0.
    links: VecDeque<Box<[u32; PAGE_KEYS as usize]>>,
    /// The number of the queue's page that `links` begins with.
    first_page: u64,
}

impl KeyIndex {
    /// Returns the index of `uses`.
    pub(super) fn of(uses: &UseQueue) -> Self {
        let buckets = uses.len().div_ceil(BUCKET_KEYS_MAX) as usize;
        let mut index = Self::default();
        if buckets > 0 {
            // The capacity is the same as in a table that has grown.
            index.heads.reserve_exact(buckets.next_power_of_two());
            index.heads.resize(buckets, 0);
        }
        for number in uses.numbers() {
            index.append(uses, number);
        }
        index
    }

    /// Returns the number of `key`.
    pub(super) fn find(&self, uses: &UseQueue, key: &KeyHash) -> Option<u64> {
        if self.heads.is_empty() {
            return None;
        }
        self.chain(uses, self.bucket_of(key))
            .find(|number| uses.key(*number) == key)
    }

    /// Adds the key that was just pushed to `uses`.
    pub(super) fn add_last(&mut self, uses: &UseQueue) {
        if self.heads.is_empty() {
            self.heads.push(0);
        }
        self.append(uses, uses.numbers().end - 1);
        if uses.len() > self.heads.len() as u64 * BUCKET_KEYS_MAX {
            self.add_bucket(uses);
        }
    }

    /// Frees the links of the keys that `uses` has dropped.
    pub(super) fn trim(&mut self, uses: &UseQueue) {
        if uses.len() == 0 {
            self.heads = Vec::new();
            self.links = VecDeque::new();
            return;
        }
        let first_page = uses.numbers().start / PAGE_KEYS;
        self.links.drain(..(first_page - self.first_page) as usize);
        self.first_page = first_page;
    }

    /// Adds key `number`, which follows all keys of the index.
    fn append(&mut self, uses: &UseQueue, number: u64) {
        if self.links.is_empty() {
            self.first_page = number / PAGE_KEYS;
        }
        if self.locate(number).0 == self.links.len() {
            self.links.push_back(Box::new([0; _]));
        }
        self.link(uses, number);
    }

    /// Adds a bucket, which takes about half of the keys of one other bucket.
    fn add_bucket(&mut self, uses: &UseQueue) {
        let source = self.heads.len() - (1 << self.heads.len().ilog2());
        let numbers: Vec<u64> = self.chain(uses, source).collect();
        self.heads.push(0);
        for number in numbers.into_iter().rev() {
            self.link(uses, number);
        }
    }

    /// Makes key `number` the head of its bucket. The older keys of the bucket must be linked.
    fn link(&mut self, uses: &UseQueue, number: u64) {
        let bucket = self.bucket_of(uses.key(number));
        let previous = self.head_before(uses, bucket, number);
        let (page, offset) = self.locate(number);
        self.links[page][offset] = previous.map_or(0, |previous| (number - previous) as u32);
        self.heads[bucket] = number as u32;
    }

    fn bucket_of(&self, key: &KeyHash) -> usize {
        let size = self.heads.len().next_power_of_two();
        let bucket = self.hasher.hash_one(u128::from_le_bytes(*key)) as usize & (size - 1);
        if bucket < self.heads.len() {
            bucket
        } else {
            bucket - size / 2
        }
    }

    /// Returns the page and the offset in `links` of key `number`.
    const fn locate(&self, number: u64) -> (usize, usize) {
        let page = number / PAGE_KEYS - self.first_page;
        (page as usize, (number % PAGE_KEYS) as usize)
    }

    /// Returns the head of `bucket`, if that is a key of the bucket with a number below `end`.
    fn head_before(&self, uses: &UseQueue, bucket: usize, end: u64) -> Option<u64> {
        let distance = (end as u32).wrapping_sub(self.heads[bucket]);
        let number = step_back(uses, end, distance)?;
        (self.bucket_of(uses.key(number)) == bucket).then_some(number)
    }

    /// Returns the numbers of the keys in `bucket`, newest first.
    fn chain(&self, uses: &UseQueue, bucket: usize) -> impl Iterator<Item = u64> {
        let head = self.head_before(uses, bucket, uses.numbers().end);
        iter::successors(head, |number| {
            let (page, offset) = self.locate(*number);
            step_back(uses, *number, self.links[page][offset])
        })
    }
}

/// Returns the number that is `distance` below `number`, if that is another key of `uses`.
fn step_back(uses: &UseQueue, number: u64, distance: u32) -> Option<u64> {
    let earlier = number.checked_sub(distance.into())?;
    (uses.numbers().start..number)
        .contains(&earlier)
        .then_some(earlier)
}

impl fmt::Debug for KeyIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyIndex({} buckets)", self.heads.len())
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::LogTime;

    use super::*;
    use crate::applier::keys::use_queue::KeyUse;
    use crate::format::request_header::KeyHeader;

    fn hash(number: u64) -> KeyHash {
        u128::from(number).to_le_bytes()
    }

    #[test]
    fn index_across_growth_expiry_and_wraparound_finds_exactly_live_keys() {
        for first in [0, (1 << 32) - 3000] {
            let position = first * KeyUse::BYTES;
            let mut uses = UseQueue::filled(position..position, (), |_, _| Ok(())).unwrap();
            let mut index = KeyIndex::of(&uses);
            let mut end = first;
            for (added, kept) in [
                (1, 1),
                (2000, 1500),
                (3000, 4000),
                (300, 7),
                (9, 0),
                (500, 400),
            ] {
                for number in end..end + added {
                    uses.push(&KeyUse {
                        header: KeyHeader {
                            key: hash(number),
                            fingerprint: [0; _],
                        },
                        time: LogTime(number),
                        response_at: 0,
                        response_len: None,
                    });
                    index.add_last(&uses);
                }
                end += added;
                uses.drop_expired(|time| time.0 < end - kept);
                index.trim(&uses);
                for index in [&index, &KeyIndex::of(&uses)] {
                    for number in first..=end {
                        let expected = (end - kept..end).contains(&number).then_some(number);
                        assert_eq!(index.find(&uses, &hash(number)), expected);
                    }
                    let buckets = 0..index.heads.len();
                    let lens = buckets.map(|bucket| index.chain(&uses, bucket).count());
                    assert!(lens.clone().all(|len| len < 40));
                    assert_eq!(lens.sum::<usize>() as u64, kept);
                }
            }
        }
    }
}
