//! [`StreamingCall`]: an admin call that may take long, such as a backup.

use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use quorate_consensus_api::Error;
use quorate_net::{Reader, Writer};
use tokio::time::timeout;

use crate::client::connection::split;
use crate::client::remote::Remote;
use crate::protocol::admin_call::AdminCall;
use crate::protocol::message::Reply;
use crate::protocol::stream::{read_frame, write_flushed};
use crate::protocol::wire::{self, CHUNK_BYTES_MAX, Call, OVERHEAD_BYTES};

/// Request number on a dedicated connection, which carries only a single request.
pub(super) const NUMBER: u64 = 1;
/// Maximum size in bytes of a member's reply, which holds at most an error message.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Time without any frame after which a member counts as hung.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The reason why a member's next frame has not arrived. Its text continues a sentence whose subject
/// is the member.
#[derive(Clone, Copy, Debug)]
pub(super) enum Interruption {
    TimedOut,
    Closed,
}

impl fmt::Display for Interruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TimedOut => write!(f, "has sent nothing for {} s", IDLE_TIMEOUT.as_secs()),
            Self::Closed => f.write_str("closed the connection"),
        }
    }
}

impl Interruption {
    /// Returns the error of a call to `address` that has had no effect.
    pub(super) fn into_error(self, address: &str) -> Error {
        Error::unreachable(address, &format!("it {self}"))
    }
}

/// A call with its own connection, on which the member sends chunks and heartbeats before its
/// reply.
pub(super) struct StreamingCall<'a> {
    pub(super) address: &'a str,
    pub(super) reader: Reader,
    pub(super) writer: Writer,
}

/// A frame that a member sends during a [`StreamingCall`].
pub(super) enum Frame {
    Chunk(Bytes),
    Reply(Result<Reply, Error>),
}

impl<'a> StreamingCall<'a> {
    /// Connects and sends `call`.
    pub(super) async fn begin(
        address: &'a str,
        remote: &Remote,
        call: AdminCall,
    ) -> Result<Self, Error> {
        let (reader, writer) = split(remote.dial().await?);
        let mut connection = Self {
            address,
            reader,
            writer,
        };
        let sent = connection
            .send(&wire::encode_call(NUMBER, &Call::Admin(call)))
            .await;
        sent.map_err(|error| Error::unreachable(address, &error.to_string()))?;
        Ok(connection)
    }

    pub(super) async fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        write_flushed(&mut self.writer, frame).await
    }

    pub(super) async fn next(&mut self) -> Result<Frame, Interruption> {
        next(&mut self.reader).await
    }
}

/// Returns the next non-empty chunk or the reply.
pub(super) async fn next(reader: &mut Reader) -> Result<Frame, Interruption> {
    loop {
        match timeout(IDLE_TIMEOUT, read(reader)).await {
            Ok(Some(Frame::Chunk(chunk))) if chunk.is_empty() => {}
            Ok(sent) => return sent.ok_or(Interruption::Closed),
            Err(_) => return Err(Interruption::TimedOut),
        }
    }
}

/// Reads and decodes a frame. Returns `None` if the connection broke or the frame is invalid.
async fn read(reader: &mut Reader) -> Option<Frame> {
    let contents = read_frame(
        reader,
        RESPONSE_BYTES_MAX.max(CHUNK_BYTES_MAX) + OVERHEAD_BYTES,
    )
    .await
    .ok()?;
    if let Some(chunk) = wire::decode_chunk(&contents) {
        return Some(Frame::Chunk(chunk));
    }
    let (_leader, reply) = wire::decode_reply(contents).ok()?.result;
    Some(Frame::Reply(reply))
}
