//! [`EntryBlocks`]: encodes entries for replication. A block is encoded once for all peers, and a
//! single entry is not copied. Entries for lagging peers are read from disk.

use std::collections::{BTreeMap, BTreeSet};

use bytes::BytesMut;
use quorate_consensus_api::{Entry, EntryRange, Index, NodeId};
use quorate_mutation::mutated;

use crate::context::outputs::{Load, LoadPurpose};
use crate::log::cache::Cache;
use crate::message::attachment::Attachment;

/// The encoded entries and the disk reads for replication to peers.
#[derive(Debug, Default)]
pub(crate) struct EntryBlocks {
    /// The last encoded block, with the range that was requested. The next peer usually needs the
    /// same range.
    block: Option<(EntryRange, Block)>,
    /// Entries that were read from disk for a lagging peer, until the engine sends them.
    loaded: BTreeMap<NodeId, Vec<Entry>>,
    /// The peers for which a disk read is in flight.
    loading: BTreeSet<NodeId>,
    /// Number of log truncations. Entries that were read before the last truncation are discarded.
    epoch: u64,
    scratch: BytesMut,
}

/// Consecutive entries, encoded for a single frame.
#[derive(Clone, Debug)]
pub(crate) struct Block {
    pub(crate) first: Index,
    pub(crate) last: Index,
    pub(crate) attachment: Attachment,
}

/// The state of requested entries that are not in memory.
#[derive(Debug)]
pub(crate) enum OnDiskOnly {
    /// The caller must start this read.
    NeedsLoad(Load),
    /// A read for the same peer is in flight.
    Loading,
}

impl EntryBlocks {
    /// Returns whether no disk read is in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.loading.is_empty()
    }

    /// Returns a block with a prefix of `range` for the peer `to`. Fails if the entries are only on
    /// disk.
    pub(crate) fn fill(
        &mut self,
        to: NodeId,
        range: EntryRange,
        cache: &Cache,
    ) -> Result<Block, OnDiskOnly> {
        if let Some((requested, block)) = &self.block
            && *requested == range
        {
            return Ok(block.clone());
        }
        if cache.get(range.first).is_some() {
            let entries = (range.first.0..=range.last.0).map_while(|index| cache.get(Index(index)));
            let block = encode_block(&mut self.scratch, entries, range);
            self.block = Some((range, block.clone()));
            return Ok(block);
        }
        if let Some(loaded) = self.loaded.remove(&to)
            && loaded[0].index == range.first
        {
            let entries = loaded.iter().take_while(|entry| entry.index <= range.last);
            return Ok(encode_block(&mut self.scratch, entries, range));
        }
        if !self.loading.insert(to) {
            return Err(OnDiskOnly::Loading);
        }
        Err(OnDiskOnly::NeedsLoad(Load {
            purpose: LoadPurpose::Peer(to),
            range: range.first..range.last.next(),
            bytes_max: range.bytes_max,
            epoch: self.epoch,
        }))
    }

    /// Frees the cached block and the scratch buffer.
    pub(crate) fn free_buffers(&mut self) {
        self.block = None;
        self.scratch = BytesMut::new();
    }

    /// Stores the entries that the driver has read for the peer `to`.
    pub(crate) fn store_loaded(&mut self, to: NodeId, epoch: u64, entries: Vec<Entry>) {
        self.loading.remove(&to);
        if epoch == self.epoch && !entries.is_empty() {
            self.loaded.insert(to, entries);
        }
    }

    /// Discards the cached block if the write of entry `index` may have made it stale.
    pub(crate) fn invalidate_block(&mut self, index: Index) {
        let mut overwritten = self
            .block
            .as_ref()
            .is_some_and(|(_, block)| index <= block.last);
        overwritten &= !mutated("node/stale-block-shipped");
        if overwritten {
            self.block = None;
        }
    }

    /// Discards the cached block and all loaded entries after a truncation.
    pub(crate) fn invalidate_all(&mut self) {
        self.epoch += 1;
        if !mutated("node/stale-block-shipped") {
            self.block = None;
        }
        self.loaded.clear();
    }

    /// Returns the number of log truncations so far.
    pub(crate) const fn epoch(&self) -> u64 {
        self.epoch
    }
}

