//! etcd's KV service: reads, writes, transactions and compaction.

mod body;
mod limits;
pub(crate) mod put;
pub(crate) mod range;
mod range_stream;
mod request;
mod response;
pub(crate) mod transaction;

use std::pin::Pin;

use futures::Stream;
use quorate::ReadLevel;
use quorate_coordination::{Command, Contents, Done, RangeQuery, Revision, Selection};
use tonic::{Request, Response, Status, async_trait};

use crate::grpc::status::{from_store_refusal, unexpected_result};
use crate::member::{LOCAL, MemberHandle};
use crate::services::kv::body::INLINE_KEYS_MAX;
use crate::services::kv::range_stream::RangeStream;
use crate::wire::kv_server::Kv;
use crate::wire::{CompactionRequest, CompactionResponse, RangeRequest, RangeStreamResponse};

pub(crate) use request::key_range;
pub(crate) use response::to_wire_pair;

#[async_trait]
impl Kv for MemberHandle {
    type RangeStreamStream =
        Pin<Box<dyn Stream<Item = Result<RangeStreamResponse, Status>> + Send>>;

    async fn range_stream(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let request = request.into_inner();
        // Only validates the request. Each page builds its own query.
        request::query(&request)?;
        range_stream::check(&request)?;
        let level = if request.serializable {
            LOCAL
        } else {
            ReadLevel::Linearizable
        };
        let range = key_range(request.key.clone(), request.range_end.clone())?;
        let contents = self.authorized_contents(&range, level).await?;
        Ok(Response::new(Box::pin(RangeStream::send(
            self.clone(),
            contents,
            request,
        ))))
    }

    /// Compacts the history. Later writes free it incrementally, so `physical` has no effect.
    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let revision = Revision(request.into_inner().revision.try_into().unwrap_or_default());
        match self.propose(Command::Compact(revision)).await? {
            Done::Revision(revision) => Ok(Response::new(CompactionResponse {
                header: self.header(revision),
            })),
            other => Err(unexpected_result(&other)),
        }
    }
}

impl MemberHandle {
    /// Runs a query: inline if it scans few keys, otherwise on a blocking thread.
    pub(crate) async fn search(
        &self,
        contents: Contents,
        query: RangeQuery,
    ) -> Result<Selection, Status> {
        let found = match contents.select(&query, INLINE_KEYS_MAX) {
            Ok(None) => {
                self.scan_pool()
                    .run(move || contents.select(&query, u64::MAX))
                    .await?
            }
            found => found,
        };
        found
            .map(Option::unwrap_or_default)
            .map_err(|refusal| from_store_refusal(&refusal))
    }
}
