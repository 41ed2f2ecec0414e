//! [`TimedQuery`]: a query outside the log, for `kv client` and for the queries that [visit a
//! range](Query::visits_range) of keys.
//!
//! A range query runs on a copy of the store, beside the writes. It stays out of the log even if an
//! expiry is undecided, because every replica would evaluate it between two writes. Instead,
//! [`advance_log_time`] decides the expiry, and the query is repeated at log time.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate::machine::{DecodeBudget, Payload, PayloadError, SerdePayload};
use quorate::{Error, Node, Queryable, ReadLevel};
use tokio::task::spawn_blocking;

use crate::clock::wall_time;
use crate::protocol::reply::{Protocol, Reply};
use crate::server::backlog::{Backlog, ReplyCharge};
use crate::server::long_reply::query_charged;
use crate::state::command::{Command, Query, Response, Step};
use crate::state::store::Store;

/// Maximum number of keys that a query visits between two commands. For so few keys, another thread
/// would cost more than it saves.
pub(super) const INLINE_VISITS_MAX: usize = 1000;
/// The first byte of an encoded [`TimedQuery::AtLogTime`]. No encoded [`Query`] begins with it.
const AT_LOG_TIME: u8 = 0x7f;

/// A query, and the clock by which keys expire for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TimedQuery {
    /// A query that has no answer if a key has expired by the wall clock, but not yet by log time.
    /// Encoded as the plain query.
    AtWallTime(Query),
    /// A query that always has an answer. It must read a state that includes an
    /// [`advance_log_time`] of the same request.
    AtLogTime(Query),
}

impl Payload for TimedQuery {
    fn encode(&self, out: &mut BytesMut) -> Result<(), PayloadError> {
        let (Self::AtWallTime(query) | Self::AtLogTime(query)) = self;
        if matches!(self, Self::AtLogTime(_)) {
            out.put_u8(AT_LOG_TIME);
        }
        query.encode(out)
    }

    /// No log holds a `TimedQuery`, so the limits always apply.
    fn decode(bytes: Bytes) -> Result<Self, PayloadError> {
        let budget = DecodeBudget::new(bytes.len());
        Self::decode_limited(bytes, &budget)
    }

    fn decode_limited(mut bytes: Bytes, budget: &DecodeBudget) -> Result<Self, PayloadError> {
        if bytes.first() != Some(&AT_LOG_TIME) {
            return Query::decode_limited(bytes, budget).map(Self::AtWallTime);
        }
        bytes.advance(1);
        Query::decode_limited(bytes, budget).map(Self::AtLogTime)
    }
}

/// The command `query` and the gateway ask at wall time, so an undecided expiry answers `null`.
impl SerdePayload for TimedQuery {
    type Value = Query;

    fn from_serde(query: Query) -> Self {
        Self::AtWallTime(query)
    }

    fn as_serde(&self) -> &Query {
        let (Self::AtWallTime(query) | Self::AtLogTime(query)) = self;
        query
    }
}

impl Queryable for Store {
    type Query = TimedQuery;
    type Answer = Option<Response>;

    fn query(&self, query: TimedQuery) -> Option<Response> {
        match query {
            TimedQuery::AtWallTime(query) => self.evaluate(&query, wall_time()).ok(),
            TimedQuery::AtLogTime(query) => self.evaluate(&query, self.time).ok(),
        }
    }

    fn view_for(&self, query: &TimedQuery) -> Option<Self> {
        let (TimedQuery::AtWallTime(query) | TimedQuery::AtLogTime(query)) = query;
        let has_expired_keys = || {
            self.expiries
                .first()
                .is_some_and(|first| first <= self.time)
        };
        let is_slow = match query {
            Query::Keys(_) => true,
            Query::Scan { count, .. } if *count > INLINE_VISITS_MAX as u64 => true,
            query => query.visits_range() && has_expired_keys(),
        };
        (is_slow && self.keys.len() > INLINE_VISITS_MAX).then(|| self.clone())
    }
}

/// Returns a command that only advances log time.
pub(crate) fn advance_log_time() -> Command {
    Step::Query(Query::Exists(Vec::new())).into()
}

/// Evaluates a range query without delaying writes. Returns the reply, with any charge.
pub(crate) async fn read_range(
    node: &Node<Store>,
    level: ReadLevel,
    query: Query,
    backlog: &Arc<Backlog>,
) -> Result<(Reply, Option<ReplyCharge>), Error> {
    let at_wall_time = TimedQuery::AtWallTime(query.clone());
    let (mut response, mut charge) = query_charged(node, level, at_wall_time, backlog).await?;
    if response.is_none() {
        drop(charge);
        let (index, _) = node.propose_indexed(advance_log_time()).await?;
        let level = ReadLevel::AtLeast(index);
        (response, charge) =
            query_charged(node, level, TimedQuery::AtLogTime(query), backlog).await?;
    }
    let response = response.expect("no expiry is undecided at log time");
    let bytes = response.bytes();
    let reply = range_reply(response).await;
    if let Some(charge) = &mut charge {
        charge.resize(bytes);
    }
    Ok((reply, charge))
}

/// Converts the response to a range query. A long reply is encoded on another thread, because the
/// connections share the node's thread.
async fn range_reply(response: Response) -> Reply {
    let key_count = match &response {
        Response::Values(keys) => keys.len(),
        Response::Page { keys, .. } => keys.len(),
        _ => 0,
    };
    if key_count <= INLINE_VISITS_MAX {
        return response.into();
    }
    let encode = move || {
        let mut encoded = BytesMut::with_capacity(response.bytes());
        Reply::from(response).write(Protocol::Resp2, &mut encoded);
        Reply::Encoded(encoded.freeze())
    };
    spawn_blocking(encode)
        .await
        .unwrap_or_else(|error| Reply::error(format!("ERR cannot encode the reply: {error}")))
}

#[cfg(test)]
mod tests;
