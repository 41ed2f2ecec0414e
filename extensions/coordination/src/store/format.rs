//! [`StoreSnapshot`]: a point-in-time copy of the store, and its encoding.
//!
//! ```text
//! "QRCOORD1"  revision  compacted  time  clock: u64 each
//! leases:     ( 1: u8  id: i64  ttl: u64  end: u64 )*  0: u8
//! keys:       ( 1: u8  create  mod  version: u64  lease: i64  key_len  value_len: u32  key  value )*  0: u8
//! changes:    ( 1: u8  revision: u64  ( 1 = put, 2 = delete: u8  lease: i64  key_len  value_len: u32  key  value )*  0: u8 )*  0: u8
//! ```
//! Integers are little-endian, and lease 0 means no lease. `time` is the [`TimeSource`] of the
//! lease clock. `keys` holds the keys as of the revision before the compaction revision. Replaying
//! `changes` on them rebuilds the state and its history, so nothing is stored twice. The node adds
//! a checksum.
//!
//! The oldest revision of an [imported](crate::Import) history may change keys whose previous
//! values are gone. Such a snapshot starts with "QRCOORD2". A delete may then name a missing key,
//! and a put may start with `3: u8  create  version: u64`, followed by the usual fields.
//!
//! A lease that a failover has extended starts with `2: u8  term: u64`, followed by the usual fields.
//!
//! If a restore has left gaps in the uncompacted history, these precede the magic:
//!
//! ```text
//! "QRCOORDG"  ( 1: u8  last revision before the gap  revision at its end: u64 )*  0: u8
//! ```
//!
//! `tests/released/data/0896e3d/coordination.tar.xz` is the fixture of the oldest release.

use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::{Failure, LogTime, Snapshot};

use crate::contents::Contents;
use crate::history::Gap;
use crate::key_range::KeyRange;
use crate::key_value::KeyValue;
use crate::lease_id::LeaseId;
use crate::mutation::mutated;
use crate::revision::Revision;
use crate::store::Store;
use crate::store::import::is_consistent;
use crate::store::leases::{Leases, TimeSource};

const MAGIC: &[u8; 8] = b"QRCOORD1";
/// The magic of a snapshot whose oldest revision changes keys without known previous values.
const MAGIC_IMPORTED: &[u8; 8] = b"QRCOORD2";
/// The magic of the gaps, which precede the other magic.
const MAGIC_GAPS: &[u8; 8] = b"QRCOORDG";
/// Tag that precedes each item of a list. In a list of events, the tag of a put.
const MORE: u8 = 1;
/// Tag of a delete in a list of events.
const DELETE: u8 = 2;
/// Tag of an imported put, which stores its create revision and its version.
const PUT_VERBATIM: u8 = 3;
/// Tag of an extended lease, which stores the term of its extension.
const EXTENDED: u8 = 2;
/// Tag that ends a list.
const END: u8 = 0;
/// The field `time` of a lease clock that uses monotonic time. No entry has a later log time.
const MONOTONIC: u64 = u64::MAX;
/// Maximum allocation for a key or value before its bytes are read.
const RESERVED_BYTES_MAX: usize = 64 << 10;

/// A point-in-time copy of a [`Store`], which shares memory with the live store.
#[derive(Clone, Debug)]
pub struct StoreSnapshot(pub(crate) Store);

