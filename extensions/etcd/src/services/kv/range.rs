//! The method `KV.Range`. A generated method would encode a large response at once.

use std::sync::Arc;

use hyper::{Request, Response};
use quorate::ReadLevel;
use quorate_coordination::{KeyValue, Selection};
use tonic::Status;
use tonic::body::Body;

use crate::grpc::framing;
use crate::grpc::key_value::KeyValueEncoder;
use crate::grpc::status::{from_account_refusal, from_store_refusal};
use crate::grpc::to_i64;
use crate::member::{LOCAL, MemberHandle};
use crate::services::kv::body::{INLINE_KEYS_MAX, PairsBody, Segment};
use crate::services::kv::response::KVS;
use crate::services::kv::{key_range, request};
use crate::wire::range_request::SortTarget;
use crate::wire::{RangeRequest, RangeResponse};

/// The HTTP body of a `Range` response.
type RangeBody = PairsBody<Arc<KeyValue>>;

/// Handles a `Range` call.
pub(crate) async fn handle(
    member: &MemberHandle,
    call: Request<Body>,
) -> Result<Response<Body>, Status> {
    let request = framing::request(call, member.config().message_bytes_max()).await?;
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
        return to_body(member, read.await??.unwrap_or_default(), has_values);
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
        return to_body(member, found, has_values);
    }
    let owner = member.clone();
    let search = member.scan_pool().run(move || {
        let found = contents
            .select(&query, u64::MAX)
            .map_err(|refusal| from_store_refusal(&refusal))?;
        to_body(&owner, found.unwrap_or_default(), has_values)
    });
    search.await?
}

fn to_body(member: &MemberHandle, found: Selection, has_values: bool) -> Result<RangeBody, Status> {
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
    let segment = Segment {
        head,
        field: KVS,
        pairs: pairs.into_iter(),
    };
    PairsBody::new(segment, Vec::new(), has_values).charged_to(member)
}
