//! The method `KV.RangeStream`: sends a range in pages, so that the whole result is never in
//! memory.

use futures::{Stream, stream};
use quorate_coordination::{Contents, Detail};
use tonic::Status;

use crate::grpc::status::from_store_refusal;
use crate::grpc::to_i64;
use crate::member::MemberHandle;
use crate::services::kv::{request, response};
use crate::wire::range_request::{SortOrder, SortTarget};
use crate::wire::{RangeRequest, RangeResponse, RangeStreamResponse};

/// Size of keys and values after which a page ends.
const PAGE_BYTES: usize = 512 << 10;

/// Rejects the requests that etcd does not stream either. Clients then fall back to `Range`.
pub(super) fn check(request: &RangeRequest) -> Result<(), Status> {
    let is_by_key = request.sort_target == i32::from(SortTarget::Key);
    if !is_by_key || request.sort_order == i32::from(SortOrder::Descend) {
        return Err(Status::unimplemented(
            "RangeStream does not support custom sort orders",
        ));
    }
    let RangeRequest {
        min_mod_revision,
        max_mod_revision,
        min_create_revision,
        max_create_revision,
        ..
    } = request;
    if [
        min_mod_revision,
        max_mod_revision,
        min_create_revision,
        max_create_revision,
    ] != [&0; 4]
    {
        return Err(Status::unimplemented(
            "RangeStream does not support revision filters",
        ));
    }
    Ok(())
}

/// The unsent rest of a range. All pages are read from the same `contents`, regardless of later
/// writes.
pub(super) struct RangeStream {
    member: MemberHandle,
    contents: Contents,
    /// The request, with `key` and `limit` advanced to the next page.
    request: RangeRequest,
    /// The number of keys in the pages so far.
    sent: u64,
}

impl RangeStream {
    pub(super) fn send(
        member: MemberHandle,
        contents: Contents,
        request: RangeRequest,
    ) -> impl Stream<Item = Result<RangeStreamResponse, Status>> {
        let pages = Some(Self {
            member,
            contents,
            request,
            sent: 0,
        });
        stream::try_unfold(pages, |pages: Option<Self>| async move {
            match pages {
                Some(pages) => pages.next().await.map(Some),
                None => Ok(None),
            }
        })
    }

    /// Returns the next page, and the rest of the range unless that page is the last.
    async fn next(mut self) -> Result<(RangeStreamResponse, Option<Self>), Status> {
        let query = request::query(&self.request)?;
        let (found, has_more) = if self.request.count_only {
            (Vec::new(), false)
        } else {
            let contents = self.contents.clone();
            let page = self
                .member
                .scan_pool()
                .run(move || contents.page(&query, PAGE_BYTES))
                .await?;
            page.map_err(|refusal| from_store_refusal(&refusal))?
        };
        self.sent += found.len() as u64;
        let limit = self.request.limit;
        self.request.limit = limit.saturating_sub(to_i64(found.len() as u64));
        if let Some(last) = found.last() {
            self.request.key = [&last.key[..], b"\0"].concat().into();
        }
        let kvs = found.into_iter().map(response::to_wire_pair).collect();
        let response = RangeResponse {
            kvs,
            ..RangeResponse::default()
        };
        // A `limit` of 0 or less means no limit. Only the last page has the header and the count.
        if has_more && (limit <= 0 || self.request.limit > 0) {
            return Ok((
                RangeStreamResponse {
                    range_response: Some(response),
                },
                Some(self),
            ));
        }
        let header = self.member.header(self.contents.revision());
        let sent = self.sent;
        let unsent = if has_more || self.request.count_only {
            self.count().await?
        } else {
            0
        };
        let count = to_i64(sent + unsent);
        let response = RangeResponse {
            header,
            more: has_more,
            count,
            ..response
        };
        Ok((
            RangeStreamResponse {
                range_response: Some(response),
            },
            None,
        ))
    }

    /// Counts the remaining keys.
    async fn count(self) -> Result<u64, Status> {
        let query = request::query(&self.request)?.detail(Detail::Count);
        Ok(self.member.search(self.contents, query).await?.count)
    }
}
