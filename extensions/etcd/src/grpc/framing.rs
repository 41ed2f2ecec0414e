//! gRPC message framing, for the methods that encode their responses in chunks. Generated methods
//! encode each response as a whole.

use bytes::{Buf, BufMut, Bytes};
use http_body_util::{BodyExt, Full};
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Request, Response};
use prost::Message;
use tonic::body::Body;
use tonic::codec::BufferSettings;
use tonic::{Status, Streaming};
use tonic_prost::ProstDecoder;

/// Size after which a chunk of a response body ends.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;
/// Size of gRPC's message prefix: the compression flag and the length.
pub(crate) const PREFIX_BYTES: usize = 5;
/// Initial size of the decode buffer. It fits most requests and grows for larger ones.
const REQUEST_BYTES: usize = 256;

/// Returns the stream of request messages of a call. Each message may have `bytes_max` bytes.
pub(crate) fn requests<Q: Message + Default + 'static>(
    call: Request<Body>,
    bytes_max: usize,
) -> Streaming<Q> {
    let decoder = ProstDecoder::new(BufferSettings::new(REQUEST_BYTES, CHUNK_BYTES));
    Streaming::new_request(decoder, call.into_body(), None, Some(bytes_max))
}

/// Returns the request message of a unary call, whose body has that message in one chunk. The byte
/// fields of the result share the chunk.
pub(crate) async fn request<Q: Message + Default + 'static>(
    call: Request<Body>,
    bytes_max: usize,
) -> Result<Q, Status> {
    let frame = call.into_body().frame().await.transpose()?;
    let chunk = frame.and_then(|frame| frame.into_data().ok());
    let mut chunk = chunk.unwrap_or_default();
    if chunk.first() == Some(&0) && message_bytes(&chunk[..], bytes_max)? == Some(chunk.len()) {
        chunk.advance(PREFIX_BYTES);
        return Q::decode(chunk).map_err(|error| Status::internal(error.to_string()));
    }
    // The decoder of the generated methods names the fault of the prefix.
    let call = Request::new(Body::new(Full::new(chunk)));
    let mut messages = Box::new(requests(call, bytes_max));
    let message = messages.message().await?;
    message.ok_or_else(|| Status::internal("Missing request message."))
}

/// Returns the size of the message at the start of `input`, with its prefix. Returns `None` if the
/// prefix is incomplete.
pub(crate) fn message_bytes(
    mut input: impl Buf,
    bytes_max: usize,
) -> Result<Option<usize>, Status> {
    if input.remaining() < PREFIX_BYTES {
        return Ok(None);
    }
    input.advance(1); // the compression flag
    let bytes = input.get_u32() as usize;
    check_size(bytes, bytes_max)?;
    Ok(Some(PREFIX_BYTES + bytes))
}

/// Refuses a request message of more than `bytes_max`, with the error of the generated methods.
pub(crate) fn check_size(bytes: usize, bytes_max: usize) -> Result<(), Status> {
    if bytes > bytes_max {
        return Err(Status::out_of_range(format!(
            "Error, decoded message length too large: found {bytes} bytes, the limit is: {bytes_max} bytes"
        )));
    }
    Ok(())
}

/// Returns a gRPC response with this body.
pub(crate) fn response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// Appends the prefix of a message and `fields`. Exactly `further_bytes` of other fields must
/// follow; protobuf allows any field order.
pub(crate) fn begin_message(
    fields: &impl Message,
    further_bytes: u64,
    chunk: &mut Vec<u8>,
) -> Result<(), Status> {
    let bytes = fields.encoded_len() as u64 + further_bytes;
    let too_long = |_| Status::resource_exhausted(format!("a message cannot have {bytes} bytes"));
    let bytes = u32::try_from(bytes).map_err(too_long)?;
    chunk.reserve(PREFIX_BYTES + (bytes as usize).min(2 * CHUNK_BYTES));
    chunk.put_u8(0); // not compressed
    chunk.put_u32(bytes);
    fields.encode_raw(chunk);
    Ok(())
}

/// Returns the trailers that end a successful response.
pub(crate) fn ok_trailers() -> Frame<Bytes> {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    Frame::trailers(trailers)
}

/// Returns the trailers that end a response with `status`.
pub(crate) fn trailers(status: &Status) -> Result<Frame<Bytes>, Status> {
    let mut trailers = HeaderMap::with_capacity(1);
    status.add_header(&mut trailers)?;
    Ok(Frame::trailers(trailers))
}
