//! [`RemoteHosts`]: sends the requests of an operator to the client ports of some hosts.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use client::{ClientCredentials, ExtensionClient};
use consensus_api::Error as ClientError;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use node::SystemClock;

use crate::admin::protocol::AdminRequest;
use crate::error::Error;
use crate::timer::{sleep, unless};

/// Timeout of a repeatable request, after which the next host is asked. Other requests end at the host's `change_deadline`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The reason of the error for a listener without partitions.
const NO_PARTITIONS: &str = "the endpoint serves no partitions; check the address, and that the service calls `serve` or `listen` of its partitions";
const NO_HOST: &str = "no host is given; configure at least 1 address";

/// The client ports of some hosts.
#[derive(Debug)]
pub(super) struct RemoteHosts {
    hosts: Vec<ExtensionClient<AdminRequest>>,
    /// The position of the host that has responded last.
    preferred: AtomicUsize,
    clock: SystemClock,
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

    /// Tries the hosts in order. A change goes to the next host only if it certainly had no effect.
    pub(super) async fn call(&self, request: &AdminRequest) -> Result<Bytes, Error> {
        let first = self.preferred.load(Ordering::Relaxed);
        // Each error has a rank, so that an address at which nothing listens does not hide a more informative error.
        let mut best = (0, Error::refused(NO_HOST));
        for (position, host) in self.hosts.iter().enumerate().cycle().skip(first).take(self.hosts.len()) {
            let response = if request.is_repeatable() {
                self.within_timeout(host.call(request)).await
            } else {
                host.call(request).await
            };
            let failure = match response {
                Ok(Err(error @ (Error::Stopped | Error::Unavailable { .. }))) => (3, error),
                Ok(result) => {
                    self.preferred.store(position, Ordering::Relaxed);
                    return result;
                }
                Err(error) if error.is_handshake_failure() => {
                    let lacks_partitions = self.within_timeout(host.is_served()).await == Ok(false);
                    (
                        2,
                        Error::refused(if lacks_partitions {
                            NO_PARTITIONS.to_owned()
                        } else {
                            cause_of(error)
                        }),
                    )
                }
                Err(error) if error.is_unreachable() => (1, Error::unavailable(cause_of(error))),
                Err(ClientError::OutcomeUnknown { reason }) if request.is_repeatable() => {
                    (2, Error::unavailable(reason))
                }
                Err(error) => return Err(error.into()),
            };
            if failure.0 > best.0 {
                best = failure;
            }
        }
        Err(best.1)
    }

    /// Returns true if any host serves partitions, and false if the hosts that respond serve none. Fails if no host responds.
    pub(super) async fn serve_partitions(&self) -> Result<bool, Error> {
        let mut responses: FuturesUnordered<_> =
            self.hosts.iter().map(|host| self.within_timeout(host.is_served())).collect();
        let mut outcome = Err(Error::refused(NO_HOST));
        while let Some(response) = responses.next().await {
            match response {
                Ok(true) => return Ok(true),
                Ok(false) => outcome = Ok(false),
                Err(error) => outcome = outcome.map_err(|_| Error::unavailable(cause_of(error))),
            }
        }
        outcome
    }

    async fn within_timeout<T>(
        &self,
        call: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let timed_out = Err(ClientError::OutcomeUnknown { reason: "the host has not responded" });
        unless(sleep(&self.clock, RESPONSE_TIMEOUT), call).await.unwrap_or(timed_out)
    }
}

/// Returns the cause of an error, without the statement about its effect.
fn cause_of(error: ClientError) -> String {
    match error {
        ClientError::Stopped { cause } => cause.to_string(),
        ClientError::OutcomeUnknown { reason } => reason.to_owned(),
        other => other.to_string(),
    }
}
