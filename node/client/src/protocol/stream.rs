//! Reading and writing of frames on a connection.

use std::io;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::protocol::wire::{self, HEADER_BYTES};

/// Size in bytes of a connection's read buffer, and maximum size of a write of joined frames. It is
/// the size of a record of TLS and of Noise.
pub(crate) const BUFFER_BYTES: usize = 16 << 10;

/// Reads a frame of at most `bytes_max` bytes and verifies its checksum. Returns the contents.
pub(crate) async fn read_frame(
    reader: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> Result<Bytes, ()> {
    let mut header = [0; HEADER_BYTES];
    reader.read_exact(&mut header).await.map_err(drop)?;
    let (len, checksum) = wire::header(&header).map_err(drop)?;
    if len > bytes_max {
        return Err(());
    }
    let mut contents = vec![0; len];
    reader.read_exact(&mut contents).await.map_err(drop)?;
    wire::check(&contents, checksum).map_err(drop)?;
    Ok(contents.into())
}

/// Writes all of `bytes` and flushes, because TLS would buffer them.
pub(crate) async fn write_flushed(
    writer: &mut (impl AsyncWrite + Unpin),
    bytes: &[u8],
) -> io::Result<()> {
    writer.write_all(bytes).await?;
    writer.flush().await
}
