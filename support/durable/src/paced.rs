//! Writes a large file with periodic syncs, so that it does not stall a log on the same disk.

use tokio::fs::File;
use tokio::io::{self, AsyncRead, AsyncReadExt, BufReader, copy_buf};

use crate::sync::SYNC_BYTES;

/// Size of each write.
pub const PIECE_BYTES: usize = 256 << 10;

/// Copies all of `from` into the file, and syncs it if it is a regular file.
pub async fn store_paced(from: impl AsyncRead + Unpin, mut to: File) -> io::Result<()> {
    let mut from = BufReader::with_capacity(PIECE_BYTES, from);
    if !to.metadata().await?.is_file() {
        return copy_buf(&mut from, &mut to).await.map(drop);
    }
    while copy_buf(&mut (&mut from).take(SYNC_BYTES), &mut to).await? > 0 {
        to.sync_data().await?;
    }
    to.sync_all().await
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn store_across_several_syncs_writes_all_bytes() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let bytes = b"no power of two".repeat(super::SYNC_BYTES as usize / 7);
        super::store_paced(&bytes[..], file.reopen().unwrap().into())
            .await
            .unwrap();
        assert!(std::fs::read(file).unwrap() == bytes);
    }
}
