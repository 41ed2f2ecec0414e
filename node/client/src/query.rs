//! Runs a client's query on a node, for the TCP server and for the in-process endpoint.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use quorate_consensus_api::{Error, Queryable};
use quorate_node::internal::{NodeInternals, decode_request};
use quorate_node::{Node, ReadLevel};

use crate::panics::log_panic;
use crate::protocol::message::encode;

pub(crate) const READ_PANICKED: &str = "the read panicked";

/// Runs a query, and passes the encoded result to `keep` on the thread that ran the query.
pub(crate) async fn run_query<S: Queryable, D, T: Send + 'static>(
    node: &Node<S, D>,
    level: ReadLevel,
    query: Bytes,
    keep: impl FnOnce(Bytes) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let (query, decoded_bytes) = decode_request("query", query)?;
    let permit = node.reserve_decoded(decoded_bytes)?;
    // The node would catch a panic too, but would not log it.
    let read = |machine: &S, query| {
        let _permit = permit;
        catch_unwind(AssertUnwindSafe(|| keep(encode(&machine.query(query))?)))
    };
    node.query_with(level, query, read)
        .await?
        .unwrap_or_else(|panic| {
            log_panic(&format!("a client's query on node {}", node.id()), &*panic);
            Err(Error::Refused {
                reason: READ_PANICKED.to_owned(),
            })
        })
}
