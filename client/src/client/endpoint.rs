//! [`Endpoint`]: how a client reaches a member. [`InProcess`] is the endpoint of a node in the same process.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use consensus_api::{Error, Index, NodeId, Payload, Queryable, SessionOp};
use node::{Node, ReadLevel, SessionAnswer};

use crate::panics::log_panic;

/// A client's request to a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// A request in a session: a command, or opening or closing the session.
    Session {
        /// The session operation.
        op: SessionOp,
        /// The encoded command. Empty when a session is opened or closed.
        command: Bytes,
    },
    /// A read-only query.
    Query {
        /// The read level.
        level: ReadLevel,
        /// The encoded query.
        query: Bytes,
    },
}

/// A member's reply to a [`Request`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// The reply to a session request: the index at which the request was applied, and its result.
    Session(Index, SessionAnswer),
    /// The encoded result of a query.
    Query(Bytes),
}

/// A client's channel to a member. If a request may have been applied although its reply was lost, the error must be
/// [`Error::OutcomeUnknown`]. Any other error means that the request was certainly not applied.
#[async_trait]
pub trait Endpoint: Send + Sync + 'static {
    /// Sends a request and waits for the reply.
    ///
    /// # Errors
    /// The [`Error`] of this attempt.
    async fn ask(&self, request: Request) -> Result<Reply, Error>;

    /// Returns the leader, as far as this endpoint knows.
    fn leader(&self) -> Option<NodeId>;

    /// Returns why there is no leader, and the remedy, if the member's last reply included a reason.
    fn why_no_leader(&self) -> Option<String> {
        None
    }
}

/// The [`Endpoint`] of a node in this process.
#[derive(Debug)]
pub struct InProcess<S: Queryable, D>(Node<S, D>);

impl<S: Queryable, D> InProcess<S, D> {
    /// Creates the endpoint of `node`.
    pub fn new(node: Node<S, D>) -> Self {
        Self(node)
    }

    /// Returns the endpoints of `nodes`, for [`Client::with_config`](crate::Client::with_config).
    pub fn members(
        nodes: impl IntoIterator<Item = Node<S, D>>,
    ) -> impl Iterator<Item = (NodeId, Arc<dyn Endpoint>)>
    where
        D: 'static,
    {
        nodes.into_iter().map(|node| -> (_, Arc<dyn Endpoint>) { (node.id(), Arc::new(Self::new(node))) })
    }
}

#[async_trait]
impl<S: Queryable, D: 'static> Endpoint for InProcess<S, D> {
    async fn ask(&self, request: Request) -> Result<Reply, Error> {
        answer(&self.0, request).await
    }

    fn leader(&self) -> Option<NodeId> {
        self.0.known_leader()
    }

    fn why_no_leader(&self) -> Option<String> {
        self.0.status().why_no_leader()
    }
}

pub(crate) const READ_PANICKED: &str = "the read panicked";

/// Executes `request` on `node`.
async fn answer<S: Queryable, D>(node: &Node<S, D>, request: Request) -> Result<Reply, Error> {
    match request {
        Request::Session { op, command } => {
            let (index, answer) = match op {
                SessionOp::Open { idle_max_ms } => node.open_session(idle_max_ms).await?,
                op => node.propose_in_session(op, command).await?,
            };
            Ok(Reply::Session(index, answer))
        }
        Request::Query { level, query } => run_query(node, level, query, Ok).await.map(Reply::Query),
    }
}

/// Runs a query, and passes the encoded result to `keep` before the node runs the next query.
pub(crate) async fn run_query<S: Queryable, D, T: Send + 'static>(
    node: &Node<S, D>,
    level: ReadLevel,
    query: Bytes,
    keep: impl FnOnce(Bytes) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let query = S::Query::decode(query)
        .map_err(|error| Error::Refused { reason: format!("the question does not decode: {error}") })?;
    // The node would catch a panic too, but would not log it.
    let read = |machine: &S| catch_unwind(AssertUnwindSafe(|| keep(encode(&machine.query(query))?)));
    node.read_at(level, read).await?.unwrap_or_else(|panic| {
        log_panic(&format!("a client's query on node {}", node.id()), &*panic);
        Err(Error::Refused { reason: READ_PANICKED.to_owned() })
    })
}

/// Encodes a command, a query or a query result.
pub(crate) fn encode(payload: &impl Payload) -> Result<Bytes, Error> {
    let mut bytes = BytesMut::new();
    payload.encode(&mut bytes).map_err(|error| Error::Refused { reason: error.to_string() })?;
    Ok(bytes.freeze())
}
