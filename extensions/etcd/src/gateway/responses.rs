//! Converts the response of a gRPC call to an HTTP response. The conversion advances only as fast
//! as the client reads.

use bytes::{Buf, Bytes, BytesMut};
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::{HeaderMap, Response, StatusCode};
use prost_reflect::{MessageDescriptor, MethodDescriptor};
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::gateway::to_json::{Field, ObjectWriter, malformed};
use crate::gateway::{errors, json_response};
use crate::grpc::framing::{CHUNK_BYTES, PREFIX_BYTES};

/// Size after which a message of a stream continues in another HTTP chunk. Some clients, such as
/// OpenStack's `etcd3gw`, parse each chunk as one message, so this size exceeds the largest event.
const STREAM_CHUNK_BYTES: usize = 8 << 20;

/// Awaits `future`, and fails at the `deadline`.
pub(super) async fn before<T>(
    deadline: Option<Instant>,
    future: impl Future<Output = T>,
) -> Result<T, Status> {
    let Some(deadline) = deadline else {
        return Ok(future.await);
    };
    timeout_at(deadline, future)
        .await
        .map_err(|_| Status::deadline_exceeded("context deadline exceeded"))
}

/// Returns the HTTP response for a call of `method`. Waits for the first message, because an
/// earlier error decides the HTTP status.
pub(super) async fn translate(
    response: Response<Body>,
    method: &MethodDescriptor,
    deadline: Option<Instant>,
) -> Result<Response<Body>, Status> {
    check_status(response.headers())?;
    let mut reader = JsonReader {
        body: response.into_body(),
        message: method.output(),
        is_stream: method.is_server_streaming(),
        deadline,
        buffer: BytesMut::new(),
        current: None,
    };
    let body = match reader.next_chunk().await? {
        None if reader.is_stream => Body::empty(),
        None => return Err(malformed()),
        Some(whole) if !reader.is_stream && reader.current.is_none() => {
            // The status of the call follows its message.
            reader.next_chunk().await?;
            Body::new(whole)
        }
        Some(first) => reader.into_body(first),
    };
    Ok(json_response(StatusCode::OK, body))
}

/// Fails if `headers` contain a gRPC error.
fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    match Status::from_header_map(headers) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => Ok(()),
    }
}

/// Reads the body of a gRPC response as JSON.
struct JsonReader {
    body: Body,
    message: MessageDescriptor,
    /// Whether the method streams its responses. Each message is then a line of the form
    /// `{"result":...}`.
    is_stream: bool,
    deadline: Option<Instant>,
    /// The bytes of `body` that are not converted yet.
    buffer: BytesMut,
    /// The writer of the message that is partly converted, and the number of bytes that the message
    /// still has.
    current: Option<(ObjectWriter, usize)>,
}

impl JsonReader {
    /// Returns an HTTP body with the chunk `first` and all further chunks.
    fn into_body(self, first: String) -> Body {
        let rest = stream::unfold(Some(self), |reader| async move {
            let mut reader = reader?;
            match reader.next_chunk().await {
                Ok(chunk) => Some((Ok(chunk?), Some(reader))),
                Err(status) if reader.is_stream && reader.current.is_none() => {
                    Some((Ok(errors::last_line(&status)), None))
                }
                // The client has received a part of a message. Aborting the response is the only
                // way to report the error.
                Err(status) => Some((Err(status), None)),
            }
        });
        let chunks = stream::iter([Ok(first)]).chain(rest);
        Body::new(StreamBody::new(
            chunks.map(|chunk| chunk.map(|text| Frame::data(Bytes::from(text)))),
        ))
    }

    /// Returns the next message, or the next part of a large message. Returns `None` at the end of
    /// a successful call.
    async fn next_chunk(&mut self) -> Result<Option<String>, Status> {
        let mut chunk = String::new();
        while !self.convert(&mut chunk)? {
            match before(self.deadline, self.body.frame())
                .await?
                .transpose()?
                .map(Frame::into_data)
            {
                Some(Ok(data)) => self.buffer.extend_from_slice(&data),
                end => {
                    // The body has ended, or the frame has the trailers with the call's status.
                    if let Some(Err(frame)) = end
                        && let Some(trailers) = frame.trailers_ref()
                    {
                        check_status(trailers)?;
                    }
                    return if self.current.is_none() && self.buffer.is_empty() {
                        Ok(None)
                    } else {
                        Err(malformed())
                    };
                }
            }
        }
        if self.buffer.is_empty() {
            // An idle stream must not keep the memory of a large message.
            self.buffer = BytesMut::new();
        }
        Ok(Some(chunk))
    }

    /// Appends the complete fields in `buffer` to `chunk`. Returns true if the message has ended,
    /// or if the chunk is full.
    fn convert(&mut self, chunk: &mut String) -> Result<bool, Status> {
        if self.current.is_none() && self.buffer.len() >= PREFIX_BYTES {
            self.buffer.advance(1); // the compression flag
            chunk.push_str(if self.is_stream { "{\"result\":" } else { "" });
            self.current = Some((
                ObjectWriter::begin(self.message.clone(), chunk),
                self.buffer.get_u32() as usize,
            ));
        }
        let Some((object, remaining)) = &mut self.current else {
            return Ok(false);
        };
        let chunk_bytes = if self.is_stream {
            STREAM_CHUNK_BYTES
        } else {
            CHUNK_BYTES
        };
        let available = self.buffer.len().min(*remaining);
        let mut fields = &self.buffer[..available];
        while chunk.len() < chunk_bytes
            && let Some(field) = Field::take(&mut fields)
        {
            object.write(&field, chunk)?;
        }
        let converted = available - fields.len();
        self.buffer.advance(converted);
        *remaining -= converted;
        if *remaining > 0 {
            return Ok(chunk.len() >= chunk_bytes);
        }
        object.end(chunk);
        chunk.push_str(if self.is_stream { "}\n" } else { "" });
        self.current = None;
        Ok(true)
    }
}
