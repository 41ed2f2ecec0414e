//! [`RemoteHosts`]: sends the requests of an operator to the client ports of some hosts.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate_client::{ClientCredentials, ExtensionClient};
use quorate_consensus_api::Error as ClientError;
use quorate_consensus_api::internal::Explain;
use quorate_node::SystemClock;
use quorate_retry::{FailureKind, Failures, RetrySafety};

use crate::admin::protocol::AdminRequest;
use crate::error::Error;
use crate::retry::remote_failure_kind;
use crate::timer::{cancel_on, sleep};

/// Timeout of a repeatable request, after which the next host is asked. Other requests end at the
/// host's `change_deadline`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The reason of the error for a listener without partitions.
const NO_PARTITIONS: &str = "the endpoint serves no partitions; check the address, and that the service calls `serve` or `listen` of its partitions";
const NO_HOST: &str = "no host is given; configure at least one address";

/// The client ports of some hosts.
#[derive(Debug)]
pub(super) struct RemoteHosts {
    hosts: Vec<ExtensionClient<AdminRequest>>,
    /// The position of the host that has responded last.
    preferred: AtomicUsize,
    pub(super) clock: SystemClock,
}

impl RemoteHosts {
    pub(super) fn new(
        cluster: &str,
        addresses: impl Iterator<Item = String>,
        credentials: &ClientCredentials,
    ) -> Self {
        let host = |address| ExtensionClient::new(cluster, [address], credentials.clone());
        Self {
            hosts: addresses.map(host).collect(),
            preferred: AtomicUsize::new(0),
            clock: SystemClock::new(),
        }
    }

    /// Tries the hosts in order. A change goes to the next host only if it is idempotent, or
    /// certainly had no effect.
    pub(super) async fn call(&self, request: &AdminRequest) -> Result<Bytes, Error> {
        let first = self.preferred.load(Ordering::Relaxed);
        let safety = request.retry_safety();
        let mut failures = Failures::new(safety);
        for (position, host) in self
            .hosts
            .iter()
            .enumerate()
            .cycle()
            .skip(first)
            .take(self.hosts.len())
        {
            let response = if request.is_repeatable() {
                self.within_timeout(host.call(request)).await
            } else {
                host.call(request).await
            };
            match response {
                Ok(Ok(result)) => {
                    self.preferred.store(position, Ordering::Relaxed);
                    return Ok(result);
                }
                Ok(Err(error)) => {
                    let recorded = failures.record(remote_failure_kind(&error), error);
                    if recorded.is_err() {
                        // The host has served the request, so it can serve the next request too.
                        self.preferred.store(position, Ordering::Relaxed);
                    }
                    recorded?;
                }
                Err(error) => {
                    let kind = FailureKind::of(&error);
                    let error = self.explain(host, error, safety).await;
                    failures.record(kind, error)?;
                }
            }
        }
        Err(failures.error().unwrap_or_else(|| Error::refused(NO_HOST)))
    }

    /// Converts the error of a call that got no response from the partitions of `host`.
    async fn explain(
        &self,
        host: &ExtensionClient<AdminRequest>,
        error: ClientError,
        safety: RetrySafety,
    ) -> Error {
        match FailureKind::of(&error) {
            FailureKind::HandshakeFailed => match self.within_timeout(host.is_served()).await {
                Ok(false) => Error::refused(NO_PARTITIONS),
                _ => Error::refused(cause_of(error)),
            },
            FailureKind::Unreachable => Error::unavailable(cause_of(error)),
            FailureKind::NoResponse if safety == RetrySafety::ReadOnly => {
                Error::unavailable(cause_of(error))
            }
            _ => error.into(),
        }
    }

    /// Returns true if any host serves partitions, and false if the hosts that respond serve none.
    /// Fails if no host responds.
    pub(super) async fn serve_partitions(&self) -> Result<bool, Error> {
        let mut responses: FuturesUnordered<_> = self
            .hosts
            .iter()
            .map(|host| self.within_timeout(host.is_served()))
            .collect();
        let mut has_any_responded = false;
        let mut failures = Failures::new(RetrySafety::ReadOnly);
        while let Some(response) = responses.next().await {
            match response {
                Ok(true) => return Ok(true),
                Ok(false) => has_any_responded = true,
                Err(error) => {
                    failures.remember(FailureKind::of(&error), Error::unavailable(cause_of(error)));
                }
            }
        }
        if has_any_responded {
            return Ok(false);
        }
        Err(failures.error().unwrap_or_else(|| Error::refused(NO_HOST)))
    }

    async fn within_timeout<T>(
        &self,
        call: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let timed_out = Err(ClientError::outcome_unknown("the host has not responded"));
        cancel_on(sleep(&self.clock, RESPONSE_TIMEOUT), call)
            .await
            .unwrap_or(timed_out)
    }
}

/// Returns the cause of an error, without the statement about its effect.
fn cause_of(error: ClientError) -> String {
    match error {
        ClientError::Stopped { cause } => cause.to_string(),
        ClientError::OutcomeUnknown { reason, .. } => reason.to_owned(),
        other if other.is_unreachable() => other.explain().cause,
        other => other.to_string(),
    }
}
