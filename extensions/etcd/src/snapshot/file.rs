//! [`snapshot_to_backup`]: tells the kinds of snapshot files apart, and checks their hashes.
//!
//! ```text
//! saved:    a database                                                                    SHA-256 of all before
//! copied:   a database
//! earlier:  a backup of quorate   zeros   the bytes of the zeros and this: u16, little-endian   SHA-256 of all before
//! ```
//! What comes before a hash is a multiple of 512 bytes long, so the length of a file tells whether it has one.

use std::io::{self, Read, Seek, SeekFrom, Write};

use consensus_api::ClusterName;
use quorate::write_backup;
use sha2::{Digest, Sha256};

use super::bolt::Reader;
use super::import::Imported;
use super::{cut_off, damaged};

/// How a backup of quorate begins.
pub(super) const BACKUP_MAGIC: &[u8; 8] = b"QRMBACK\n";
/// In place of the name of a cluster that the file does not have.
const UNNAMED: &str = "(etcd)";
const BLOCK_BYTES: u64 = 512;
const HASH_BYTES: u64 = 32;
/// How much is read at a time for the hash.
const READ_BYTES: u64 = 256 << 10;

/// Writes the state in a snapshot as a backup that [`restore_backup`](quorate::restore_backup) begins a cluster with. The same file always
/// gives the same backup. Returns sentences that the operator should read. It blocks, and holds the state in memory.
///
/// The file is one that `etcdctl snapshot save` has written, of etcd or of any version of this server, or etcd's `member/snap/db`.
///
/// # Errors
/// Those of the file and of `out`; and [`InvalidData`](io::ErrorKind::InvalidData) with cause and remedy if the file is damaged or foreign.
pub fn snapshot_to_backup(mut file: impl Read + Seek, out: &mut dyn Write) -> io::Result<Vec<String>> {
    let file_bytes = file.seek(SeekFrom::End(0))?;
    let has_hash = file_bytes % BLOCK_BYTES == HASH_BYTES;
    let content_bytes = if has_hash { file_bytes - HASH_BYTES } else { file_bytes };
    let mut magic = Vec::new();
    file.rewind()?;
    file.by_ref().take(BACKUP_MAGIC.len() as u64).read_to_end(&mut magic)?;
    if magic == BACKUP_MAGIC {
        if !has_hash || content_bytes == 0 {
            return Err(cut_off());
        }
        return copy_earlier(&mut file, content_bytes, out).map(|()| Vec::new());
    }
    // A foreign file is called so, and not damaged, even if its length suggests a hash.
    Reader::open(&mut file, content_bytes)?;
    if content_bytes % BLOCK_BYTES != 0 {
        return Err(cut_off());
    }
    let hash = hash(&mut file, content_bytes, has_hash)?;
    let Imported { state, cluster, mut notes } = Imported::read(Reader::open(file, content_bytes)?, &hash)?;
    if !has_hash {
        let note = "it has no hash, so damage to keys and values goes unnoticed; a copy from a data folder lacks what \
                    etcd had only in its log";
        notes.push(note.to_owned());
    }
    let cluster = cluster.as_deref().and_then(ClusterName::new).or_else(|| ClusterName::new(UNNAMED));
    write_backup(cluster.ok_or(io::ErrorKind::InvalidInput)?, &state, out)?;
    Ok(notes)
}

/// The hash of the first so many bytes. If one follows them, it must be the same.
fn hash(file: &mut (impl Read + Seek), bytes: u64, is_stated: bool) -> io::Result<[u8; 32]> {
    let (mut hash, mut buffer, mut left) = (Sha256::new(), vec![0; bytes.min(READ_BYTES) as usize], bytes);
    file.rewind()?;
    while left > 0 {
        let piece = &mut buffer[..left.min(READ_BYTES) as usize];
        file.read_exact(piece)?;
        hash.update(&*piece);
        left -= piece.len() as u64;
    }
    let hash: [u8; 32] = hash.finalize().into();
    let mut stated = hash;
    if is_stated {
        file.read_exact(&mut stated)?;
    }
    if stated == hash { Ok(hash) } else { Err(damaged("the SHA-256 at its end does not match")) }
}

/// Copies the backup out of a file of the earlier format. It has checksums of its own.
fn copy_earlier(file: &mut (impl Read + Seek), content_bytes: u64, out: &mut dyn Write) -> io::Result<()> {
    let mut padding = [0; 2];
    file.seek(SeekFrom::Start(content_bytes - padding.len() as u64))?;
    file.read_exact(&mut padding)?;
    let backup_bytes = content_bytes.checked_sub(u16::from_le_bytes(padding).into()).ok_or_else(cut_off)?;
    file.rewind()?;
    io::copy(&mut file.by_ref().take(backup_bytes), out)?;
    out.flush()
}
