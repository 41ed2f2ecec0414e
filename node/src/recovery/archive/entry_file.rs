//! [`EntryFile`]: consecutive committed entries, and their encoding as a file of an archive.
//!
//! Members of a Paxos cluster may store different generations for one entry. So files are linked by
//! the checksums of entries, which exclude the generation.

use std::fs::File;
use std::io::Read;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_consensus_api::internal::Padded;
use quorate_consensus_api::{ClusterId, Entry, GroupId, Index, Wire, record, wire};

use crate::handle::archive::ArchiveTail;
use crate::recovery::archive::layout::{DIRECTORY_ENTRIES, Layout, Span, cannot};

const MAGIC: &[u8; 8] = b"QRMARCH\n";
const VERSION: u32 = 1;
/// Size in bytes of the records at which a file takes no further entry.
const FULL_BYTES: usize = 4 << 20;
/// Upper bound of the size of a file in bytes: a nearly full file, and then the largest entry.
const FILE_BYTES_MAX: usize = FULL_BYTES + record::BODY_BYTES_MAX + 1024;

const _: () = assert!(((FULL_BYTES / record::HEADER_BYTES) as u64) < DIRECTORY_ENTRIES);

/// The header of a file of entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Header {
    cluster: ClusterId,
    pub(super) group: GroupId,
    pub(super) span: Span,
    /// The checksum of the entry before the first. `None` after the first base, and after a gap.
    pub(super) previous: Option<u32>,
}

wire!(Header { cluster, group, span, previous as Padded });

/// The content of a file of entries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EntryFile {
    pub(super) header: Header,
    pub(super) entries: Vec<Entry>,
    /// The size of the entries as records.
    bytes: usize,
}

impl EntryFile {
    /// Begins a file that continues `tail`.
    pub const fn after(cluster: ClusterId, group: GroupId, tail: ArchiveTail) -> Self {
        let span = Span {
            first: tail.index.next(),
            last: tail.index,
            time: tail.time,
        };
        Self {
            header: Header {
                cluster,
                group,
                span,
                previous: tail.checksum,
            },
            entries: Vec::new(),
            bytes: 0,
        }
    }

    /// Appends `entry`, if it is the next entry and the file has room. Returns whether it did.
    pub fn push(&mut self, entry: Entry) -> bool {
        let span = self.header.span;
        if self.is_full() || span.last.0.checked_add(1) != Some(entry.index.0) {
            return false;
        }
        self.header.span.last = entry.index;
        self.header.span.time = span.time.max(entry.time);
        self.bytes += entry.record_len();
        self.entries.push(entry);
        true
    }

    /// Returns whether the file takes no further entry.
    pub const fn is_full(&self) -> bool {
        self.bytes >= FULL_BYTES
    }

    /// Returns the end of an archive that ends with this file.
    pub fn tail(&self) -> ArchiveTail {
        let Span { last, time, .. } = self.header.span;
        ArchiveTail {
            index: last,
            checksum: self.checksum_of(last),
            time,
        }
    }

    /// Returns the checksum of the entry `index`, if the file has that entry or links to it.
    pub(super) fn checksum_of(&self, index: Index) -> Option<u32> {
        match index.next().0.checked_sub(self.header.span.first.0)? {
            0 => self.header.previous,
            count => Some(self.entries.get(usize::try_from(count - 1).ok()?)?.checksum),
        }
    }

    /// Returns whether the entry `index` has another checksum in this file than `checksum`.
    pub(super) fn contradicts(&self, index: Index, checksum: Option<u32>) -> bool {
        matches!((self.checksum_of(index), checksum), (Some(own), Some(other)) if own != other)
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.bytes + 128);
        out.put_slice(MAGIC);
        out.put_u32_le(VERSION);
        self.header.put(&mut out);
        for entry in &self.entries {
            record::encode(entry, &mut out);
        }
        out.put_u32_le(crc32c::crc32c(&out));
        out.freeze()
    }

    /// Decodes a file. The error continues a sentence whose subject is the file.
    pub(super) fn decode(mut from: Bytes) -> Result<Self, String> {
        let damaged = || "is damaged or incomplete".to_owned();
        let (content, crc) = from.split_last_chunk().ok_or_else(damaged)?;
        if crc32c::crc32c(content) != u32::from_le_bytes(*crc) {
            return Err(damaged());
        }
        from.truncate(from.len() - size_of::<u32>());
        match Wire::take(&mut from) {
            Ok((magic, VERSION)) if *MAGIC == magic => {}
            Ok((magic, version)) if *MAGIC == magic => {
                return Err(format!(
                    "has format version {version}, which needs a newer program"
                ));
            }
            Ok::<([u8; 8], u32), _>(_) | Err(_) => return Err(damaged()),
        }
        let header = Header::take(&mut from).map_err(|_| damaged())?;
        let bytes = from.len();
        let mut entries = Vec::new();
        while !from.is_empty() {
            let entry = record::decode(&mut from);
            entries.push(entry.map_err(|error| format!("cannot be decoded: {error}"))?);
        }
        let indexes = entries.iter().map(|entry| entry.index.0);
        if entries.is_empty() || !indexes.eq(header.span.first.0..=header.span.last.0) {
            return Err(damaged());
        }
        Ok(Self {
            header,
            entries,
            bytes,
        })
    }

    /// Reads and verifies the file `span` of an archive.
    pub(super) fn read(layout: &Layout, span: &Span) -> Result<Self, String> {
        let path = layout.entries(span);
        let mut bytes = Vec::new();
        File::open(&path)
            .and_then(|file| file.take(FILE_BYTES_MAX as u64).read_to_end(&mut bytes))
            .map_err(cannot("read", &path))?;
        let name = path.display();
        let file = Self::decode(bytes.into()).map_err(|fault| format!("{name} {fault}"))?;
        let Header { cluster, group, .. } = file.header;
        if cluster != layout.cluster {
            return Err(format!(
                "{name} belongs to cluster ID {cluster} (group {group}), and the archive to cluster ID {}",
                layout.cluster
            ));
        }
        if file.header.span != *span {
            return Err(format!("{name} has other entries than its name states"));
        }
        Ok(file)
    }

    /// Returns the size of the entries as records, in bytes.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes as u64
    }
}
