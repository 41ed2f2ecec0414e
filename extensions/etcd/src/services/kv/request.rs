//! Validates etcd's requests, and converts them into the store's queries and transactions.

use bytes::Bytes;
use quorate::ReadLevel;
use quorate_coordination::{
    Condition, Delete, Detail, Direction, KeyRange, LeaseId, OrderBy, Property, Put, RangeQuery,
    Relation, Revision, Transaction,
};
use tonic::Status;

use crate::grpc::status::{INVALID_SORT, KEY_NOT_FOUND, LEASE_PROVIDED, NO_KEY, VALUE_PROVIDED};
use crate::member::LOCAL;
use crate::wire::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::wire::range_request::{SortOrder, SortTarget};
use crate::wire::request_op::Request;
use crate::wire::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};

/// Converts `key` and `range_end` into a range. An empty `range_end` means the single `key`, and
/// the single byte 0 means no upper bound.
pub(crate) fn key_range(key: Bytes, range_end: Bytes) -> Result<KeyRange, Status> {
    Ok(match &*range_end {
        _ if key.is_empty() => return Err(Status::invalid_argument(NO_KEY)),
        [] => KeyRange::key(key),
        [0] => KeyRange::starting_at(key),
        _ => KeyRange::between(key, range_end),
    })
}

/// Validates a range request, and converts it into a query of the store.
pub(super) fn query(request: &RangeRequest) -> Result<RangeQuery, Status> {
    let invalid_sort = |_| Status::invalid_argument(INVALID_SORT);
    let order = SortOrder::try_from(request.sort_order).map_err(invalid_sort)?;
    let target = SortTarget::try_from(request.sort_target).map_err(invalid_sort)?;
    let mut query = RangeQuery::new(key_range(request.key.clone(), request.range_end.clone())?);
    if let Some(revision) = positive(request.revision) {
        query = query.at(Revision(revision));
    }
    if let Some(limit) = positive(request.limit) {
        query = query.limit(limit);
    }
    let by = match target {
        SortTarget::Key => OrderBy::Key,
        SortTarget::Version => OrderBy::Version,
        SortTarget::Create => OrderBy::CreateRevision,
        SortTarget::Mod => OrderBy::ModRevision,
        SortTarget::Value => OrderBy::Value,
    };
    let direction = if order == SortOrder::Descend {
        Direction::Descending
    } else {
        Direction::Ascending
    };
    query = query.order(by, direction);
    let (first, last) = revisions(request.min_mod_revision, request.max_mod_revision);
    query = query.put_within(first, last);
    let (first, last) = revisions(request.min_create_revision, request.max_create_revision);
    query = query.created_within(first, last);
    Ok(match (request.count_only, request.keys_only) {
        (true, _) => query.detail(Detail::Count),
        (_, true) => query.detail(Detail::WithoutValues),
        _ => query,
    })
}

fn positive(number: i64) -> Option<u64> {
    u64::try_from(number).ok().filter(|number| *number > 0)
}

/// Converts a revision filter into inclusive bounds. Zero means unbounded, and a negative `max`
/// matches nothing.
fn revisions(min: i64, max: i64) -> (Revision, Revision) {
    let last = if max == 0 {
        u64::MAX
    } else {
        max.try_into().unwrap_or_default()
    };
    (Revision(min.try_into().unwrap_or_default()), Revision(last))
}

pub(super) fn put(request: PutRequest) -> Result<Put, Status> {
    let refused = |text| Err(Status::invalid_argument(text));
    if request.key.is_empty() {
        return refused(NO_KEY);
    }
    if request.ignore_value && !request.value.is_empty() {
        return refused(VALUE_PROVIDED);
    }
    if request.ignore_lease && request.lease != 0 {
        return refused(LEASE_PROVIDED);
    }
    let mut put = Put::new(request.key, request.value);
    if request.ignore_value {
        put = put.keep_value();
    }
    if request.ignore_lease {
        put = put.keep_lease();
    } else if request.lease != 0 {
        put = put.lease(LeaseId(request.lease));
    }
    Ok(if request.prev_kv {
        put.return_previous()
    } else {
        put
    })
}

