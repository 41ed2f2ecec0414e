//! The file that `etcdctl snapshot save` got from builds before 0.1.1: a backup of quorate, padded
//! to a multiple of 512 bytes.
//!
//! ```text
//! a backup   zeros   length of the zeros and this field: u16, little-endian   SHA-256 of the preceding
//! ```

use std::io::{self, Read, Seek, SeekFrom};

/// The first bytes of a backup in quorate's format.
pub(crate) const MAGIC: &[u8; 8] = b"QRMBACK\n";

/// Returns whether `file` begins with a backup.
pub(crate) fn is_padded_backup(file: &mut (impl Read + Seek)) -> io::Result<bool> {
    let mut magic = Vec::new();
    file.rewind()?;
    file.take(MAGIC.len() as u64).read_to_end(&mut magic)?;
    Ok(magic == MAGIC)
}

/// Returns the backup in `file`, whose hash begins at `content_bytes`, or `None` if the file is
/// shorter than its padding. The hash is not verified, because the backup has its own checksums.
pub(crate) fn backup(
    mut file: impl Read + Seek,
    content_bytes: u64,
) -> io::Result<Option<impl Read>> {
    let mut padding = [0; 2];
    let Some(padding_at) = content_bytes.checked_sub(padding.len() as u64) else {
        return Ok(None);
    };
    file.seek(SeekFrom::Start(padding_at))?;
    file.read_exact(&mut padding)?;
    file.rewind()?;
    let backup_bytes = content_bytes.checked_sub(u16::from_le_bytes(padding).into());
    Ok(backup_bytes.map(|bytes| file.take(bytes)))
}
