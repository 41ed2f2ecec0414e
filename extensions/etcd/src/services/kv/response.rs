//! Converts the store's results into etcd's responses.

use quorate_coordination::{KeyValue, OperationAnswer, RangeAnswer, Revision, TransactionAnswer};

use crate::grpc::to_i64;
use crate::services::kv::body::MessageBuilder;
use crate::wire::{
    self, DeleteRangeResponse, PutResponse, RangeResponse, ResponseHeader, TxnResponse,
};

/// Field number of `RangeResponse.kvs`.
pub(super) const KVS: u32 = 2;
/// Field number of `PutResponse.prev_kv`.
const PREV_KV: u32 = 2;
/// Field number of `DeleteRangeResponse.prev_kvs`.
const PREV_KVS: u32 = 3;
/// Field number of `TxnResponse.responses`.
const RESPONSES: u32 = 3;
// The field numbers of `ResponseOp`.
const RESPONSE_RANGE: u32 = 1;
const RESPONSE_PUT: u32 = 2;
const RESPONSE_DELETE_RANGE: u32 = 3;
const RESPONSE_TXN: u32 = 4;

/// Converts a key-value pair into its protobuf message, without copying the value.
pub(crate) fn to_wire_pair(pair: KeyValue) -> wire::KeyValue {
    wire::KeyValue {
        key: pair.key,
        create_revision: to_i64(pair.create_revision.0),
        mod_revision: to_i64(pair.mod_revision.0),
        version: to_i64(pair.version),
        value: pair.value,
        lease: pair.lease.map_or(0, |lease| lease.0),
    }
}

/// Returns the `RangeResponse` of a query in a transaction.
fn range(found: RangeAnswer, header: Option<ResponseHeader>) -> MessageBuilder {
    MessageBuilder::default()
        .fields(&RangeResponse {
            header,
            ..RangeResponse::default()
        })
        .pairs(KVS, found.pairs)
        .fields(&RangeResponse {
            more: found.has_more,
            count: to_i64(found.count),
            ..RangeResponse::default()
        })
}

/// Returns the `PutResponse` of a put in a transaction.
fn nested_put(previous: Option<KeyValue>, header: Option<ResponseHeader>) -> MessageBuilder {
    MessageBuilder::default()
        .fields(&put(None, header))
        .pairs(PREV_KV, previous.into_iter().collect())
}

pub(super) fn put(result: Option<OperationAnswer>, header: Option<ResponseHeader>) -> PutResponse {
    let previous = if let Some(OperationAnswer::Put(previous)) = result {
        previous
    } else {
        None
    };
    PutResponse {
        header,
        prev_kv: previous.map(to_wire_pair),
    }
}

/// Returns the `DeleteRangeResponse` of a delete.
pub(super) fn delete(
    result: Option<OperationAnswer>,
    header: Option<ResponseHeader>,
) -> MessageBuilder {
    let (count, previous) = match result {
        Some(OperationAnswer::Delete { count, previous }) => (count, previous),
        _ => (0, Vec::new()),
    };
    let fields = DeleteRangeResponse {
        header,
        deleted: to_i64(count),
        prev_kvs: Vec::new(),
    };
    MessageBuilder::default()
        .fields(&fields)
        .pairs(PREV_KVS, previous)
}

/// Returns the `TxnResponse` of a transaction.
pub(super) fn transaction(
    done: TransactionAnswer,
    header: Option<ResponseHeader>,
) -> MessageBuilder {
    let TransactionAnswer {
        revision,
        succeeded,
        answers,
    } = done;
    // Operations before the first write see the previous revision.
    let has_writes = answers.iter().any(is_change);
    let current_revision = if has_writes {
        revision.prev()
    } else {
        revision
    };
    let mut builder = ResponseBuilder {
        results: answers.into_iter(),
        current_revision,
        write_revision: revision,
    };
    builder.take(usize::MAX, succeeded, header)
}

fn is_change(result: &OperationAnswer) -> bool {
    match result {
        OperationAnswer::Put(_) => true,
        OperationAnswer::Delete { count, .. } => *count > 0,
        _ => false,
    }
}

/// Converts the flat list of a transaction's results into nested responses, each with the revision
/// that its operation saw.
struct ResponseBuilder {
    results: std::vec::IntoIter<OperationAnswer>,
    current_revision: Revision,
    /// The revision of the transaction's own writes.
    write_revision: Revision,
}

impl ResponseBuilder {
    /// Converts the next `count` results into the `TxnResponse` of their transaction. A nested
    /// transaction's result is followed by those of its operations.
    fn take(
        &mut self,
        count: usize,
        succeeded: bool,
        header: Option<ResponseHeader>,
    ) -> MessageBuilder {
        let mut message = MessageBuilder::default().fields(&TxnResponse {
            header,
            succeeded,
            responses: Vec::new(),
        });
        let end = self.results.len().saturating_sub(count);
        while self.results.len() > end
            && let Some(result) = self.results.next()
        {
            if is_change(&result) {
                self.current_revision = self.write_revision;
            }
            let header = Some(ResponseHeader {
                revision: to_i64(self.current_revision.0),
                ..ResponseHeader::default()
            });
            let (field, response) = match result {
                OperationAnswer::Range(found) => (RESPONSE_RANGE, range(found, header)),
                OperationAnswer::Put(previous) => (RESPONSE_PUT, nested_put(previous, header)),
                OperationAnswer::Delete { .. } => {
                    (RESPONSE_DELETE_RANGE, delete(Some(result), header))
                }
                OperationAnswer::Transaction { succeeded, answers } => {
                    let header = Some(ResponseHeader::default());
                    (RESPONSE_TXN, self.take(answers as usize, succeeded, header))
                }
                // The store may gain operations that etcd's clients cannot request.
                _ => continue,
            };
            message = message.nested(RESPONSES, MessageBuilder::default().nested(field, response));
        }
        message
    }
}
