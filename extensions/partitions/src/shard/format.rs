//! The records that a shard stores beside the user's state. A shard writes the first format that can
//! hold its state.
//!
//! The snapshot of a shard in memory:
//!
//! ```text
//!  0                                       a group that has received nothing
//!  1  part: span, outgoing, incoming       a group without exactly-once commands and imports
//!  2  part: metadata;  part: responses     any other group
//!  then a part with the sealed half, if the metadata names its group
//!  then, up to the end, the snapshot of the user's state
//! ```
//!
//! A part is a `u64` length and that number of bytes.
//!
//! The head record of a shard on disk:
//!
//! ```text
//!  1  the agreed version, the metadata, the times of the responses
//!  2  the same, then the group of the last abandoned split
//! ```
//!
//! Both begin with those of these prefixes that the shard needs, in this order:
//!
//! ```text
//!  3  u64 skipped indexes
//!  4  part: the record of the outbox
//!  5  the idempotency keys: their two queues in a snapshot, and the ranges of the queues in a head record
//!  6  in place of 5 in a head record: the ranges, and the use of the keys' large ring
//! ```
//!
//! `tests/released/data/0896e3d/partitions.tar.xz` has snapshots of format 1. `src/tests/data/a999b19a`
//! has a snapshot of format 2, and a head record of format 1. `src/tests/data/a1548ed6` has both
//! with skipped indexes, and `src/tests/data/55b52ee4` has both with all prefixes.

use std::io::{self, Read, Write};
use std::mem;

use quorate_consensus_api::{Failure, SerdeSnapshot, Snapshot};
use quorate_node::internal::{KeyQueues, Keys, StoredKeys};

use crate::chunks::chunks_of;
use crate::shard::events::Events;
use crate::shard::metadata::Metadata;
use crate::shard::responses::{self, Responses, Times};

/// Format byte of an empty shard. A node treats an all-zero snapshot as no state, so a new group
/// need not write it.
const BLANK: u8 = 0;
/// Format byte of a snapshot that has only the keys and the split.
const WITHOUT_RESPONSES: u8 = 1;
/// Format byte of any other snapshot.
const WITH_RESPONSES: u8 = 2;
/// Format byte of a head record.
const HEAD: u8 = 1;
/// Format byte of the head record of a shard that has abandoned a split.
const HEAD_WITH_ABANDONED: u8 = 2;
/// Format byte of the prefix of a snapshot or a head record whose shard has skipped indexes.
const SKIPPED_INDEXES: u8 = 3;
/// Format byte of the prefix with the record of the outbox.
const EVENTS: u8 = 4;
/// Format byte of the prefix with the idempotency keys.
const KEYS: u8 = 5;
/// Format byte of the prefix of a head record whose idempotency keys use their large ring.
const KEYS_WITH_LARGE_RING: u8 = 6;
/// Size in bytes of the chunks in which a part is buffered.
const BUFFER_BYTES: usize = 256 << 10;

/// Writes a snapshot up to its sealed half.
pub(crate) fn write_header(
    mut metadata: Metadata,
    responses: &Responses,
    keys: &KeyQueues,
    out: &mut dyn Write,
) -> io::Result<()> {
    let events = mem::take(&mut metadata.events);
    out.write_all(&prefix(mem::take(&mut metadata.skipped_indexes), &events))?;
    if !keys.is_empty() {
        out.write_all(&[KEYS])?;
        keys.write_to(out)?;
    }
    match (metadata, responses.times().is_unused()) {
        (metadata, true) if metadata == Metadata::default() => out.write_all(&[BLANK]),
        (
            Metadata {
                span,
                outgoing,
                incoming,
                incoming_responses: None,
                next_key: None,
                import: None,
                ..
            },
            true,
        ) => {
            out.write_all(&[WITHOUT_RESPONSES])?;
            write_part(SerdeSnapshot((span, outgoing, incoming)), out)
        }
        (metadata, _) => {
            out.write_all(&[WITH_RESPONSES])?;
            write_part(SerdeSnapshot(metadata), out)?;
            write_chunks(&[responses.encode()], out)
        }
    }
}

/// Returns the prefixes of a snapshot or a head record that precede the idempotency keys.
fn prefix(skipped_indexes: u64, events: &Events) -> Vec<u8> {
    let mut out = Vec::new();
    if skipped_indexes > 0 {
        out.push(SKIPPED_INDEXES);
        out.extend(skipped_indexes.to_le_bytes());
    }
    if events.is_used() {
        let part = responses::encode(events);
        out.push(EVENTS);
        out.extend((part.len() as u64).to_le_bytes());
        out.extend(part);
    }
    out
}

/// The prefixes of a snapshot or a head record. `K` is its form of the idempotency keys.
#[derive(Default)]
struct Prefix<K> {
    skipped_indexes: u64,
    events: Events,
    keys: K,
}

