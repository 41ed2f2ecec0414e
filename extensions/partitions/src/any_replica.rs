//! Calls of exports and imports to any replica of a group, with retries.

use std::sync::Arc;

use quorate_consensus_api::{GroupId, NodeId};
use quorate_node::internal::NodeInternals;
use quorate_retry::{Backoff, Failures, Retry, RetrySafety};

use crate::erased::ShardHandle;
use crate::error::Error;
use crate::map::Map;
use crate::retry::{FailedAttempt, failure_kind};
use crate::router::Router;
use crate::rpc::procedure::Procedure;
use crate::timer::{cancel_on, sleep};

impl Router {
    /// Runs `attempt` with the newest map, and again after each temporary failure, until
    /// `request_deadline`.
    pub(crate) async fn retry<T, F: Future<Output = Result<T, Error>>>(
        &self,
        safety: RetrySafety,
        attempt: impl Fn(Arc<Map>) -> F,
    ) -> Result<T, Error> {
        let context = &*self.context;
        let deadline = context.after(context.config.request_deadline);
        let mut retry = Retry::new(
            safety,
            deadline,
            Backoff::constant(context.config.probe_timeout / 8),
        );
        loop {
            let map = context
                .known_map(deadline)
                .await
                .map_err(|error| retry.failures.final_error(error))?;
            let delay = match attempt(map).await {
                Ok(output) => return Ok(output),
                Err(error) => retry.record(failure_kind(&error), error, context.clock.now())?,
            };
            sleep(&*context.clock, delay).await;
        }
    }

    /// Executes `request` on the first host of `group` that can serve it, and returns that host
    /// with the response. The request may take up to `change_deadline`, as long as the host
    /// responds to probes.
    pub(crate) async fn call_any_replica<P: Procedure + Clone>(
        &self,
        map: &Map,
        group: GroupId,
        request: P,
    ) -> Result<(NodeId, P::Output), Error> {
        let context = &*self.context;
        let mut hosts = map
            .placement(group)
            .map_or_else(Vec::new, |placement| placement.replicas().collect());
        hosts.sort_by_cached_key(|host| (*host != context.id, context.rpc.is_suspected(*host)));
        let mut failures = Failures::new(RetrySafety::AtMostOnce);
        for host in hosts {
            let call = self.attempt_call(
                host,
                request.clone(),
                context.after(context.config.change_deadline),
            );
            let outcome = if host == context.id {
                Some(call.await)
            } else {
                cancel_on(self.wait_until_unreachable(host, group), call).await
            };
            let silent = || {
                let error = Error::unavailable(format!("host {host} does not respond"));
                Err(FailedAttempt::without_response(error))
            };
            match outcome.unwrap_or_else(silent) {
                Ok(output) => return Ok((host, output)),
                Err(FailedAttempt { kind, error }) => failures.record(kind, error)?,
            }
        }
        Err(failures
            .error()
            .unwrap_or_else(|| Error::unavailable(format!("the map has no group {group}"))))
    }

    /// Returns this host's replica of `group`, if it knows a leader.
    pub(crate) fn replica_with_leader(&self, group: GroupId) -> Result<ShardHandle, Error> {
        let replica = self
            .context
            .replica(group)
            .filter(|replica| replica.coordinator().is_some());
        replica.ok_or_else(|| {
            Error::unavailable(format!(
                "host {} has no leader of group {group}",
                self.context.id
            ))
        })
    }
}