/// Encodes as many consecutive entries as fit into `range.bytes_max`, and at least one.
fn encode_block<'a>(
    out: &mut BytesMut,
    mut entries: impl Iterator<Item = &'a Entry> + Clone,
    range: EntryRange,
) -> Block {
    let mut last = range.first;
    let mut bytes = 0;
    let mut count = 0;
    for entry in entries.clone() {
        let bytes_with_entry = bytes + Attachment::encoded_len_max(entry);
        let is_consecutive = entry.index <= last.next();
        let fits = bytes_with_entry <= range.bytes_max || bytes == 0;
        if !is_consecutive || !fits {
            break;
        }
        last = entry.index;
        bytes = bytes_with_entry;
        count += 1;
    }
    let attachment = match entries.next() {
        Some(only_entry) if count == 1 => Attachment::of(only_entry),
        first => {
            out.reserve(bytes);
            Attachment::of_many(first.into_iter().chain(entries).take(count), out)
        }
    };
    Block {
        first: range.first,
        last,
        attachment,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::entry;

    fn sent_entries(blocks: &mut EntryBlocks, cache: &Cache, bytes_max: usize) -> Vec<Entry> {
        let range = EntryRange {
            first: Index(1),
            last: Index(2),
            bytes_max,
        };
        let block = blocks
            .fill(NodeId(2), range, cache)
            .expect("all entries are cached");
        let mut entries = Vec::new();
        block
            .attachment
            .entries(&mut entries)
            .expect("the entries decode");
        assert_eq!(
            (block.first, Some(block.last)),
            (Index(1), entries.last().map(|entry| entry.index))
        );
        entries
    }

    #[test]
    fn cached_block_after_overwrite_or_truncation_is_discarded() {
        let mut blocks = EntryBlocks::default();
        let mut cache = Cache::new(1 << 20);
        [entry(1, "a"), entry(2, "b")]
            .into_iter()
            .for_each(|entry| cache.put(entry));
        assert_eq!(
            sent_entries(&mut blocks, &cache, 1 << 20),
            [entry(1, "a"), entry(2, "b")]
        );
        cache.put(entry(2, "c"));
        blocks.invalidate_block(Index(2));
        assert_eq!(
            sent_entries(&mut blocks, &cache, 1 << 20),
            [entry(1, "a"), entry(2, "c")]
        );
        cache.truncate_from(Index(2));
        blocks.invalidate_all();
        cache.put(entry(2, "d"));
        assert_eq!(
            sent_entries(&mut blocks, &cache, 1 << 20),
            [entry(1, "a"), entry(2, "d")]
        );
    }

    #[test]
    fn fill_over_byte_limit_sends_at_least_first_entry() {
        let mut cache = Cache::new(1 << 20);
        let entries = [entry(1, "aa"), entry(2, "b")];
        let both = entries
            .iter()
            .map(Attachment::encoded_len_max)
            .sum::<usize>();
        entries.into_iter().for_each(|entry| cache.put(entry));
        for (bytes_max, count) in [(both, 2), (both - 1, 1), (1, 1)] {
            assert_eq!(
                sent_entries(&mut EntryBlocks::default(), &cache, bytes_max).len(),
                count
            );
        }
    }

    #[test]
    fn loaded_entries_after_truncation_are_discarded() {
        let mut blocks = EntryBlocks::default();
        let cache = Cache::new(1 << 20);
        let range = EntryRange {
            first: Index(1),
            last: Index(1),
            bytes_max: 1 << 20,
        };
        let Err(OnDiskOnly::NeedsLoad(load)) = blocks.fill(NodeId(2), range, &cache) else {
            panic!("the entry is not cached");
        };
        blocks.invalidate_all();
        blocks.store_loaded(NodeId(2), load.epoch, vec![entry(1, "a")]);
        assert!(
            blocks.fill(NodeId(2), range, &cache).is_err(),
            "the entry is read again"
        );
    }
}