/// Reads the prefixes, and the format byte that follows them.
fn read_format<K: Default, R: Read + ?Sized>(
    mut from: &mut R,
    read_keys: impl FnOnce(&mut R, u8) -> Result<K, Failure>,
) -> Result<(Prefix<K>, u8), Failure> {
    let mut prefix = Prefix::<K>::default();
    let mut format = [0];
    from.read_exact(&mut format)?;
    if format == [SKIPPED_INDEXES] {
        let mut skipped_indexes = [0; 8];
        from.read_exact(&mut skipped_indexes)?;
        prefix.skipped_indexes = u64::from_le_bytes(skipped_indexes);
        from.read_exact(&mut format)?;
    }
    if format == [EVENTS] {
        let mut events = Vec::new();
        read_part(&mut from, |part| Ok(part.read_to_end(&mut events)?))?;
        prefix.events = responses::decode(&events)?;
        from.read_exact(&mut format)?;
    }
    if let [KEYS | KEYS_WITH_LARGE_RING] = format {
        prefix.keys = read_keys(from, format[0])?;
        from.read_exact(&mut format)?;
    }
    Ok((prefix, format[0]))
}

/// Writes `part` after its length.
pub(crate) fn write_part(part: impl Snapshot, out: &mut dyn Write) -> io::Result<()> {
    write_chunks(&chunks_of(part, BUFFER_BYTES)?, out)
}

fn write_chunks(chunks: &[impl AsRef<[u8]>], out: &mut dyn Write) -> io::Result<()> {
    let len: u64 = chunks.iter().map(|chunk| chunk.as_ref().len() as u64).sum();
    out.write_all(&len.to_le_bytes())?;
    chunks
        .iter()
        .try_for_each(|chunk| out.write_all(chunk.as_ref()))
}

/// Passes the next part to `read`, and skips the bytes of the part that `read` leaves.
pub(crate) fn read_part<T>(
    from: &mut dyn Read,
    read: impl FnOnce(&mut dyn Read) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut len = [0; 8];
    from.read_exact(&mut len)?;
    let mut part = from.take(u64::from_le_bytes(len));
    let value = read(&mut part)?;
    io::copy(&mut part, &mut io::sink())?;
    if part.limit() == 0 {
        Ok(value)
    } else {
        Err(Failure("the snapshot is cut short".to_owned()))
    }
}

/// Reads a snapshot up to its sealed half.
pub(crate) fn read_header(from: &mut dyn Read) -> Result<(Metadata, Responses, Keys), Failure> {
    let (prefix, format) = read_format(from, |from, _| Keys::default().read_queues(from))?;
    let (mut metadata, responses) = match format {
        BLANK => Default::default(),
        WITHOUT_RESPONSES => {
            let (span, outgoing, incoming) = read_part(from, SerdeSnapshot::read_from)?;
            let metadata = Metadata {
                span,
                outgoing,
                incoming,
                ..Metadata::default()
            };
            (metadata, Responses::default())
        }
        WITH_RESPONSES => {
            let metadata = read_part(from, SerdeSnapshot::read_from)?;
            let mut responses = Vec::new();
            read_part(from, |part| Ok(part.read_to_end(&mut responses)?))?;
            (metadata, Responses::decode(&responses)?)
        }
        other => {
            return Err(Failure(format!(
                "the snapshot of a partition has format {other}; use a newer program"
            )));
        }
    };
    metadata.skipped_indexes = prefix.skipped_indexes;
    metadata.events = prefix.events;
    Ok((metadata, responses, prefix.keys))
}

/// The contents of a head record.
pub(crate) struct Head {
    pub(crate) version: u32,
    pub(crate) metadata: Metadata,
    pub(crate) times: Times,
    pub(crate) keys: StoredKeys,
}

pub(crate) fn encode_head(
    version: u32,
    metadata: &Metadata,
    times: Times,
    keys: &StoredKeys,
) -> Vec<u8> {
    let fields = (version, metadata, times);
    let record = match metadata.abandoned {
        None => responses::encode(&(HEAD, fields)),
        Some(group) => responses::encode(&(HEAD_WITH_ABANDONED, fields, group)),
    };
    let mut out = prefix(metadata.skipped_indexes, &metadata.events);
    if *keys != StoredKeys::default() {
        out.push(if keys.has_large_ring() {
            KEYS_WITH_LARGE_RING
        } else {
            KEYS
        });
        keys.encode(&mut out);
    }
    out.extend(record);
    out
}

pub(crate) fn decode_head(mut record: &[u8]) -> Result<Head, Failure> {
    let (prefix, format) = read_format(&mut record, |from, format| {
        StoredKeys::decode(from, format == KEYS_WITH_LARGE_RING).ok_or_else(responses::damaged)
    })?;
    let (version, mut metadata, times) = match format {
        HEAD => responses::decode(record)?,
        HEAD_WITH_ABANDONED => {
            let (version, metadata, times, group) = responses::decode(record)?;
            let abandoned = Some(group);
            (
                version,
                Metadata {
                    abandoned,
                    ..metadata
                },
                times,
            )
        }
        _ => {
            let cause = "the partition's records have an unknown format; use a newer program";
            return Err(Failure(cause.to_owned()));
        }
    };
    metadata.skipped_indexes = prefix.skipped_indexes;
    metadata.events = prefix.events;
    Ok(Head {
        version,
        metadata,
        times,
        keys: prefix.keys,
    })
}
