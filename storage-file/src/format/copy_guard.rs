//! The copy guard: the file `PLACE`, which detects a data directory that was copied or restored
//! from a backup.
//!
//! `PLACE` contains its own inode number and birth time. A copy of the file contains the old values
//! but has a new inode. The file is replaced regularly, which also detects an older copy written
//! over newer files. After the rollback of a file system snapshot the inodes are unchanged, so a
//! rollback is detected only if the snapshot has another file system ID. In addition,
//! `snapshots/IDENTITY` repeats the log's identity, so a deleted log is detected while its
//! snapshots exist.
//!
//! Two cases cannot be detected from the directory alone: the whole directory was deleted, or an
//! image of the whole disk was restored.

use std::io;
use std::sync::LazyLock;

use bytes::{Buf, BufMut};
use quorate_consensus_api::{CopyId, StorageError, StoreId};
use quorate_mutation::mutated;
use quorate_text::program_name;

use crate::disk::Folder;

pub(crate) const FILE: &str = "PLACE";
const FILE_NEW: &str = "PLACE.new";
const MAGIC: [u8; 8] = *b"QRMPLACE";
/// Format version without a file system ID. Version 1 held the inode of `IDENTITY`, which does not
/// change when a copy is written over the files.
const VERSION: u32 = 2;
/// Length of a file of [`VERSION`] in bytes.
const BYTES: u64 = 48;
/// Format version with a file system ID, used if snapshots of the file system get another ID.
/// Programs that know only version 2 treat the file as absent.
const VERSION_WITH_VOLUME: u32 = 3;
/// Length of a file of [`VERSION_WITH_VOLUME`] in bytes.
const BYTES_WITH_VOLUME: u64 = 56;

/// Decoded content of `PLACE`.
struct Place {
    store: StoreId,
    /// The [file number](Folder::file_number) that `PLACE` had when it was written.
    number: u128,
    /// The ID of the file system, if its snapshots get another ID.
    volume: Option<u64>,
}

/// Rejects a directory other than the directory in which the log was last written, unless
/// `accepts_any` is set.
pub(crate) fn check(
    directory: &dyn Folder,
    store: StoreId,
    accepts_any: bool,
) -> Result<(), StorageError> {
    let path = directory.path().join(FILE);
    // A missing or damaged file is no evidence of a copy: an old version may have written the log.
    let Some(recorded) = read(directory).map_err(StorageError::io("cannot read", &path))? else {
        return Ok(());
    };
    let number = directory
        .file_number(FILE)
        .map_err(StorageError::io("cannot stat", &path))?;
    let volume = directory
        .volume()
        .map_err(StorageError::io("cannot stat", &path))?;
    let is_same_file = match number {
        Some(number) => is_same_file_number(recorded.number, number),
        None => true, // without inode numbers, a copy cannot be detected
    };
    let is_same_volume =
        recorded.volume.is_none() || volume.number.is_none() || recorded.volume == volume.number;
    if mutated("file/older-copy-believed") {
        return Ok(());
    }
    // A guard of another store is left over from an earlier log, and proves nothing about this log.
    if (is_same_file && is_same_volume) || accepts_any || recorded.store != store {
        return Ok(());
    }
    let copy = copy_id(&recorded, number, volume.number);
    let moved = |property, recorded: u128, current: u128, remedy| StorageError::Moved {
        path: directory.path().to_owned(),
        property,
        recorded: recorded.to_string(),
        current: current.to_string(),
        copy,
        remedy,
    };
    if is_same_file {
        let found = recorded.volume.unwrap_or_default().into();
        let expected = volume.number.unwrap_or_default().into();
        return Err(moved("volume", found, expected, SNAPSHOT_REMEDY.as_str()));
    }
    let remedy = if volume.renumbers {
        RENUMBERED_REMEDY.as_str()
    } else {
        COPY_REMEDY.as_str()
    };
    Err(moved(
        "file number",
        recorded.number,
        number.unwrap_or_default(),
        remedy,
    ))
}

/// Returns the ID of a copy whose `PLACE` has the content `recorded`, and now has the file `number` on
/// `volume`. Copies of different states differ in the content, and copies of one state in the rest.
fn copy_id(recorded: &Place, number: Option<u128>, volume: Option<u64>) -> CopyId {
    let mut bytes = Vec::new();
    bytes.put_u128_le(recorded.store.0);
    bytes.put_u128_le(recorded.number);
    bytes.put_u128_le(number.unwrap_or_default());
    bytes.put_u64_le(volume.unwrap_or_default());
    CopyId(crc32c::crc32c(&bytes))
}

