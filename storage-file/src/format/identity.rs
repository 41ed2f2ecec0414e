//! The file `IDENTITY`: the owner of the log, and whether the log replaced a damaged log. Written
//! once, when the log is created.

use std::io;
use std::sync::LazyLock;

use bytes::{Buf, BufMut};
use quorate_consensus_api::{Identity, NodeId, StorageError, StoreId};
use quorate_text::program_name;

use crate::disk::Folder;
use crate::error::{DamagedLog, ReadError};
use crate::format::segment::{self, ASIDE, CHECKSUM_FIELD, checksum};

pub(crate) const FILE: &str = "IDENTITY";

const MAGIC: [u8; 8] = *b"QRMIDENT";
/// Format version for an ordinary log.
const FORMAT_VERSION: u32 = 1;
/// Format version for a log that replaced a damaged log. Also the newest version that this program
/// reads.
const FORMAT_VERSION_REPLACEMENT: u32 = 2;
/// Maximum number of bytes read from the file. The cluster and engine names are much shorter.
const FILE_BYTES_MAX: u64 = 4096;

/// Writes `IDENTITY` atomically. `is_substitute` records that the log replaces a damaged log.
pub(crate) fn create(
    directory: &dyn Folder,
    identity: &Identity,
    store: StoreId,
    is_substitute: bool,
) -> Result<(), StorageError> {
    let mut bytes = Vec::new();
    bytes.put_slice(&MAGIC);
    bytes.put_u32_le(if is_substitute {
        FORMAT_VERSION_REPLACEMENT
    } else {
        FORMAT_VERSION
    });
    bytes.put_u32_le(0); // the checksum, which is set below
    bytes.put_u128_le(store.0);
    bytes.put_u64_le(identity.node.0);
    for name in [identity.cluster.as_str(), identity.engine.0] {
        bytes.put_u16_le(name.len() as u16);
        bytes.put_slice(name.as_bytes());
    }
    let checksum = checksum(&bytes);
    bytes[CHECKSUM_FIELD].copy_from_slice(&checksum.to_le_bytes());
    segment::write_atomically(directory, FILE, &bytes).map_err(StorageError::io(
        "cannot write",
        directory.path().join(FILE),
    ))
}

fn read(directory: &dyn Folder, name: &str) -> io::Result<Vec<u8>> {
    let file = directory.open(name)?;
    let mut bytes = vec![0; file.size()?.min(FILE_BYTES_MAX) as usize];
    file.read_at(&mut bytes, 0)?;
    Ok(bytes)
}

/// Reads `IDENTITY` without comparing the owner. Fails if the file is damaged or has a newer
/// version.
pub(crate) fn owner(directory: &dyn Folder) -> Result<Owner, ReadError> {
    let path = directory.path().join(FILE);
    let bytes = read(directory, FILE).map_err(StorageError::io("cannot read", &path))?;
    match decode(&bytes) {
        Some(Decoded::Owner(owner)) => Ok(owner),
        Some(Decoded::NewerVersion(version)) => Err(ReadError::Other(StorageError::Version {
            path,
            found: version,
            oldest: FORMAT_VERSION,
            supported: FORMAT_VERSION_REPLACEMENT,
        })),
        None => {
            let fault = "its content is invalid, so the owner of the log is unknown";
            Err(DamagedLog::lost(path, 0, fault).into())
        }
    }
}

/// Reads `IDENTITY` and fails unless the log belongs to `identity`. Returns the store ID, and
/// whether the store replaced a damaged store.
pub(crate) fn check(
    directory: &dyn Folder,
    identity: &Identity,
) -> Result<(StoreId, bool), ReadError> {
    let recorded = owner(directory)?;
    let compare = |field: &'static str, found: String, expected: String, remedy: &'static str| {
        if found == expected {
            return Ok(());
        }
        Err(StorageError::Foreign {
            path: directory.path().to_owned(),
            field,
            found,
            expected,
            remedy,
        })
    };
    compare(
        "cluster",
        recorded.cluster,
        identity.cluster.to_string(),
        "start with that cluster's name, or give this cluster its own directory",
    )?;
    compare(
        "node",
        NodeId(recorded.node).to_string(),
        identity.node.to_string(),
        "start as that node, or give this node its own directory",
    )?;
    compare(
        "engine",
        recorded.engine,
        identity.engine.to_string(),
        ENGINE_REMEDY.as_str(),
    )?;
    Ok((recorded.store, recorded.is_substitute))
}

