//! The file `IDENTITY`: the owner of the log, and whether the log replaced a damaged log. Written
//! once, when the log is created.

use std::io;

use bytes::{Buf, BufMut};
use consensus_api::{Identity, NodeId, StorageError, StoreId};

use crate::disk::Folder;
use crate::error::{DamagedLog, ReadError};
use crate::format::segment::{self, ASIDE, checksum};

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
    bytes.put_u32_le(0);
    bytes.put_u128_le(store.0);
    bytes.put_u64_le(identity.node.0);
    for name in [identity.cluster.as_str(), identity.engine.0] {
        bytes.put_u16_le(name.len() as u16);
        bytes.put_slice(name.as_bytes());
    }
    let checksum = checksum(&bytes);
    bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
    segment::write_atomically(directory, FILE, &bytes).map_err(StorageError::io(
        "cannot write",
        directory.path().join(FILE),
    ))
}

fn read(directory: &dyn Folder, name: &str) -> io::Result<Vec<u8>> {
    let file = directory.open(name)?;
    let mut bytes = vec![0; file.size()?.min(FILE_BYTES_MAX) as usize];
    file.read_at(&mut bytes, 0).map(|()| bytes)
}

/// Reads `IDENTITY` without comparing the owner. Fails if the file is damaged or has a newer
/// version.
pub(crate) fn owner(directory: &dyn Folder) -> Result<Owner, ReadError> {
    let path = directory.path().join(FILE);
    let bytes = read(directory, FILE).map_err(StorageError::io("cannot read", &path))?;
    let Some((version, found)) = decode(&bytes) else {
        let fault = "its content is invalid, so the owner of the log is unknown";
        return Err(DamagedLog::lost(path, 0, fault).into());
    };
    let oldest = FORMAT_VERSION;
    let supported = FORMAT_VERSION_REPLACEMENT;
    Ok(found.ok_or(StorageError::Version {
        path,
        found: version,
        oldest,
        supported,
    })?)
}

/// Reads `IDENTITY` and fails unless the log belongs to `identity`. Returns the store ID, and
/// whether the store replaced a damaged store.
pub(crate) fn check(
    directory: &dyn Folder,
    identity: &Identity,
) -> Result<(StoreId, bool), ReadError> {
    let found = owner(directory)?;
    let store = (found.store, found.is_substitute);
    let fields = [
        (
            "cluster",
            found.cluster,
            identity.cluster.to_string(),
            "start with that cluster's name, or give this cluster its own directory",
        ),
        (
            "node",
            NodeId(found.node).to_string(),
            identity.node.to_string(),
            "start as that node, or give this node its own directory",
        ),
        (
            "engine",
            found.engine,
            identity.engine.to_string(),
            "start with that engine, in a program that was built with it; to move the data to another engine, restore a backup with `quorate restore --engine`",
        ),
    ];
    for (field, found, expected, remedy) in fields {
        if found != expected {
            let path = directory.path().to_owned();
            return Err(StorageError::Foreign {
                path,
                field,
                found,
                expected,
                remedy,
            }
            .into());
        }
    }
    Ok(store)
}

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
    let aside = names
        .iter()
        .filter(|name| name.starts_with(FILE) && name.ends_with(ASIDE));
    Ok(aside
        .filter_map(|name| read_valid_owner(directory, name).ok()?)
        .map(|found| found.engine)
        .next())
}

/// Returns the content of the identity file `name`, or `None` if the file is missing, damaged or of
/// a newer version.
fn read_valid_owner(directory: &dyn Folder, name: &str) -> Result<Option<Owner>, StorageError> {
    match read(directory, name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => {
            let bytes =
                read.map_err(StorageError::io("cannot read", directory.path().join(name)))?;
            Ok(decode(&bytes).and_then(|(_, found)| found))
        }
    }
}

/// Decoded content of `IDENTITY`.
#[derive(Debug)]
pub(crate) struct Owner {
    pub(crate) store: StoreId,
    is_substitute: bool,
    pub(crate) node: u64,
    pub(crate) cluster: String,
    pub(crate) engine: String,
}

/// Returns the format version and the content. The content is `None` for a newer version. Returns
/// `None` if the file is damaged.
fn decode(bytes: &[u8]) -> Option<(u32, Option<Owner>)> {
    let mut from = bytes.strip_prefix(&MAGIC)?;
    let version = from.try_get_u32_le().ok()?;
    let stated_checksum = from.try_get_u32_le().ok()?;
    if stated_checksum != checksum(bytes) {
        return None;
    }
    if version > FORMAT_VERSION_REPLACEMENT {
        return Some((version, None));
    }
    let store = StoreId(from.try_get_u128_le().ok()?);
    let node = from.try_get_u64_le().ok()?;
    let cluster = take_name(&mut from)?;
    let engine = take_name(&mut from)?;
    let is_substitute = version == FORMAT_VERSION_REPLACEMENT;
    from.is_empty().then_some((
        version,
        Some(Owner {
            store,
            is_substitute,
            node,
            cluster,
            engine,
        }),
    ))
}

fn take_name(from: &mut &[u8]) -> Option<String> {
    let len = usize::from(from.try_get_u16_le().ok()?);
    let (name, rest) = from.split_at_checked(len)?;
    *from = rest;
    String::from_utf8(name.to_vec()).ok()
}
