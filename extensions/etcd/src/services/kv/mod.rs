//! etcd's KV service: reads, writes, transactions and compaction.

mod limits;
pub(crate) mod put;
pub(crate) mod range;
mod range_stream;
mod request;
mod response;

use std::pin::Pin;

use coordination::{
    Command, Contents, Done, RangeQuery, Revision, Selection, Transaction, TransactionAnswer,
};
use futures::Stream;
use quorate::ReadLevel;
use tonic::{Request, Response, Status, async_trait};

use crate::grpc::status::{from_account_refusal, from_store_refusal, unexpected_result};
use crate::member::{LOCAL, MemberHandle};
use crate::services::kv::range_stream::RangeStream;
use crate::wire::kv_server::Kv;
use crate::wire::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, RangeRequest,
    RangeStreamResponse, TxnRequest, TxnResponse,
};

pub(crate) use request::key_range;
pub(crate) use response::to_wire_pair;

/// Maximum number of keys that a query scans inline. Larger queries run on a blocking thread, so
/// that they do not delay other requests.
const INLINE_KEYS_MAX: u64 = 256;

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

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let request = request.into_inner();
        let bytes = self.check_size(&request).await?;
        let done = self
            .transact_unless_busy(bytes, Transaction::new().then(request::delete(request)?))
            .await?;
        let header = self.header(done.revision);
        Ok(Response::new(response::delete(
            done.answers.into_iter().next(),
            header,
        )))
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let request = request.into_inner();
        let bytes = self.check_size(&request).await?;
        let read_level = request::read_level(&request);
        let transaction = request::transaction(request)?;
        self.check_transaction(&transaction)?;
        let done = match read_level {
            Some(level) => self.read_transaction(level, transaction).await?,
            None => self.transact_unless_busy(bytes, transaction).await?,
        };
        let header = self.header(done.revision);
        Ok(Response::new(response::transaction(done, header)))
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
    /// Executes a read-only transaction on a blocking thread, because it may scan many keys.
    async fn read_transaction(
        &self,
        level: ReadLevel,
        transaction: Transaction,
    ) -> Result<TransactionAnswer, Status> {
        let (accounts, store) = self
            .read(level, |state| (state.accounts.clone(), state.store.clone()))
            .await?;
        accounts
            .check_transaction(self.caller(), &transaction, &store)
            .map_err(from_account_refusal)?;
        let result = self
            .scan_pool()
            .run(move || store.preview_with_limit(&transaction, usize::MAX))
            .await?;
        result.map_err(|refusal| from_store_refusal(&refusal))
    }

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
