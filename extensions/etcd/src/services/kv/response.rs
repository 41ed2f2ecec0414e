//! Converts the store's results into etcd's responses.

use coordination::{KeyValue, OperationAnswer, RangeAnswer, Revision, TransactionAnswer};

use crate::grpc::to_i64;
use crate::wire::response_op::Response;
use crate::wire::{
    self, DeleteRangeResponse, PutResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse,
};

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

fn range(found: RangeAnswer, header: Option<ResponseHeader>) -> RangeResponse {
    RangeResponse {
        header,
        kvs: found.pairs.into_iter().map(to_wire_pair).collect(),
        more: found.has_more,
        count: to_i64(found.count),
    }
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

pub(super) fn delete(
    result: Option<OperationAnswer>,
    header: Option<ResponseHeader>,
) -> DeleteRangeResponse {
    let Some(OperationAnswer::Delete { count, previous }) = result else {
        return DeleteRangeResponse {
            header,
            ..DeleteRangeResponse::default()
        };
    };
    let prev_kvs = previous.into_iter().map(to_wire_pair).collect();
    DeleteRangeResponse {
        header,
        deleted: to_i64(count),
        prev_kvs,
    }
}

pub(super) fn transaction(done: TransactionAnswer, header: Option<ResponseHeader>) -> TxnResponse {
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
    TxnResponse {
        header,
        succeeded,
        responses: builder.take(usize::MAX),
    }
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
    /// Converts the next `count` results, which belong to the same transaction. A nested
    /// transaction's result is followed by those of its operations.
    fn take(&mut self, count: usize) -> Vec<ResponseOp> {
        let mut responses = Vec::new();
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
            let response = match result {
                OperationAnswer::Range(found) => Response::ResponseRange(range(found, header)),
                OperationAnswer::Put(_) => Response::ResponsePut(put(Some(result), header)),
                OperationAnswer::Delete { .. } => {
                    Response::ResponseDeleteRange(delete(Some(result), header))
                }
                OperationAnswer::Transaction { succeeded, answers } => {
                    Response::ResponseTxn(TxnResponse {
                        header: Some(ResponseHeader::default()),
                        succeeded,
                        responses: self.take(answers as usize),
                    })
                }
                // The store may gain operations that etcd's clients cannot request.
                _ => continue,
            };
            responses.push(ResponseOp {
                response: Some(response),
            });
        }
        responses
    }
}
