//! Converts the body of an HTTP request to the body of a gRPC call.

use bytes::{Buf, Bytes, BytesMut};
use futures::stream;
use http_body_util::{Full, StreamBody};
use hyper::body::Frame;
use prost_reflect::MessageDescriptor;
use tonic::Status;
use tonic::body::Body;

use crate::gateway::from_json;
use crate::grpc::framing;
use crate::intake::{CALL_BYTES, ChargedBody};

/// Reads a body with a single JSON object of at most `bytes_max`. An empty body stands for an empty
/// object.
pub(super) async fn unary(
    body: &mut ChargedBody,
    message: MessageDescriptor,
    bytes_max: usize,
) -> Result<Body, Status> {
    let announced_bytes = body.announced_bytes();
    if announced_bytes > bytes_max {
        return Err(too_large(bytes_max));
    }
    body.charge_more(CALL_BYTES)?;
    let mut json = BytesMut::new();
    body.reserve(&mut json, announced_bytes)?;
    while let Some(chunk) = body.next_chunk().await? {
        if json.len() + chunk.len() > bytes_max {
            return Err(too_large(bytes_max));
        }
        body.append(&mut json, &chunk)?;
    }
    let json: &[u8] = if json.trim_ascii().is_empty() {
        b"{}"
    } else {
        &json
    };
    Ok(Body::new(Full::new(framed(&message, json)?)))
}

/// Converts a body with a sequence of JSON objects, each of at most `bytes_max`. The body is read
/// as the service asks for messages.
pub(super) fn stream(body: ChargedBody, message: MessageDescriptor, bytes_max: usize) -> Body {
    let state = (body.for_stream(), ObjectSplitter::new(bytes_max), message);
    let frames = stream::try_unfold(state, |(mut chunks, mut objects, message)| async move {
        loop {
            if let Some(json) = objects.next_object()? {
                return Ok(Some((
                    Frame::data(framed(&message, &json)?),
                    (chunks, objects, message),
                )));
            }
            if objects.is_empty() {
                chunks.release();
            }
            match chunks.next_chunk().await? {
                Some(chunk) => {
                    // The buffer doubles when it is full.
                    chunks.charge_buffer(2 * (objects.buffer.len() + chunk.len()))?;
                    objects.push(&chunk);
                }
                None if objects.is_empty() => return Ok(None),
                None => {
                    return Err(Status::invalid_argument(
                        "invalid JSON request: the last object is incomplete",
                    ));
                }
            }
        }
    });
    Body::new(StreamBody::new(frames))
}

/// Converts a JSON object to a message with gRPC's prefix.
fn framed(message: &MessageDescriptor, json: &[u8]) -> Result<Bytes, Status> {
    let encoded = from_json::encode(message, json)?;
    let mut frame = Vec::new();
    framing::begin_message(&(), encoded.len() as u64, &mut frame)?;
    frame.extend_from_slice(&encoded);
    Ok(frame.into())
}

fn too_large(bytes_max: usize) -> Status {
    Status::resource_exhausted(format!(
        "the JSON request is larger than {bytes_max} bytes; send less in a request"
    ))
}

/// Finds the ends of consecutive JSON objects in a byte stream. It scans each byte once, whatever
/// the sizes of the chunks.
#[derive(Default)]
pub(super) struct ObjectSplitter {
    bytes_max: usize,
    buffer: BytesMut,
    /// Number of bytes in `buffer` that are known to belong to the current object.
    scanned: usize,
    /// Number of open braces.
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl ObjectSplitter {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            ..Self::default()
        }
    }

    pub(super) fn push(&mut self, chunk: &[u8]) {
        self.buffer.extend_from_slice(chunk);
    }

    fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Removes and returns the next object. Returns `None` if it is incomplete.
    pub(super) fn next_object(&mut self) -> Result<Option<BytesMut>, Status> {
        if self.scanned == 0 {
            self.buffer
                .advance(self.buffer.len() - self.buffer.trim_ascii_start().len());
            match self.buffer.first() {
                // An idle stream must not keep the memory of a large request.
                None => self.buffer = BytesMut::new(),
                Some(b'{') => {}
                Some(_) => {
                    return Err(Status::invalid_argument(
                        "invalid JSON request: expected an object",
                    ));
                }
            }
        }
        while let Some(&byte) = self.buffer.get(self.scanned) {
            if self.scanned == self.bytes_max {
                return Err(too_large(self.bytes_max));
            }
            self.scanned += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => self.is_escaped = byte == b'\\',
                b'{' => self.depth += 1,
                b'}' => self.depth -= 1,
                _ => {}
            }
            if self.depth == 0 {
                return Ok(Some(
                    self.buffer.split_to(std::mem::take(&mut self.scanned)),
                ));
            }
        }
        Ok(None)
    }
}