pub(super) fn delete(request: DeleteRangeRequest) -> Result<Delete, Status> {
    let delete = Delete::new(key_range(request.key, request.range_end)?);
    Ok(if request.prev_kv {
        delete.return_previous()
    } else {
        delete
    })
}

/// Converts a transaction. The recursion is bounded, because decoded messages nest at most 100
/// levels deep.
pub(super) fn transaction(request: TxnRequest) -> Result<Transaction, Status> {
    let mut transaction = Transaction::new();
    for compare in request.compare {
        transaction = transaction.when(condition(compare)?);
    }
    for operation in request.success {
        transaction = match operation_of(operation)? {
            Request::RequestRange(range) => transaction.then(query(&range)?),
            Request::RequestPut(request) => transaction.then(put(request)?),
            Request::RequestDeleteRange(request) => transaction.then(delete(request)?),
            Request::RequestTxn(inner) => transaction.then_transaction(self::transaction(inner)?),
        };
    }
    for operation in request.failure {
        transaction = match operation_of(operation)? {
            Request::RequestRange(range) => transaction.otherwise(query(&range)?),
            Request::RequestPut(request) => transaction.otherwise(put(request)?),
            Request::RequestDeleteRange(request) => transaction.otherwise(delete(request)?),
            Request::RequestTxn(inner) => {
                transaction.otherwise_transaction(self::transaction(inner)?)
            }
        };
    }
    Ok(transaction)
}

/// Returns the read level of a read-only transaction: local if all its reads are serializable.
/// Returns `None` if the transaction writes.
pub(super) fn read_level(request: &TxnRequest) -> Option<ReadLevel> {
    let mut transactions = vec![request];
    let mut reads = Vec::new();
    while let Some(transaction) = transactions.pop() {
        for operation in transaction.success.iter().chain(&transaction.failure) {
            match &operation.request {
                Some(Request::RequestRange(range)) => reads.push(range.serializable),
                Some(Request::RequestTxn(inner)) => transactions.push(inner),
                _ => return None,
            }
        }
    }
    let is_local = !reads.is_empty() && !reads.contains(&false);
    Some(if is_local {
        LOCAL
    } else {
        ReadLevel::Linearizable
    })
}

fn operation_of(operation: RequestOp) -> Result<Request, Status> {
    operation
        .request
        .ok_or_else(|| Status::invalid_argument(KEY_NOT_FOUND))
}

fn condition(compare: Compare) -> Result<Condition, Status> {
    let unknown = |_| Status::invalid_argument("etcdserver: invalid comparison");
    let relation = match CompareResult::try_from(compare.result).map_err(unknown)? {
        CompareResult::Equal => Relation::Equal,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
        CompareResult::NotEqual => Relation::NotEqual,
    };
    // An operand that is missing or belongs to another target counts as 0 or empty.
    let property = match (
        CompareTarget::try_from(compare.target).map_err(unknown)?,
        compare.target_union,
    ) {
        (CompareTarget::Version, Some(TargetUnion::Version(number))) => Property::Version(number),
        (CompareTarget::Version, _) => Property::Version(0),
        (CompareTarget::Create, Some(TargetUnion::CreateRevision(number))) => {
            Property::CreateRevision(number)
        }
        (CompareTarget::Create, _) => Property::CreateRevision(0),
        (CompareTarget::Mod, Some(TargetUnion::ModRevision(number))) => {
            Property::ModRevision(number)
        }
        (CompareTarget::Mod, _) => Property::ModRevision(0),
        (CompareTarget::Lease, Some(TargetUnion::Lease(number))) => Property::Lease(number),
        (CompareTarget::Lease, _) => Property::Lease(0),
        (CompareTarget::Value, Some(TargetUnion::Value(value))) => Property::Value(value),
        (CompareTarget::Value, _) => Property::Value(Bytes::new()),
    };
    Ok(Condition::new(
        key_range(compare.key, compare.range_end)?,
        relation,
        property,
    ))
}