impl Snapshot for StoreSnapshot {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        let Store {
            contents, leases, ..
        } = &self.0;
        let out = &mut BufWriter::new(out);
        let first = contents.changes_from(contents.compacted()).next();
        let is_imported = first.is_some_and(|(_, events)| !events.iter().all(is_consistent));
        write_gaps(out, contents)?;
        out.write_all(if is_imported { MAGIC_IMPORTED } else { MAGIC })?;
        write_numbers(
            out,
            [
                contents.revision().0,
                contents.compacted().0,
                encode_time(leases.source),
                leases.clock_ms,
            ],
        )?;
        for (id, lease) in leases.iter() {
            if let Some(term) = lease.extended_in {
                out.write_all(&[EXTENDED])?;
                write_numbers(out, [term])?;
            } else {
                out.write_all(&[MORE])?;
            }
            write_numbers(out, [id.0.cast_unsigned(), lease.ttl_seconds, lease.end_ms])?;
        }
        out.write_all(&[END])?;
        let mut written = Ok(());
        let mut oldest = contents.compacted().prev();
        if mutated("store/snapshot-of-the-newest-keys") {
            oldest = contents.revision();
        }
        contents.visit(&KeyRange::all(), oldest, |pair| {
            if written.is_ok() {
                written = write_pair(out, pair);
            }
        });
        written?;
        out.write_all(&[END])?;
        for (revision, events) in contents.changes_from(contents.compacted()) {
            out.write_all(&[MORE])?;
            write_numbers(out, [revision.0])?;
            for event in events.iter() {
                if event.is_delete {
                    out.write_all(&[DELETE])?;
                } else if is_imported && !is_consistent(event) {
                    out.write_all(&[PUT_VERBATIM])?;
                    write_numbers(out, [event.now.create_revision.0, event.now.version])?;
                } else {
                    out.write_all(&[MORE])?;
                }
                write_content(out, &event.now)?;
            }
            out.write_all(&[END])?;
        }
        out.write_all(&[END])?;
        out.flush()
    }
}

/// Writes the gaps in the uncompacted history, if there are any.
fn write_gaps(out: &mut impl Write, contents: &Contents) -> io::Result<()> {
    let gaps = contents.history().gaps();
    let gaps = &gaps[gaps.partition_point(|gap| gap.start <= contents.compacted())..];
    if gaps.is_empty() {
        return Ok(());
    }
    out.write_all(MAGIC_GAPS)?;
    for gap in gaps {
        out.write_all(&[MORE])?;
        write_numbers(out, [gap.last.0, gap.start.0])?;
    }
    out.write_all(&[END])
}

fn read_gaps(from: &mut impl BufRead, contents: &mut Contents) -> Result<(), Failure> {
    while read_tag(from)? != END {
        let [last, start] = read_numbers(from)?.map(Revision);
        if last < contents.revision() || start <= last {
            return Err(Failure("the gaps of the snapshot are out of order".into()));
        }
        contents.skip(Gap { last, start });
    }
    Ok(())
}

fn read_leases(from: &mut impl BufRead, leases: &mut Leases) -> io::Result<()> {
    loop {
        let extension = match read_tag(from)? {
            END => return Ok(()),
            EXTENDED => Some(read_numbers(from)?),
            _ => None,
        };
        let [id, ttl_seconds, end_ms] = read_numbers(from)?;
        let id = LeaseId(id.cast_signed());
        leases.insert_verbatim(id, ttl_seconds, end_ms);
        if let Some([term]) = extension {
            leases.mark_extended(id, term);
        }
    }
}

const fn encode_time(source: TimeSource) -> u64 {
    match source {
        TimeSource::Log(time) => time.0,
        TimeSource::Monotonic => MONOTONIC,
    }
}

const fn decode_time(time: u64) -> TimeSource {
    if time == MONOTONIC {
        TimeSource::Monotonic
    } else {
        TimeSource::Log(LogTime(time))
    }
}

fn write_numbers<const N: usize>(out: &mut impl Write, numbers: [u64; N]) -> io::Result<()> {
    numbers
        .iter()
        .try_for_each(|number| out.write_all(&number.to_le_bytes()))
}

/// Writes an item of the list `keys`.
fn write_pair(out: &mut impl Write, pair: &KeyValue) -> io::Result<()> {
    out.write_all(&[MORE])?;
    write_numbers(
        out,
        [pair.create_revision.0, pair.mod_revision.0, pair.version],
    )?;
    write_content(out, pair)
}

/// Writes the lease, the key and the value of `pair`.
fn write_content(out: &mut impl Write, pair: &KeyValue) -> io::Result<()> {
    write_numbers(out, [pair.lease.map_or(0, |lease| lease.0.cast_unsigned())])?;
    out.write_all(&(pair.key.len() as u32).to_le_bytes())?;
    out.write_all(&(pair.value.len() as u32).to_le_bytes())?;
    out.write_all(&pair.key)?;
    out.write_all(&pair.value)
}

