//! The methods `KV.DeleteRange` and `KV.Txn`, whose responses may contain the whole store. A
//! generated method would encode such a response at once, on the node's thread.

use hyper::{Request, Response};
use quorate::ReadLevel;
use quorate_coordination::{KeyValue, OperationAnswer, Transaction, TransactionAnswer};
use tonic::Status;
use tonic::body::Body;

use crate::grpc::framing;
use crate::grpc::status::{from_account_refusal, from_store_refusal};
use crate::member::MemberHandle;
use crate::services::kv::body::{INLINE_KEYS_MAX, MessageBuilder, PairsBody};
use crate::services::kv::{request, response};
use crate::wire::{DeleteRangeRequest, ResponseHeader, TxnRequest};

/// Handles a `DeleteRange` call.
pub(crate) async fn handle_delete(
    member: &MemberHandle,
    call: Request<Body>,
) -> Result<Response<Body>, Status> {
    let request: DeleteRangeRequest =
        framing::request(call, member.config().message_bytes_max()).await?;
    let bytes = member.check_size(&request).await?;
    let transaction = Transaction::new().then(request::delete(request)?);
    let done = member.transact_unless_busy(bytes, transaction).await?;
    let body = to_body(member, done, |done, header| {
        response::delete(done.answers.into_iter().next(), header)
    });
    Ok(framing::response(Body::new(body.await?)))
}

/// Handles a `Txn` call.
pub(crate) async fn handle(
    member: &MemberHandle,
    call: Request<Body>,
) -> Result<Response<Body>, Status> {
    let request: TxnRequest = framing::request(call, member.config().message_bytes_max()).await?;
    let read_level = request::read_level(&request);
    // As in etcd, the limit of a request's size applies only to writes.
    let bytes = if read_level.is_some() {
        0
    } else {
        member.check_size(&request).await?
    };
    let transaction = request::transaction(request)?;
    member.check_transaction(&transaction)?;
    let body = if let Some(level) = read_level {
        let done = read(member, level, transaction).await?;
        let body = to_body(member, done, response::transaction).await?;
        body.charged_to(member)?
    } else {
        // The write has taken effect, so no budget may refuse its response.
        let done = member.transact_unless_busy(bytes, transaction).await?;
        to_body(member, done, response::transaction).await?
    };
    Ok(framing::response(Body::new(body)))
}

/// Executes a read-only transaction on a blocking thread, because it may scan many keys.
async fn read(
    member: &MemberHandle,
    level: ReadLevel,
    transaction: Transaction,
) -> Result<TransactionAnswer, Status> {
    let (accounts, store) = member
        .read(level, |state| (state.accounts.clone(), state.store.clone()))
        .await?;
    accounts
        .check_transaction(member.caller(), &transaction, &store)
        .map_err(from_account_refusal)?;
    let result = member
        .scan_pool()
        .run(move || store.preview_with_limit(&transaction, usize::MAX))
        .await?;
    result.map_err(|refusal| from_store_refusal(&refusal))
}

/// Converts a result with `convert`: inline if it has few pairs, otherwise on a blocking thread.
async fn to_body(
    member: &MemberHandle,
    done: TransactionAnswer,
    convert: fn(TransactionAnswer, Option<ResponseHeader>) -> MessageBuilder,
) -> Result<PairsBody<KeyValue>, Status> {
    let header = member.header(done.revision);
    let pairs: usize = done.answers.iter().map(pair_count).sum();
    let build = move || convert(done, header).into_body();
    if pairs as u64 > INLINE_KEYS_MAX {
        member.scan_pool().run(build).await?
    } else {
        build()
    }
}

fn pair_count(result: &OperationAnswer) -> usize {
    match result {
        OperationAnswer::Range(found) => found.pairs.len(),
        OperationAnswer::Delete { previous, .. } => previous.len(),
        _ => 0,
    }
}