static COPY_REMEDY: LazyLock<String> = LazyLock::new(|| {
    format!(
        "use the original, because a log that was brought back from a copy lacks what the node has \
         promised since. If this is the newest state and the original will never be used again, \
         run `{} log accept-moved` on it, or give the copy ID to --accept-moved-data or to \
         `RecoveryMode::AcceptMoved`",
        program_name()
    )
});
static SNAPSHOT_REMEDY: LazyLock<String> = LazyLock::new(|| {
    format!(
        "use the original, because the log lacks what the node has promised since if a snapshot of \
         its file system was brought back. If this is the newest state and the original will never \
         be used again, run `{} log accept-moved` on it, or give the copy ID to --accept-moved-data \
         or to `RecoveryMode::AcceptMoved`",
        program_name()
    )
});
static RENUMBERED_REMEDY: LazyLock<String> = LazyLock::new(|| {
    format!(
        "because this kind of file system may give its files other numbers \
         at any time, so that it is unknown whether the log was brought back from a copy, keep it on \
         another file system (SMB: mount it with `serverino`), or run `{} log accept-moved` on it \
         before each start, and make sure that no older copy is ever used",
        program_name()
    )
});

/// Returns whether two [file numbers](Folder::file_number) belong to the same file. A system
/// upgrade may add birth times, so an unknown birth time matches any other.
const fn is_same_file_number(one: u128, other: u128) -> bool {
    // The upper half is the inode number, and the lower half is the birth time, or 0 if unknown.
    let is_same_inode = one >> 64 == other >> 64;
    let birth_time = one as u64;
    let other_birth_time = other as u64;
    is_same_inode && (birth_time == other_birth_time || birth_time == 0 || other_birth_time == 0)
}

/// Reads `PLACE`. Returns `None` if the file is missing or damaged.
fn read(directory: &dyn Folder) -> io::Result<Option<Place>> {
    if !directory.list()?.iter().any(|name| name == FILE) {
        return Ok(None);
    }
    let file = directory.open(FILE)?;
    let len = file.size()?;
    if len != BYTES && len != BYTES_WITH_VOLUME {
        return Ok(None);
    }
    let mut bytes = vec![0; len as usize];
    file.read_at(&mut bytes, 0)?;
    let (content, checksum) = bytes.split_at(bytes.len() - size_of::<u32>());
    let (magic, mut from) = content.split_at(MAGIC.len());
    let version = from.get_u32_le();
    let store = StoreId(from.get_u128_le());
    let number = from.get_u128_le();
    let volume = from.try_get_u64_le().ok();
    let is_valid = *magic == MAGIC
        && version == version_for(volume)
        && checksum == crc32c::crc32c(content).to_le_bytes();
    if !is_valid {
        return Ok(None);
    }
    Ok(Some(Place {
        store,
        number,
        volume,
    }))
}

/// Returns the format version of a file with or without a file system ID.
const fn version_for(volume: Option<u64>) -> u32 {
    if volume.is_some() {
        VERSION_WITH_VOLUME
    } else {
        VERSION
    }
}

/// Replaces `PLACE` with a new file, so that all earlier copies of the directory are rejected.
pub(crate) fn renew(directory: &dyn Folder, store: StoreId) -> Result<(), StorageError> {
    write(directory, store).map_err(StorageError::io(
        "cannot write",
        directory.path().join(FILE),
    ))
}

fn write(directory: &dyn Folder, store: StoreId) -> io::Result<()> {
    let file = match directory.create(FILE_NEW) {
        // Left over from an interrupted attempt, for example on a full disk.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            directory.remove(FILE_NEW)?;
            directory.create(FILE_NEW)?
        }
        created => created?,
    };
    let Some(number) = directory.file_number(FILE_NEW)? else {
        // The file system has no inode numbers, so a guard could detect nothing.
        return directory.remove(FILE_NEW);
    };
    let volume = directory.volume()?.number;
    let mut bytes = Vec::with_capacity(BYTES_WITH_VOLUME as usize);
    bytes.put_slice(&MAGIC);
    bytes.put_u32_le(version_for(volume));
    bytes.put_u128_le(store.0);
    bytes.put_u128_le(number);
    if let Some(volume) = volume {
        bytes.put_u64_le(volume);
    }
    bytes.put_u32_le(crc32c::crc32c(&bytes));
    file.write_at(&bytes, 0)?;
    file.sync()?;
    directory.rename(FILE_NEW, FILE)?;
    directory.sync()
}