/// Decodes a snapshot that [`write_to`](Snapshot::write_to) wrote. The serial numbers of the leases
/// start at `first_serial`.
pub(crate) fn read(from: &mut dyn Read, first_serial: u64) -> Result<Store, Failure> {
    let from = &mut BufReader::new(from);
    let mut store = Store::default();
    let mut magic = read_array(from)?;
    if magic == *MAGIC_GAPS {
        read_gaps(from, &mut store.contents)?;
        magic = read_array(from)?;
    }
    if ![*MAGIC, *MAGIC_IMPORTED].contains(&magic) {
        return Err(Failure(
            "the snapshot does not belong to a coordination store".into(),
        ));
    }
    let Store {
        contents, leases, ..
    } = &mut store;
    let [revision, compacted, time, clock_ms] = read_numbers(from)?;
    let revision = Revision(revision);
    let compacted = Revision(compacted);
    leases.source = decode_time(time);
    leases.clock_ms = clock_ms;
    leases.next_serial = first_serial;
    read_leases(from, leases)?;
    while read_tag(from)? != END {
        let [create, modified, version] = read_numbers(from)?;
        let Content { lease, key, value } = read_content(from)?;
        let create_revision = Revision(create);
        let mod_revision = Revision(modified);
        contents.insert_verbatim(Arc::new(KeyValue {
            key,
            value,
            create_revision,
            mod_revision,
            version,
            lease,
        }));
    }
    while read_tag(from)? != END {
        let [at] = read_numbers(from)?;
        contents.set_revisions(Revision(at).prev(), compacted);
        let mut events = Vec::new();
        loop {
            let kind = read_tag(from)?;
            if kind == END {
                break;
            }
            let [create, version] = if kind == PUT_VERBATIM {
                read_numbers(from)?
            } else {
                [0; 2]
            };
            let create_revision = Revision(create);
            let mod_revision = Revision(at);
            let Content { lease, key, value } = read_content(from)?;
            events.push(match kind {
                DELETE => contents.delete_verbatim(key),
                PUT_VERBATIM => {
                    let pair = KeyValue {
                        key,
                        value,
                        create_revision,
                        mod_revision,
                        version,
                        lease,
                    };
                    contents.put_verbatim(pair)
                }
                _ => contents.put(&key, |_| (value, lease)),
            });
        }
        if mutated("store/snapshot-without-previous") {
            for event in events.iter_mut().filter(|event| !event.is_delete) {
                event.before = None;
            }
        }
        contents.commit(events);
    }
    contents.set_revisions(revision, compacted);
    if !mutated("store/snapshot-detaches-keys") {
        contents.visit(&KeyRange::all(), revision, |pair| {
            leases.move_key(&pair.key, None, pair.lease);
        });
    }
    if !from.fill_buf()?.is_empty() {
        return Err(Failure("bytes are left over behind the snapshot".into()));
    }
    Ok(store)
}

fn read_tag(from: &mut impl Read) -> io::Result<u8> {
    read_array::<1>(from).map(|[byte]| byte)
}

fn read_numbers<const N: usize>(from: &mut impl Read) -> io::Result<[u64; N]> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = u64::from_le_bytes(read_array(from)?);
    }
    Ok(numbers)
}

/// The fields that a stored key and a stored event have in common.
struct Content {
    lease: Option<LeaseId>,
    key: Bytes,
    value: Bytes,
}

fn read_content(from: &mut impl Read) -> io::Result<Content> {
    let [lease] = read_numbers(from)?;
    let key_len = u32::from_le_bytes(read_array(from)?);
    let value_len = u32::from_le_bytes(read_array(from)?);
    Ok(Content {
        lease: (lease != 0).then_some(LeaseId(lease.cast_signed())),
        key: read_bytes(from, key_len)?,
        value: read_bytes(from, value_len)?,
    })
}

fn read_array<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut array = [0; N];
    from.read_exact(&mut array)?;
    Ok(array)
}

/// Reads `length` bytes. The initial allocation is capped, because `length` is untrusted.
fn read_bytes(from: &mut impl Read, length: u32) -> io::Result<Bytes> {
    let mut bytes = Vec::with_capacity((length as usize).min(RESERVED_BYTES_MAX));
    from.take(length.into()).read_to_end(&mut bytes)?;
    if bytes.len() < length as usize {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes.into_boxed_slice().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_source_matches_golden_values() {
        for (source, time) in [
            (TimeSource::Log(LogTime(7)), 7),
            (TimeSource::Monotonic, 0xffff_ffff_ffff_ffff),
        ] {
            assert_eq!(encode_time(source), time);
            assert_eq!(decode_time(time), source);
        }
    }
}
