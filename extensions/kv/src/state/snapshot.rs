//! [`StoreSnapshot`]: a point-in-time copy of the store, and its encoding.
//!
//! ```text
//! "KV02"  time: u64  changes: u64  count: u64
//! count x ( expires_at: u64 (0 = none)  version: u64  key_len: u32  value_len: u32  key  value )
//! ```
//! Integers are little-endian. Keys are in the order of [`Keyspace`](super::keyspace::Keyspace).
//! The node adds a checksum.

use std::io::{self, BufRead, Read, Write};

use bytes::Bytes;
use quorate::internal::Canonical;
use quorate::machine::{Failure, LogTime, Snapshot};

use super::keyspace::{Pair, Value};
use super::store::Store;

const MAGIC: &[u8; 4] = b"KV02";
/// Number of keys that a restore inserts in each pass. Inserting keys in order leaves the leaves of
/// a B-tree half empty after each split. So a restore inserts every second key first, and then
/// fills the leaves with the skipped keys.
const INTERLEAVED: usize = 512;
/// Maximum number of bytes allocated for a key or value before its bytes have been read.
const RESERVED_BYTES_MAX: usize = 64 << 10;

/// A point-in-time copy of the store. The copy shares its trees with the live store.
#[derive(Clone, Debug)]
pub struct StoreSnapshot(pub(crate) Store);

impl Snapshot for StoreSnapshot {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        let mut out = io::BufWriter::new(out);
        out.write_all(MAGIC)?;
        out.write_all(&self.0.time.0.to_le_bytes())?;
        out.write_all(&self.0.changes.to_le_bytes())?;
        // Expired keys are omitted, even if they have not been reclaimed yet.
        let live = self
            .0
            .keys
            .iter()
            .filter(|pair| !pair.value.is_expired(self.0.time));
        out.write_all(&(self.0.live_count() as u64).to_le_bytes())?;
        for Pair { key, value } in live {
            out.write_all(&value.expires_at.unwrap_or_default().0.to_le_bytes())?;
            out.write_all(&value.version.to_le_bytes())?;
            out.write_all(&(key.len() as u32).to_le_bytes())?;
            out.write_all(&(value.bytes.len() as u32).to_le_bytes())?;
            out.write_all(key)?;
            out.write_all(&value.bytes)?;
        }
        out.flush()
    }

    fn write_compared(self, out: &mut dyn Write) -> io::Result<Canonical> {
        self.write_to(out).map(|()| Canonical::Always)
    }
}

impl StoreSnapshot {
    /// Decodes a store from the output of [`write_to`](Snapshot::write_to).
    pub(crate) fn read_from(from: &mut dyn Read) -> Result<Store, Failure> {
        let from = &mut io::BufReader::new(from);
        if &read_array(from)? != MAGIC {
            return Err(Failure("the snapshot was not written by quorate-kv".into()));
        }
        let mut store = Store {
            time: LogTime(read_u64(from)?),
            ..Store::default()
        };
        let changes = read_u64(from)?;
        let mut remaining = read_u64(from)?;
        let mut skipped = Vec::with_capacity(INTERLEAVED);
        while remaining > 0 {
            for number in 0..remaining.min(2 * INTERLEAVED as u64) {
                let (key, value) = read_pair(from)?;
                remaining -= 1;
                if number % 2 == 0 {
                    store.insert(key, value);
                } else {
                    skipped.push((key, value));
                }
            }
            for (key, value) in skipped.drain(..) {
                store.insert(key, value);
            }
        }
        store.changes = changes;
        if !from.fill_buf()?.is_empty() {
            return Err(Failure("bytes are left over behind the snapshot".into()));
        }
        Ok(store)
    }
}

fn read_pair(from: &mut impl Read) -> io::Result<(Bytes, Value)> {
    let expires_at = match read_u64(from)? {
        0 => None,
        millis => Some(LogTime(millis)),
    };
    let version = read_u64(from)?;
    let key_len = read_u32(from)?;
    let value_len = read_u32(from)?;
    let key = read_bytes(from, key_len)?;
    let bytes = read_bytes(from, value_len)?;
    Ok((
        key,
        Value {
            bytes,
            expires_at,
            version,
        },
    ))
}

fn read_u64(from: &mut impl Read) -> io::Result<u64> {
    read_array(from).map(u64::from_le_bytes)
}

fn read_u32(from: &mut impl Read) -> io::Result<u32> {
    read_array(from).map(u32::from_le_bytes)
}

fn read_array<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut array = [0; N];
    from.read_exact(&mut array)?;
    Ok(array)
}

/// Reads `length` bytes into a buffer without spare capacity. A corrupt `length` cannot cause a
/// large allocation.
fn read_bytes(from: &mut impl Read, length: u32) -> io::Result<Bytes> {
    let mut bytes = Vec::with_capacity((length as usize).min(RESERVED_BYTES_MAX));
    from.take(length.into()).read_to_end(&mut bytes)?;
    if bytes.len() < length as usize {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes.into_boxed_slice().into())
}
