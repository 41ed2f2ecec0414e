//! Converts the store's results into etcd's responses.

use coordination::{KeyValue, OperationAnswer, RangeAnswer, Revision, TransactionAnswer};

use crate::member::signed;
use crate::wire::response_op::Response;
use crate::wire::{
    self, DeleteRangeResponse, PutResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse,
};

/// Converts a key-value pair into its protobuf message, without copying the value.
pub(crate) fn pair(pair: KeyValue) -> wire::KeyValue {
    wire::KeyValue {
        key: pair.key,
        create_revision: signed(pair.create_revision.0),
        mod_revision: signed(pair.mod_revision.0),
        version: signed(pair.version),
        value: pair.value,
        lease: pair.lease.map_or(0, |lease| lease.0),
    }
}

fn range(found: RangeAnswer, header: Option<ResponseHeader>) -> RangeResponse {
    RangeResponse {
        header,
        kvs: found.pairs.into_iter().map(pair).collect(),
        more: found.has_more,
        count: signed(found.count),
    }
}

pub(super) fn put(answer: Option<OperationAnswer>, header: Option<ResponseHeader>) -> PutResponse {
    let previous = if let Some(OperationAnswer::Put(previous)) = answer { previous } else { None };
    PutResponse { header, prev_kv: previous.map(pair) }
}

pub(super) fn delete(answer: Option<OperationAnswer>, header: Option<ResponseHeader>) -> DeleteRangeResponse {
    let Some(OperationAnswer::Delete { count, previous }) = answer else {
        return DeleteRangeResponse { header, ..DeleteRangeResponse::default() };
    };
    let prev_kvs = previous.into_iter().map(pair).collect();
    DeleteRangeResponse { header, deleted: signed(count), prev_kvs }
}

pub(super) fn transaction(done: TransactionAnswer, header: Option<ResponseHeader>) -> TxnResponse {
    let TransactionAnswer { revision, succeeded, answers } = done;
    let changes = answers.iter().any(is_change);
    let at = if changes { revision.prev() } else { revision };
    let mut answers = Answers { left: answers.into_iter(), at, last: revision };
    TxnResponse { header, succeeded, responses: answers.take(usize::MAX) }
}

fn is_change(answer: &OperationAnswer) -> bool {
    match answer {
        OperationAnswer::Put(_) => true,
        OperationAnswer::Delete { count, .. } => *count > 0,
        _ => false,
    }
}

/// Converts the flat list of a transaction's results into nested responses, each with the revision that its operation saw.
struct Answers {
    left: std::vec::IntoIter<OperationAnswer>,
    at: Revision,
    /// The revision of the transaction's own writes.
    last: Revision,
}

impl Answers {
    /// Converts the next `count` results, which belong to 1 transaction. A nested transaction's result is followed by those of its operations.
    fn take(&mut self, count: usize) -> Vec<ResponseOp> {
        let mut responses = Vec::new();
        let end = self.left.len().saturating_sub(count);
        while self.left.len() > end
            && let Some(answer) = self.left.next()
        {
            if is_change(&answer) {
                self.at = self.last;
            }
            let header = Some(ResponseHeader { revision: signed(self.at.0), ..ResponseHeader::default() });
            let response = match answer {
                OperationAnswer::Range(found) => Response::ResponseRange(range(found, header)),
                OperationAnswer::Put(_) => Response::ResponsePut(put(Some(answer), header)),
                OperationAnswer::Delete { .. } => Response::ResponseDeleteRange(delete(Some(answer), header)),
                OperationAnswer::Transaction { succeeded, answers } => Response::ResponseTxn(TxnResponse {
                    header: Some(ResponseHeader::default()),
                    succeeded,
                    responses: self.take(answers as usize),
                }),
                // The store may gain operations that etcd's clients cannot request.
                _ => continue,
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        responses
    }
}
