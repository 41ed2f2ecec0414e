//! [`snapshot_to_backup`]: detects the format of a snapshot file, verifies its hash and converts
//! it.
//!
//! ```text
//! saved:    a database   SHA-256 of the preceding
//! copied:   a database
//! ```
//! The content before a hash is a multiple of 512 bytes long, so the file's length shows whether it
//! has a hash.

use std::io::{self, Read, Seek, SeekFrom, Write};

use quorate::backup::write_backup;
use quorate_consensus_api::ClusterName;
use sha2::{Digest, Sha256};

use super::bolt::Reader;
use super::import::Imported;
use super::{damaged, schema, truncated};

/// The cluster name for a file that records none.
const UNNAMED: &str = "(etcd)";
const WRONG_HASH: &str = "the SHA-256 at its end does not match";
const BLOCK_BYTES: u64 = 512;
const HASH_BYTES: u64 = 32;
/// Buffer size for hashing the file.
const READ_BYTES: u64 = 256 << 10;

/// Converts a snapshot file into a backup from which
/// [`restore_backup`](quorate::backup::restore_backup) can start a cluster. The same file always
/// gives the same backup. Returns warnings for the operator. The function blocks, and holds the
/// state in memory.
///
/// The file is the output of `etcdctl snapshot save`, from etcd or any version of this server, or
/// etcd's `member/snap/db`.
///
/// # Errors
/// I/O errors of `file` and `out`, or [`InvalidData`](io::ErrorKind::InvalidData) with cause and
/// remedy if the file is damaged or no snapshot.
pub fn snapshot_to_backup(file: impl Read + Seek, out: &mut dyn Write) -> io::Result<Vec<String>> {
    convert(file, out, true)
}

/// Converts a snapshot file like [`snapshot_to_backup`], but only warns if the hash at its end does
/// not match.
///
/// # Errors
/// As for [`snapshot_to_backup`].
pub fn snapshot_to_backup_unverified(
    file: impl Read + Seek,
    out: &mut dyn Write,
) -> io::Result<Vec<String>> {
    convert(file, out, false)
}

/// Returns whether a member of this server saved the snapshot `file` while no majority responded.
/// Such a snapshot may lack acknowledged writes. The function blocks.
///
/// # Errors
/// As for [`snapshot_to_backup`]. The hash is not verified.
pub fn snapshot_lacks_majority(mut file: impl Read + Seek) -> io::Result<bool> {
    let (content_bytes, _) = measure(&mut file)?;
    let mut lacks_majority = false;
    Reader::open(file, content_bytes)?.read(schema::CLUSTER, |key, _| {
        lacks_majority |= key == schema::WITHOUT_MAJORITY;
        Ok(())
    })?;
    Ok(lacks_majority)
}

/// Returns the length of the database in `file`, and whether a hash follows it.
fn measure(file: &mut impl Seek) -> io::Result<(u64, bool)> {
    let file_bytes = file.seek(SeekFrom::End(0))?;
    if file_bytes % BLOCK_BYTES == HASH_BYTES {
        Ok((file_bytes - HASH_BYTES, true))
    } else {
        Ok((file_bytes, false))
    }
}

fn convert(
    mut file: impl Read + Seek,
    out: &mut dyn Write,
    verifies: bool,
) -> io::Result<Vec<String>> {
    let (content_bytes, has_hash) = measure(&mut file)?;
    // Check the format first, so that an unrelated file is not reported as damaged just because its
    // length suggests a hash.
    Reader::open(&mut file, content_bytes)?;
    if content_bytes % BLOCK_BYTES != 0 {
        return Err(truncated());
    }
    let (hash, matches) = hash(&mut file, content_bytes, has_hash)?;
    if verifies && !matches {
        return Err(damaged(WRONG_HASH));
    }
    let Imported {
        state,
        cluster,
        mut warnings,
    } = Imported::read(Reader::open(file, content_bytes)?, &hash)?;
    if !matches {
        warnings.push(format!("{WRONG_HASH}, so keys and values may be damaged"));
    }
    if !has_hash {
        let warning = "it has no hash, so damage to keys and values goes unnoticed; a copy from a data directory lacks what \
                    etcd had only in its log";
        warnings.push(warning.to_owned());
    }
    let cluster = cluster
        .as_deref()
        .and_then(ClusterName::new)
        .or_else(|| ClusterName::new(UNNAMED));
    write_backup(cluster.ok_or(io::ErrorKind::InvalidInput)?, &state, out)?;
    Ok(warnings)
}

/// Returns the SHA-256 of the first `bytes` of the file, and whether it equals the hash that
/// follows, if there is a hash.
fn hash(file: &mut (impl Read + Seek), bytes: u64, has_hash: bool) -> io::Result<([u8; 32], bool)> {
    let mut hash = Sha256::new();
    let mut buffer = vec![0; bytes.min(READ_BYTES) as usize];
    let mut left = bytes;
    file.rewind()?;
    while left > 0 {
        let chunk = &mut buffer[..left.min(READ_BYTES) as usize];
        file.read_exact(chunk)?;
        hash.update(&*chunk);
        left -= chunk.len() as u64;
    }
    let hash: [u8; 32] = hash.finalize().into();
    let mut expected = hash;
    if has_hash {
        file.read_exact(&mut expected)?;
    }
    Ok((hash, expected == hash))
}
