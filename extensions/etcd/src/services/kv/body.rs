//! [`PairsBody`]: a response with key-value pairs. The response is one message, which is encoded in
//! chunks as the client reads it. A large response therefore neither doubles the memory use nor
//! blocks the node's task during encoding.

use std::borrow::Borrow;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::{iter, mem, vec};

use bytes::Bytes;
use hyper::body::{Body, Frame};
use prost::Message;
use quorate_coordination::KeyValue;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use crate::grpc::framing::{self, CHUNK_BYTES};
use crate::grpc::key_value::{KeyValueEncoder, begin_field, field_bytes};
use crate::grpc::status::too_many_requests;
use crate::member::MemberHandle;

/// Maximum number of keys that a request scans, converts or frees inline. More keys are handled on
/// a blocking thread, so that they do not delay other requests.
pub(super) const INLINE_KEYS_MAX: u64 = 256;

/// A part of a message: encoded bytes, followed by pairs that are not encoded yet.
pub(super) struct Segment<P> {
    pub(super) head: Vec<u8>,
    /// The field number of the pairs.
    pub(super) field: u32,
    pub(super) pairs: vec::IntoIter<P>,
}

/// The HTTP body of a response. It shares the keys and values with the store.
pub(super) struct PairsBody<P: Send + 'static> {
    current: Segment<P>,
    later: vec::IntoIter<Segment<P>>,
    has_values: bool,
    /// Whether the trailers are sent.
    has_ended: bool,
    /// The share of the member's budget for unsent keys. Only large reads hold a permit.
    permit: Option<OwnedSemaphorePermit>,
}

impl<P: Send + 'static> PairsBody<P> {
    /// Creates the body of a message. The head of `first` begins with the gRPC prefix.
    pub(super) fn new(first: Segment<P>, later: Vec<Segment<P>>, has_values: bool) -> Self {
        Self {
            current: first,
            later: later.into_iter(),
            has_values,
            has_ended: false,
            permit: None,
        }
    }

    /// Charges a large response to the member's budget for unsent keys.
    pub(super) fn charged_to(mut self, member: &MemberHandle) -> Result<Self, Status> {
        let keys = self.unsent_keys();
        if keys as u64 > INLINE_KEYS_MAX {
            let reserved = member.reserve_unsent_keys(keys);
            self.permit = Some(reserved.ok_or_else(too_many_requests)?);
        }
        Ok(self)
    }

    fn unsent_keys(&self) -> usize {
        let segments = iter::once(&self.current).chain(self.later.as_slice());
        segments.map(|segment| segment.pairs.len()).sum()
    }
}

impl<P: Borrow<KeyValue> + Send + 'static> PairsBody<P> {
    /// Encodes the next chunk. Returns an empty chunk once everything is sent.
    fn next_chunk(&mut self) -> Vec<u8> {
        let mut chunk = mem::take(&mut self.current.head);
        if chunk.is_empty() && self.current.pairs.len() > 0 {
            chunk.reserve(2 * CHUNK_BYTES);
        }
        while chunk.len() < CHUNK_BYTES {
            if let Some(pair) = self.current.pairs.next() {
                KeyValueEncoder::new(pair.borrow(), self.has_values)
                    .encode(self.current.field, &mut chunk);
            } else if let Some(segment) = self.later.next() {
                self.current = segment;
                chunk.append(&mut self.current.head);
            } else {
                break;
            }
        }
        chunk
    }
}

impl<P: Borrow<KeyValue> + Send + Unpin + 'static> Body for PairsBody<P> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let chunk = this.next_chunk();
        if !chunk.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(chunk.into()))));
        }
        if this.has_ended {
            return Poll::Ready(None);
        }
        this.has_ended = true;
        Poll::Ready(Some(Ok(framing::ok_trailers())))
    }
}

impl<P: Send + 'static> Drop for PairsBody<P> {
    /// If the client disconnected during a large response, frees the remaining pairs on a blocking
    /// thread, because that touches every pair.
    fn drop(&mut self) {
        if self.unsent_keys() as u64 > INLINE_KEYS_MAX
            && let Ok(runtime) = Handle::try_current()
        {
            let pairs = mem::take(&mut self.current.pairs);
            let later = mem::take(&mut self.later);
            let permit = self.permit.take();
            runtime.spawn_blocking(move || drop((pairs, later, permit)));
        }
    }
}

/// A builder of a message whose pairs may be in nested messages.
#[derive(Default)]
pub(super) struct MessageBuilder {
    segments: Vec<Segment<KeyValue>>,
    /// The encoded fields after the last pair.
    tail: Vec<u8>,
    /// The encoded length of the message.
    bytes: usize,
}

impl MessageBuilder {
    /// Appends the fields of `fields`.
    pub(super) fn fields(mut self, fields: &impl Message) -> Self {
        self.bytes += fields.encoded_len();
        fields.encode_raw(&mut self.tail);
        self
    }

    /// Appends each of `pairs` as the field number `field`.
    pub(super) fn pairs(mut self, field: u32, pairs: Vec<KeyValue>) -> Self {
        if pairs.is_empty() {
            return self;
        }
        for pair in &pairs {
            self.bytes += KeyValueEncoder::new(pair, true).bytes(field);
        }
        self.segments.push(Segment {
            head: mem::take(&mut self.tail),
            field,
            pairs: pairs.into_iter(),
        });
        self
    }

    /// Appends the message `inner` as the field number `field`.
    pub(super) fn nested(mut self, field: u32, mut inner: Self) -> Self {
        self.bytes += field_bytes(field, inner.bytes);
        begin_field(field, inner.bytes, &mut self.tail);
        for mut segment in inner.segments {
            self.tail.append(&mut segment.head);
            segment.head = mem::take(&mut self.tail);
            self.segments.push(segment);
        }
        self.tail.append(&mut inner.tail);
        self
    }

    /// Returns the body that sends the message.
    pub(super) fn into_body(mut self) -> Result<PairsBody<KeyValue>, Status> {
        let without_pairs = |head| Segment {
            head,
            field: 0,
            pairs: vec::IntoIter::default(),
        };
        let mut prefix = Vec::new();
        framing::begin_message(&(), self.bytes as u64, &mut prefix)?;
        self.segments.push(without_pairs(self.tail));
        Ok(PairsBody::new(without_pairs(prefix), self.segments, true))
    }
}
