//! Charges the replies whose size grows with the store to the [`Backlog`], before they are built.
//!
//! These are the replies to KEYS and SCAN. Any other reply has a part for each argument of its
//! command, and shares its values with the store.

use std::sync::Arc;

use quorate::internal::NodeInternals;
use quorate::machine::Index;
use quorate::{Error, Node, Queryable, ReadLevel};

use crate::server::backlog::{Backlog, ReplyCharge};
use crate::server::query::{INLINE_VISITS_MAX, TimedQuery};
use crate::state::command::{Command, Query, Response, Step};
use crate::state::store::{RESPONSE_BYTES_MAX, Store};

/// The memory that building a reply takes, as a multiple of the size of its response: the response,
/// the parts of the reply, and its encoding.
const BUILD_FACTOR: usize = 3;

/// The result of a query, with the charge for its reply. The response is `None` if an expiry is
/// undecided.
pub(super) type Charged = (Option<Response>, Option<ReplyCharge>);

/// Evaluates a range query. Waits while its reply is long and the backlog is exhausted.
pub(super) async fn query_charged(
    node: &Node<Store>,
    level: ReadLevel,
    query: TimedQuery,
    backlog: &Arc<Backlog>,
) -> Result<Charged, Error> {
    let mut held = None;
    loop {
        let shared = backlog.clone();
        let evaluate = move |store: &Store, query| evaluate(store, query, held, &shared);
        match node.query_with(level, query.clone(), evaluate).await? {
            Ok(charged) => return Ok(charged),
            Err(bytes) => held = Some(backlog.charge(bytes).await),
        }
    }
}

/// Evaluates `query`, or returns the bytes that must be charged first. `held` is an earlier charge
/// for this query.
fn evaluate(
    store: &Store,
    query: TimedQuery,
    held: Option<ReplyCharge>,
    backlog: &Arc<Backlog>,
) -> Result<Charged, usize> {
    let (TimedQuery::AtWallTime(range) | TimedQuery::AtLogTime(range)) = &query;
    let (count, bytes) = match range {
        Query::Keys(pattern) => store.measure_keys(pattern),
        Query::Scan {
            cursor,
            pattern,
            count,
        } if *count > INLINE_VISITS_MAX as u64 => store.measure_page(*cursor, pattern, *count),
        _ => (0, 0),
    };
    if count <= INLINE_VISITS_MAX {
        return Ok((store.query(query), None));
    }
    let bytes = BUILD_FACTOR * bytes.min(RESPONSE_BYTES_MAX);
    let mut charge = held.or_else(|| backlog.try_charge(bytes)).ok_or(bytes)?;
    charge.resize(bytes);
    Ok((store.query(query), Some(charge)))
}

/// Returns whether the reply to a transaction with these steps grows with the store.
pub(super) fn lists_keys(steps: &[Step]) -> bool {
    let lists = |step: &Step| matches!(step, Step::Query(Query::Keys(_) | Query::Scan { .. }));
    steps.iter().any(lists)
}

/// Proposes a transaction that [lists keys](lists_keys). Waits for the charge of the largest
/// response first, because the size is known only once the transaction is applied.
pub(super) async fn transact_charged(
    node: &Node<Store>,
    transaction: Command,
    backlog: &Arc<Backlog>,
) -> Result<(Index, Response, ReplyCharge), Error> {
    let mut charge = backlog.charge(BUILD_FACTOR * RESPONSE_BYTES_MAX).await;
    let (index, response) = node.propose_indexed(transaction).await?;
    charge.resize(BUILD_FACTOR * response.bytes());
    Ok((index, response, charge))
}
