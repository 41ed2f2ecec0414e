//! The file `SYNCED`: the last batch that this boot of the machine has synced.
//!
//! The writer updates the file after each sync of the log, and never syncs it. The file is exact
//! after the end of a process, because the page cache survives that. So a write that `kill -9` has
//! interrupted is known to be unacknowledged. After a power failure the file is ignored.

use std::io;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use quorate_consensus_api::StoreId;

use crate::disk::{File, Folder};

pub(crate) const FILE: &str = "SYNCED";
const MAGIC: [u8; 8] = *b"QRMSYNC1";
const BYTES: usize = 52;

/// The open file `SYNCED`.
pub(crate) struct SyncedFile {
    file: Arc<dyn File>,
    store: StoreId,
    boot: u128,
}

impl SyncedFile {
    /// Opens or creates the file. Returns `None` if that fails, or if the boot has no ID.
    pub(crate) fn open(directory: &dyn Folder, store: StoreId) -> Option<Self> {
        let boot = directory.boot()?;
        let file = directory.open(FILE).or_else(|_| directory.create(FILE));
        Some(Self {
            file: file.ok()?,
            store,
            boot,
        })
    }

    /// Records that all batches up to `batch` are synced.
    pub(crate) fn record(&self, batch: u64) -> io::Result<()> {
        self.file.write_at(&encode(self.store, self.boot, batch), 0)
    }
}

/// Removes the file, because a file that is not updated would deny acknowledged batches.
pub(crate) fn remove(directory: &dyn Folder) -> io::Result<()> {
    if directory.list()?.iter().any(|name| name == FILE) {
        directory.remove(FILE)?;
    }
    Ok(())
}

/// Returns the last synced batch, if this boot has written the file for `store`.
pub(crate) fn read(directory: &dyn Folder, store: StoreId) -> Option<u64> {
    let boot = directory.boot()?;
    let mut bytes = [0; BYTES];
    directory.open(FILE).ok()?.read_at(&mut bytes, 0).ok()?;
    let batch = (&bytes[BYTES - 12..]).get_u64_le();
    (bytes == encode(store, boot, batch)).then_some(batch)
}

fn encode(store: StoreId, boot: u128, batch: u64) -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    let (content, checksum) = bytes.split_at_mut(BYTES - size_of::<u32>());
    let mut out = &mut content[..];
    out.put_slice(&MAGIC);
    out.put_u128_le(store.0);
    out.put_u128_le(boot);
    out.put_u64_le(batch);
    checksum.copy_from_slice(&crc32c::crc32c(content).to_le_bytes());
    bytes
}
