//! The method `KV.Range`. Its response is 1 message, which is encoded in chunks as the client reads
//! it. A large response therefore neither doubles the memory use nor blocks other requests during
//! encoding.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{mem, vec};

use bytes::Bytes;
use coordination::{KeyValue, Selection};
use hyper::body::Frame;
use hyper::{Request, Response};
use quorate::ReadLevel;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;
use tonic::body::Body;

use crate::grpc::framing::{self, CHUNK_BYTES};
use crate::grpc::key_value::KeyValueEncoder;
use crate::grpc::status::{from_account_refusal, from_store_refusal, too_many_requests};
use crate::grpc::to_i64;
use crate::member::{LOCAL, MemberHandle};
use crate::services::kv::{INLINE_KEYS_MAX, key_range, request};
use crate::wire::range_request::SortTarget;
use crate::wire::{RangeRequest, RangeResponse};

/// Field number of `RangeResponse.kvs`.
const KVS: u32 = 2;

/// Handles a `Range` call.
pub(crate) async fn handle(
    member: &MemberHandle,
    call: Request<Body>,
) -> Result<Response<Body>, Status> {
    let mut messages = framing::requests(call, member.config().message_bytes_max());
    let request = framing::first_message(&mut messages).await?;
    Ok(framing::response(Body::new(
        execute(member, request).await?,
    )))
}

async fn execute(member: &MemberHandle, request: RangeRequest) -> Result<RangeBody, Status> {
    let query = request::query(&request)?;
    let level = if request.serializable {
        LOCAL
    } else {
        ReadLevel::Linearizable
    };
    let has_values = !request.keys_only;
    let is_single = request.range_end.is_empty();
    let range = key_range(request.key, request.range_end)?;
    if is_single {
        // Look the key up without cloning the contents: while a clone exists, each write copies the
        // tree nodes that it changes.
        let caller = member.caller().clone();
        let read = member.read(level, move |state| {
            state
                .accounts
                .check_read(&caller, &range)
                .map_err(from_account_refusal)?;
            state
                .store
                .contents()
                .select(&query, u64::MAX)
                .map_err(|refusal| from_store_refusal(&refusal))
        });
        return RangeBody::new(member, read.await??.unwrap_or_default(), has_values);
    }
    let contents = member.authorized_contents(&range, level).await?;
    // Comparing even a few values may take long.
    let keys_max = if request.sort_target == i32::from(SortTarget::Value) {
        1
    } else {
        INLINE_KEYS_MAX
    };
    if let Some(found) = contents
        .select(&query, keys_max)
        .map_err(|refusal| from_store_refusal(&refusal))?
    {
        return RangeBody::new(member, found, has_values);
    }
    let owner = member.clone();
    let search = member.scan_pool().run(move || {
        let found = contents
            .select(&query, u64::MAX)
            .map_err(|refusal| from_store_refusal(&refusal))?;
        RangeBody::new(&owner, found.unwrap_or_default(), has_values)
    });
    search.await?
}

/// The HTTP body of a `Range` response. It shares the key-value pairs with the store.
struct RangeBody {
    /// The gRPC prefix and all fields except `kvs`, until they are sent.
    head: Vec<u8>,
    pairs: vec::IntoIter<Arc<KeyValue>>,
    has_values: bool,
    /// Whether the trailers are sent.
    has_ended: bool,
    /// The share of the member's budget for unsent keys. Only large responses hold a permit.
    permit: Option<OwnedSemaphorePermit>,
}

impl RangeBody {
    fn new(member: &MemberHandle, found: Selection, has_values: bool) -> Result<Self, Status> {
        let Selection {
            revision,
            mut pairs,
            has_more,
            count,
        } = found;
        let header = member.header(revision);
        let fields = RangeResponse {
            header,
            kvs: Vec::new(),
            more: has_more,
            count: to_i64(count),
        };
        let pairs_bytes = pairs
            .iter()
            .map(|pair| KeyValueEncoder::new(pair, has_values).bytes(KVS) as u64)
            .sum();
        let mut head = Vec::new();
        framing::begin_message(&fields, pairs_bytes, &mut head)?;
        // A sorted query has collected more pairs than its limit.
        if has_more {
            pairs.shrink_to_fit();
        }
        let is_long = pairs.len() as u64 > INLINE_KEYS_MAX;
        let permit = if is_long {
            let reserved = member.reserve_unsent_keys(pairs.len());
            Some(reserved.ok_or_else(too_many_requests)?)
        } else {
            None
        };
        let pairs = pairs.into_iter();
        Ok(Self {
            head,
            pairs,
            has_values,
            has_ended: false,
            permit,
        })
    }

    /// Encodes the next chunk. Returns an empty chunk once everything is sent.
    fn next_chunk(&mut self) -> Vec<u8> {
        let mut chunk = mem::take(&mut self.head);
        if chunk.is_empty() && self.pairs.len() > 0 {
            chunk.reserve(2 * CHUNK_BYTES);
        }
        while chunk.len() < CHUNK_BYTES
            && let Some(pair) = self.pairs.next()
        {
            KeyValueEncoder::new(&pair, self.has_values).encode(KVS, &mut chunk);
        }
        chunk
    }
}

impl hyper::body::Body for RangeBody {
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
        Poll::Ready(Some(framing::trailers(&Status::ok(""))))
    }
}

impl Drop for RangeBody {
    /// If the client disconnected during a large response, frees the remaining pairs on a blocking
    /// thread, because that touches every pair.
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take()
            && self.pairs.len() > 0
            && let Ok(runtime) = Handle::try_current()
        {
            let pairs = mem::take(&mut self.pairs);
            runtime.spawn_blocking(move || drop((pairs, permit)));
        }
    }
}
