//! Decompresses requests before the services get them, so that limits and budgets apply to the
//! decompressed size. Responses are never compressed, which gRPC permits.

use std::io::Read;

use bytes::{BufMut, Bytes};
use flate2::bufread::GzDecoder;
use hyper::HeaderMap;
use tonic::Status;
use tonic::metadata::MetadataValue;

use crate::grpc::framing::{PREFIX_BYTES, check_size, message_bytes};

/// The header that names the compression of a call's requests.
const ENCODING: &str = "grpc-encoding";
/// The first byte of a compressed message.
const COMPRESSED: u8 = 1;

/// The compression that the requests of a call may have. Each message says whether it is
/// compressed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Identity,
    Gzip,
}

impl Encoding {
    /// Returns the encoding that `headers` name, and removes that header.
    pub(super) fn take(headers: &mut HeaderMap) -> Result<Self, Status> {
        match headers.remove(ENCODING) {
            None => Ok(Self::Identity),
            Some(name) if name == "identity" => Ok(Self::Identity),
            Some(name) if name == "gzip" => Ok(Self::Gzip),
            Some(name) => {
                let mut status = Status::unimplemented(format!(
                    "grpc-encoding {name:?} is not supported; use gzip, or no compression"
                ));
                let accepted = MetadataValue::from_static("identity,gzip");
                status
                    .metadata_mut()
                    .insert("grpc-accept-encoding", accepted);
                Err(status)
            }
        }
    }

    /// Inspects a message with its prefix. Returns `None` if the message is not compressed.
    ///
    /// # Errors
    /// If a compressed message is incomplete, or declares more than `bytes_max` of content.
    pub(super) fn compressed(
        self,
        message: &[u8],
        bytes_max: usize,
    ) -> Result<Option<Compressed<'_>>, Status> {
        let (Self::Gzip, Some(([COMPRESSED, ..], gzip))) =
            (self, message.split_first_chunk::<PREFIX_BYTES>())
        else {
            return Ok(None);
        };
        let is_complete = message_bytes(message, bytes_max)? == Some(message.len());
        // A gzip stream ends with the size of its content.
        let size = gzip.last_chunk::<4>().filter(|_| is_complete);
        let content_bytes = u32::from_le_bytes(*size.ok_or_else(invalid)?);
        check_size(content_bytes as usize, bytes_max)?;
        Ok(Some(Compressed {
            gzip,
            content_bytes,
        }))
    }
}

/// A compressed message whose declared size is within the limit.
pub(super) struct Compressed<'a> {
    gzip: &'a [u8],
    content_bytes: u32,
}

impl Compressed<'_> {
    /// Returns the size of the buffer that [`decompress`](Self::decompress) allocates.
    pub(super) const fn decompressed_bytes(&self) -> usize {
        PREFIX_BYTES + self.content_bytes as usize
    }

    /// Returns the uncompressed message with its prefix. Fails if the declared size is wrong.
    pub(super) fn decompress(&self) -> Result<Bytes, Status> {
        let mut message = vec![0; self.decompressed_bytes()];
        let (prefix, content) = message.split_at_mut(PREFIX_BYTES);
        let mut length = &mut prefix[1..];
        length.put_u32(self.content_bytes);
        let mut decoder = GzDecoder::new(self.gzip);
        decoder.read_exact(content).map_err(|_| invalid())?;
        // The read at the end verifies the checksum.
        match decoder.read(&mut [0]) {
            Ok(0) if decoder.get_ref().is_empty() => Ok(message.into()),
            _ => Err(invalid()),
        }
    }
}

fn invalid() -> Status {
    Status::internal(
        "the request cannot be decompressed; send each message as one complete gzip stream",
    )
}
