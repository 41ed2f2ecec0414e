//! [`Endpoint`]: how a client reaches a member. [`InProcess`] is the endpoint of a node in the same
//! process.

use std::sync::Arc;

use async_trait::async_trait;
use quorate_consensus_api::{Error, NodeId, Queryable, SessionOp};
use quorate_node::Node;

use crate::keyed::run_keyed;
use crate::protocol::message::{Reply, Request};
use crate::protocol::schema::ClientSchema;
use crate::query::run_query;

/// A client's channel to a member. If a request may have been applied although its reply was lost,
/// the error must be [`Error::OutcomeUnknown`]. Any other error means that the request was
/// certainly not applied.
#[async_trait]
pub trait Endpoint: Send + Sync + 'static {
    /// Sends a request and waits for the reply.
    ///
    /// # Errors
    /// The [`Error`] of this attempt.
    async fn ask(&self, request: Request) -> Result<Reply, Error>;

    /// Sends a request of a client with the types of `schema`. The default calls
    /// [`ask`](Self::ask). [`Remote`](crate::Remote) first compares `schema` with the member's
    /// schema, so an endpoint that wraps it should forward this method.
    ///
    /// # Errors
    /// The errors of [`ask`](Self::ask), and of [`ClientSchema::check`].
    async fn ask_checked(
        &self,
        request: Request,
        schema: &Arc<ClientSchema>,
    ) -> Result<Reply, Error> {
        let _ = schema;
        self.ask(request).await
    }

    /// Returns the leader, as far as this endpoint knows.
    fn leader(&self) -> Option<NodeId>;

    /// Returns why there is no leader, and the remedy, if the member's last reply included a
    /// reason.
    fn why_no_leader(&self) -> Option<String> {
        None
    }

    /// Returns whether the member has rejected the client's credentials or its cluster name, and
    /// has never admitted the client. A request fails at once if that is true of all endpoints.
    fn rejects_new_client(&self) -> bool {
        false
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
        nodes
            .into_iter()
            .map(|node| -> (_, Arc<dyn Endpoint>) { (node.id(), Arc::new(Self::new(node))) })
    }
}

#[async_trait]
impl<S: Queryable, D: 'static> Endpoint for InProcess<S, D> {
    async fn ask(&self, request: Request) -> Result<Reply, Error> {
        execute(&self.0, request).await
    }

    fn leader(&self) -> Option<NodeId> {
        self.0.known_leader()
    }

    fn why_no_leader(&self) -> Option<String> {
        self.0.status().why_no_leader()
    }
}

/// Executes `request` on `node`.
async fn execute<S: Queryable, D>(node: &Node<S, D>, request: Request) -> Result<Reply, Error> {
    match request {
        Request::Session { op, command } => {
            let (index, response) = match op {
                SessionOp::Open { idle_max_ms } => node.open_session(idle_max_ms).await?,
                op => node.propose_in_session(op, command).await?,
            };
            Ok(Reply::Session(index, response))
        }
        Request::Query { level, query } => {
            run_query(node, level, query, Ok).await.map(Reply::Query)
        }
        Request::Keyed { key, command } => {
            let (index, answer) = run_keyed(node, key, command).await?;
            Ok(Reply::Keyed(index, answer))
        }
    }
}
