//! [`RemoteRoute`]: the [`Route`] of a table in another process.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_client::Permission;
use quorate_consensus_api::{GroupId, Time};
use quorate_partitions::internal::{HostChannel, RequestsUntil, remote_admin};
use quorate_partitions::{Error, PartitionsAdmin, RemotePartitions, Span};

use crate::protocol::{Answer, Command, Query, Reply, Step};
use crate::route::{Freshness, Route, TurnHost, span_in};
use crate::tablet::Tablet;
use crate::turn_protocol::{TurnRequest, TurnResponse};

/// Sends a coordinator's commands and queries to the client ports of the hosts.
pub(super) struct RemoteRoute(pub(super) RemotePartitions<Tablet>);

impl Route for RemoteRoute {
    fn group_of(&self, key: &[u8]) -> Option<GroupId> {
        self.0
            .map()
            .partition_of(key)
            .map(|partition| partition.group_after_split(key))
    }

    fn span_of(&self, key: &[u8]) -> Option<Span> {
        span_in(&self.0.map(), key)
    }

    fn admin(&self) -> Option<PartitionsAdmin> {
        remote_admin(&self.0)
    }

    fn led(&self) -> Vec<Bytes> {
        Vec::new()
    }

    fn turn_host(&self, key: &[u8]) -> Option<Arc<dyn TurnHost>> {
        Some(Arc::new(HostChannel::open(&self.0, key)?))
    }

    /// Sends the command at most once. After an unknown outcome the coordinator asks the primary
    /// partition.
    fn propose(&self, command: Command, deadline: Time) -> BoxFuture<'_, Result<Reply, Error>> {
        async move {
            // A client that may only read cannot resolve the locks that it finds. The coordinator
            // drops the resolutions and retries, and a host resolves the locks meanwhile.
            if self.0.permission() == Permission::Read && resolves_locks(&command) {
                let reason = "a key is locked, and this client may not resolve locks".to_owned();
                return Err(Error::Unavailable { reason });
            }
            self.0.propose_until(command, deadline).await
        }
        .boxed()
    }

    fn query(
        &self,
        query: Query,
        freshness: Freshness,
        deadline: Time,
    ) -> BoxFuture<'_, Result<Answer, Error>> {
        let is_stale = freshness == Freshness::Any;
        self.0.query_until(query, is_stale, deadline).boxed()
    }
}

impl TurnHost for HostChannel {
    fn request(
        &self,
        request: TurnRequest,
        deadline: Time,
    ) -> BoxFuture<'_, Result<TurnResponse, Error>> {
        self.call(request, deadline).boxed()
    }
}

/// Returns true if the command is part of the lock resolution that a reader starts.
fn resolves_locks(command: &Command) -> bool {
    match command.step {
        Step::Abort(_) | Step::Collect(_) => true,
        Step::Close { .. } => !command.resolutions.is_empty(),
        _ => false,
    }
}
