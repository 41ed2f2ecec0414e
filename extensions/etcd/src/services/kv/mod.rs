//! etcd's KV service: reads, writes, transactions and compaction.

mod answer;
pub(crate) mod list;
mod pages;
pub(crate) mod put;
mod question;
pub(crate) mod shown;

use std::pin::Pin;

use coordination::{
    Command, Contents, Done, RangeQuery, Revision, Selection, Transaction, TransactionAnswer,
};
use futures::Stream;
use quorate::ReadLevel;
use tonic::{Request, Response, Status, async_trait};

use crate::kv::pages::Pages;
use crate::member::{LOCAL, Member};
use crate::status::{check_size, of_account, of_refusal};
use crate::wire::kv_server::Kv;
use crate::wire::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, RangeRequest,
    RangeStreamResponse, TxnRequest, TxnResponse,
};

pub(crate) use answer::pair;
pub(crate) use question::key_range;

/// Maximum number of keys that a query scans inline. Larger queries run on a blocking thread, so that they do not delay other requests.
const QUICK_KEYS_MAX: u64 = 256;

#[async_trait]
impl Kv for Member {
    type RangeStreamStream = Pin<Box<dyn Stream<Item = Result<RangeStreamResponse, Status>> + Send>>;

    async fn range_stream(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let request = request.into_inner();
        question::query(&request)?;
        pages::check(&request)?;
        let level = if request.serializable { LOCAL } else { ReadLevel::Linearizable };
        let range = key_range(request.key.clone(), request.range_end.clone())?;
        let contents = self.readable(&range, level).await?;
        Ok(Response::new(Box::pin(Pages::send(self.clone(), contents, request))))
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let request = request.into_inner();
        check_size(&request)?;
        let done = self.change(Transaction::new().then(question::delete(request)?)).await?;
        let header = self.header(done.revision);
        Ok(Response::new(answer::delete(done.answers.into_iter().next(), header)))
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let request = request.into_inner();
        check_size(&request)?;
        let read_level = question::read_level(&request);
        let transaction = question::transaction(request)?;
        transaction.check().map_err(|refusal| of_refusal(&refusal))?;
        let done = match read_level {
            Some(level) => self.look(level, transaction).await?,
            None => self.change(transaction).await?,
        };
        let header = self.header(done.revision);
        Ok(Response::new(answer::transaction(done, header)))
    }

    /// Compacts the history. Later writes free it incrementally, so `physical` has no effect.
    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let revision = Revision(request.into_inner().revision.try_into().unwrap_or_default());
        match self.propose(Command::Compact(revision)).await? {
            Done::Revision(revision) => {
                Ok(Response::new(CompactionResponse { header: self.header(revision) }))
            }
            other => Err(unexpected(&other)),
        }
    }
}

/// Returns the status for a result that does not match its command, which is a bug in this server.
pub(crate) fn unexpected(done: &Done) -> Status {
    Status::internal(format!("the store gave another kind of answer: {done:?}"))
}

impl Member {
    /// Executes a read-only transaction on a blocking thread, because it may scan many keys.
    async fn look(&self, level: ReadLevel, transaction: Transaction) -> Result<TransactionAnswer, Status> {
        let (accounts, store) =
            self.read(level, |state| (state.accounts.clone(), state.store.clone())).await?;
        accounts.check_transaction(self.caller(), &transaction, &store).map_err(of_account)?;
        let seen = self.searches().run(move || store.preview(&transaction)).await?;
        seen.map_err(|refusal| of_refusal(&refusal))
    }

    /// Runs a query: inline if it scans few keys, otherwise on a blocking thread.
    pub(crate) async fn search(&self, contents: Contents, query: RangeQuery) -> Result<Selection, Status> {
        let found = match contents.select(&query, QUICK_KEYS_MAX) {
            Ok(None) => self.searches().run(move || contents.select(&query, u64::MAX)).await?,
            found => found,
        };
        found.map(Option::unwrap_or_default).map_err(|refusal| of_refusal(&refusal))
    }
}
