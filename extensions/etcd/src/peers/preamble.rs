//! The preamble of a roster query, in which two members agree whether a TLS handshake follows.

use std::io;

use quorate_net::ByteStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The first bytes of a query. Neither a frame of the transport nor a TLS record begins with its
/// first byte.
pub const PREAMBLE: &[u8; 8] = b"ROSTER01";

/// Returns whether the member at the other end of `stream` accepts only TLS. Such a member
/// announces a TLS handshake even to a caller that asks for none.
pub(super) async fn requires_tls(mut stream: ByteStream) -> bool {
    stream.write_all(&preamble(false)).await.is_ok()
        && read_preamble(&mut stream).await.unwrap_or(false)
}

/// Returns a preamble with its flag for TLS.
pub fn preamble(tls: bool) -> Vec<u8> {
    [&PREAMBLE[..], &[tls.into()]].concat()
}

/// Reads a preamble, and returns its flag for TLS.
pub async fn read_preamble(stream: &mut ByteStream) -> io::Result<bool> {
    let mut bytes = [0; PREAMBLE.len() + 1];
    stream.read_exact(&mut bytes).await?;
    if !bytes.starts_with(PREAMBLE) {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(bytes.ends_with(&[1]))
}
