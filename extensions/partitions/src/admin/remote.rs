//! [`RemoteHosts`]: sends the requests of an operator to the client ports of some hosts.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use client::{ClientCredentials, ExtensionClient};
use consensus_api::Error as ClientError;
use node::SystemClock;

use crate::admin::protocol::AdminRequest;
use crate::error::Error;
use crate::timer::{sleep, unless};

/// Timeout of a repeatable request, after which the next host is asked. Other requests end at the host's `change_deadline`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The part of a listener's refusal that says that it has no partitions.
const NOT_SERVED: &str = "it does not serve \"partitions-admin\"";
/// The reason of the error for a listener without partitions.
pub(super) const NO_PARTITIONS: &str = "the endpoint serves no partitions; check the address, and that the service calls `serve` or `listen` of its partitions";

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
        let mut best = (0, Error::refused("no host is given; configure at least 1 address"));
        for (position, host) in self.hosts.iter().enumerate().cycle().skip(first).take(self.hosts.len()) {
            let response = if request.is_repeatable() {
                let timed_out = Err(ClientError::OutcomeUnknown { reason: "the host has not responded" });
                unless(sleep(&self.clock, RESPONSE_TIMEOUT), host.call(request)).await.unwrap_or(timed_out)
            } else {
                host.call(request).await
            };
            let failure = match response {
                Ok(Err(error @ (Error::Stopped | Error::Unavailable { .. }))) => (3, error),
                Ok(result) => {
                    self.preferred.store(position, Ordering::Relaxed);
                    return result;
                }
                Err(error) if error.is_unreachable() => {
                    (1 + u8::from(error.is_handshake_failure()), unreachable(&error))
                }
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
}

fn unreachable(error: &ClientError) -> Error {
    let reason = error.to_string();
    let reason = reason.strip_suffix("; it did not happen").unwrap_or(&reason);
    match error.is_handshake_failure() {
        _ if reason.contains(NOT_SERVED) => Error::refused(NO_PARTITIONS),
        true => Error::refused(reason),
        false => Error::unavailable(reason),
    }
}
