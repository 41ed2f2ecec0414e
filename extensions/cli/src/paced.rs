//! Writes a large file without holding up a log on the same disk.

use tokio::fs::File;
use tokio::io::{self, AsyncRead, AsyncReadExt, BufReader, copy_buf};

/// So much is written at once.
pub(crate) const PIECE_BYTES: usize = 256 << 10;
/// Synced at this interval, like a snapshot: the syncs of a node's log wait behind all that this file has left unsynced.
const SYNC_BYTES: u64 = 8 << 20;

/// Writes all of `from` into the file. It is on disk once this returns.
pub(crate) async fn store(from: impl AsyncRead + Unpin, mut to: File) -> io::Result<()> {
    let mut from = BufReader::with_capacity(PIECE_BYTES, from);
    while copy_buf(&mut (&mut from).take(SYNC_BYTES), &mut to).await? > 0 {
        to.sync_data().await?;
    }
    to.sync_all().await
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn a_file_of_several_syncs_is_whole() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let bytes = b"no power of two".repeat(super::SYNC_BYTES as usize / 7);
        super::store(&bytes[..], file.reopen().unwrap().into()).await.unwrap();
        assert!(std::fs::read(file).unwrap() == bytes);
    }
}