static ENGINE_REMEDY: LazyLock<String> = LazyLock::new(|| {
    format!(
        "start with that engine, in a program that was built with it; to move the data to another engine, run `{} change-engine`",
        program_name()
    )
});

/// Returns the store ID without comparing the owner, or `None` if the file is missing or damaged.
pub(crate) fn store_of(directory: &dyn Folder) -> Result<Option<StoreId>, StorageError> {
    Ok(read_valid_owner(directory, FILE)?.map(|found| found.store))
}

/// Returns the name of the engine that wrote the log, or `None` if the file is missing or will be
/// rejected when the log is attached.
pub(crate) fn engine_of(directory: &dyn Folder) -> Result<Option<String>, StorageError> {
    if let Some(found) = read_valid_owner(directory, FILE)? {
        return Ok(Some(found.engine));
    }
    // The log that replaces a quarantined log must have the same engine.
    let names = directory
        .list()
        .map_err(StorageError::io("cannot list", directory.path()))?;
    for name in &names {
        if name.starts_with(FILE)
            && name.ends_with(ASIDE)
            && let Ok(Some(owner)) = read_valid_owner(directory, name)
        {
            return Ok(Some(owner.engine));
        }
    }
    Ok(None)
}

/// Returns the content of the identity file `name`, or `None` if the file is missing, damaged or of
/// a newer version.
fn read_valid_owner(directory: &dyn Folder, name: &str) -> Result<Option<Owner>, StorageError> {
    let bytes = match read(directory, name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(StorageError::io("cannot read", directory.path().join(name)))?,
    };
    match decode(&bytes) {
        Some(Decoded::Owner(owner)) => Ok(Some(owner)),
        Some(Decoded::NewerVersion(_)) | None => Ok(None),
    }
}

/// Decoded content of `IDENTITY`.
#[derive(Debug)]
pub(crate) struct Owner {
    pub(crate) store: StoreId,
    /// True if the log replaced a damaged log.
    is_substitute: bool,
    pub(crate) node: u64,
    pub(crate) cluster: String,
    pub(crate) engine: String,
}

/// An identity file whose checksum matches.
enum Decoded {
    Owner(Owner),
    /// The file has this format version, which is too new to be decoded.
    NewerVersion(u32),
}

/// Decodes an identity file. Returns `None` if the file is damaged.
fn decode(bytes: &[u8]) -> Option<Decoded> {
    let mut from = bytes.strip_prefix(&MAGIC)?;
    let version = from.try_get_u32_le().ok()?;
    let stated_checksum = from.try_get_u32_le().ok()?;
    if stated_checksum != checksum(bytes) {
        return None;
    }
    if version > FORMAT_VERSION_REPLACEMENT {
        return Some(Decoded::NewerVersion(version));
    }
    let store = StoreId(from.try_get_u128_le().ok()?);
    let node = from.try_get_u64_le().ok()?;
    let cluster = take_name(&mut from)?;
    let engine = take_name(&mut from)?;
    let is_substitute = version == FORMAT_VERSION_REPLACEMENT;
    if !from.is_empty() {
        return None;
    }
    Some(Decoded::Owner(Owner {
        store,
        is_substitute,
        node,
        cluster,
        engine,
    }))
}

/// Consumes a UTF-8 string with a `u16` length prefix.
fn take_name(from: &mut &[u8]) -> Option<String> {
    let len = usize::from(from.try_get_u16_le().ok()?);
    let (name, rest) = from.split_at_checked(len)?;
    *from = rest;
    String::from_utf8(name.to_vec()).ok()
}
