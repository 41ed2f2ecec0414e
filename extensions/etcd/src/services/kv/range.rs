//! The method `KV.Range`. Its response is 1 message, which is encoded in chunks as the client reads it. A large response therefore
//! neither doubles the memory use nor blocks other requests during encoding.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{mem, vec};

use bytes::Bytes;
use coordination::{KeyValue, Selection};
use hyper::body::{Frame, Incoming};
use hyper::{Request, Response};
use quorate::ReadLevel;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;
use tonic::body::Body;

use crate::kv::shown::Shown;
use crate::kv::{QUICK_KEYS_MAX, key_range, question};
use crate::member::{LOCAL, Member, signed};
use crate::pieces::{self, PIECE_BYTES};
use crate::status::{of_account, of_refusal, too_many_requests};
use crate::wire::range_request::SortTarget;
use crate::wire::{RangeRequest, RangeResponse};

/// Field number of `RangeResponse.kvs`.
const KVS: u32 = 2;

/// Handles a `Range` call.
pub(crate) async fn answer(member: &Member, call: Request<Incoming>) -> Result<Response<Body>, Status> {
    let mut messages = pieces::requests(call);
    let request = pieces::first(&mut messages).await?;
    // Dropping the request stream before its end would reset the HTTP/2 stream.
    messages.trailers().await?;
    Ok(pieces::response(Body::new(find(member, request).await?)))
}

async fn find(member: &Member, request: RangeRequest) -> Result<List, Status> {
    let query = question::query(&request)?;
    let level = if request.serializable { LOCAL } else { ReadLevel::Linearizable };
    let has_values = !request.keys_only;
    let is_single = request.range_end.is_empty();
    let range = key_range(request.key, request.range_end)?;
    if is_single {
        // Look the key up without cloning the contents: while a clone exists, each write copies the tree nodes that it changes.
        let caller = member.caller().clone();
        let look = member.read(level, move |state| {
            state.accounts.check_read(&caller, &range).map_err(of_account)?;
            state.store.contents().select(&query, u64::MAX).map_err(|refusal| of_refusal(&refusal))
        });
        return List::new(member, look.await??.unwrap_or_default(), has_values);
    }
    let contents = member.readable(&range, level).await?;
    // Comparing even a few values may take long.
    let keys_max = if request.sort_target == i32::from(SortTarget::Value) { 1 } else { QUICK_KEYS_MAX };
    if let Some(found) = contents.select(&query, keys_max).map_err(|refusal| of_refusal(&refusal))? {
        return List::new(member, found, has_values);
    }
    let asked = member.clone();
    let search = member.searches().run(move || {
        let found = contents.select(&query, u64::MAX).map_err(|refusal| of_refusal(&refusal))?;
        List::new(&asked, found.unwrap_or_default(), has_values)
    });
    search.await?
}

/// The HTTP body of a `Range` response. It shares the key-value pairs with the store.
struct List {
    /// The gRPC prefix and all fields except `kvs`, until they are sent.
    beginning: Vec<u8>,
    pairs: vec::IntoIter<Arc<KeyValue>>,
    has_values: bool,
    has_ended: bool,
    /// The share of the member's budget for unsent keys. Only large responses hold a permit.
    room: Option<OwnedSemaphorePermit>,
}

impl List {
    fn new(member: &Member, found: Selection, has_values: bool) -> Result<Self, Status> {
        let Selection { revision, mut pairs, has_more, count } = found;
        let header = member.header(revision);
        let fields = RangeResponse { header, kvs: Vec::new(), more: has_more, count: signed(count) };
        let pairs_bytes = pairs.iter().map(|pair| Shown::of(pair, has_values).bytes(KVS) as u64).sum();
        let mut beginning = Vec::new();
        pieces::begin(&fields, pairs_bytes, &mut beginning)?;
        // A sorted query has collected more pairs than its limit.
        if has_more {
            pairs.shrink_to_fit();
        }
        let is_long = pairs.len() as u64 > QUICK_KEYS_MAX;
        let room = is_long.then(|| member.room_to_list(pairs.len()).ok_or_else(too_many_requests));
        let (room, pairs) = (room.transpose()?, pairs.into_iter());
        Ok(Self { beginning, pairs, has_values, has_ended: false, room })
    }

    /// Encodes the next chunk. Returns an empty chunk once everything is sent.
    fn next_piece(&mut self) -> Vec<u8> {
        let mut piece = mem::take(&mut self.beginning);
        if piece.is_empty() && self.pairs.len() > 0 {
            piece.reserve(2 * PIECE_BYTES);
        }
        while piece.len() < PIECE_BYTES
            && let Some(pair) = self.pairs.next()
        {
            Shown::of(&pair, self.has_values).encode(KVS, &mut piece);
        }
        piece
    }
}

impl hyper::body::Body for List {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let piece = this.next_piece();
        Poll::Ready(if piece.is_empty() {
            (!mem::replace(&mut this.has_ended, true)).then(|| pieces::end(&Status::ok("")))
        } else {
            Some(Ok(Frame::data(piece.into())))
        })
    }
}

impl Drop for List {
    /// If the client disconnected during a large response, frees the remaining pairs on a blocking thread, because that touches every pair.
    fn drop(&mut self) {
        if let Some(room) = self.room.take()
            && self.pairs.len() > 0
            && let Ok(runtime) = Handle::try_current()
        {
            let pairs = mem::take(&mut self.pairs);
            runtime.spawn_blocking(move || drop((pairs, room)));
        }
    }
}
