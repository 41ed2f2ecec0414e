//! Resolves a member's address, connects, and runs the handshake.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate_consensus_api::Error;
use quorate_net::{ByteStream, Dialer, Socket, printable};
use quorate_retry::{FailureKind, Failures, RetrySafety};
use tokio::time::{Instant, timeout, timeout_at};

use crate::client::credentials::ClientCredentials;
use crate::client::handshake::{HandshakeFailure, client_handshake};
use crate::client::identity::ClusterBinding;
use crate::protocol::keepalive::enable_keepalive_if_tcp;
use crate::protocol::wire::Destination;

const NO_RESPONSE: &str = "it does not respond";
/// Delay before the next address is tried in parallel: the connection attempt delay of RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// The member to connect to, and the client's credentials.
pub(crate) struct Target<'a> {
    pub(crate) address: &'a str,
    pub(crate) cluster: &'a str,
    pub(crate) destination: &'a Destination,
    pub(crate) credentials: &'a ClientCredentials,
    /// The cluster ID that the member must have, in addition to the name.
    pub(crate) binding: Option<&'a ClusterBinding>,
}

/// A failed attempt to connect.
#[derive(Debug)]
pub(crate) struct DialError {
    pub(crate) error: Error,
    /// Whether a member has rejected the client's credentials or its cluster name.
    pub(crate) is_rejection: bool,
}

impl From<Error> for DialError {
    fn from(error: Error) -> Self {
        Self {
            error,
            is_rejection: false,
        }
    }
}

/// Connects to `target` within `connect_timeout`.
pub(crate) async fn dial(
    target: Target<'_>,
    connect_timeout: Duration,
) -> Result<Socket<ByteStream>, DialError> {
    let Target {
        address,
        credentials,
        ..
    } = target;
    let deadline = Instant::now() + connect_timeout;
    let unreachable = |problem: &str| Error::unreachable(address, problem);
    let address = &credentials
        .dialer
        .check_address(address)
        .map_err(|problem| unreachable(&problem.0))?;
    let resolved = timeout(connect_timeout, credentials.dialer.resolve(address)).await;
    let resolved = resolved.map_err(|_| unreachable("its name is not resolved"))?;
    let resolved = resolved.map_err(|error| unreachable(&error.to_string()))?;
    Target { address, ..target }
        .connect_first(&resolved, deadline)
        .await
}

impl Target<'_> {
    /// Returns the first connection whose handshake succeeds. Attempts are staggered and overlap
    /// (Happy Eyeballs, RFC 8305), so a dead address neither hides later addresses nor adds much
    /// latency.
    async fn connect_first(
        &self,
        addresses: &[String],
        deadline: Instant,
    ) -> Result<Socket<ByteStream>, DialError> {
        let mut untried = addresses.iter();
        let mut handshakes = FuturesUnordered::new();
        let mut failures = Failures::new(RetrySafety::ReadOnly);
        let mut is_rejection = false;
        loop {
            if let Some(address) = untried.next() {
                handshakes.push(self.run_handshake(address));
            }
            let until = if untried.len() == 0 {
                deadline
            } else {
                deadline.min(Instant::now() + ATTEMPT_DELAY)
            };
            match timeout_at(until, handshakes.next()).await {
                Ok(Some(Ok(socket))) => return Ok(socket),
                Ok(Some(Err(failed))) => {
                    is_rejection |= failed.is_rejection;
                    failures.remember(FailureKind::of(&failed.error), failed.error);
                }
                Err(_) if Instant::now() < deadline => {}
                Ok(None) | Err(_) => break,
            }
        }
        let problem = if addresses.is_empty() {
            "its name has no address"
        } else {
            NO_RESPONSE
        };
        let error = failures
            .error()
            .unwrap_or_else(|| Error::unreachable(self.address, problem));
        Err(DialError {
            error,
            is_rejection,
        })
    }

    async fn run_handshake(&self, address: &str) -> Result<Socket<ByteStream>, DialError> {
        let dialled = self.credentials.dialer.dial(address).await;
        let stream =
            dialled.map_err(|error| Error::unreachable(self.address, &error.to_string()))?;
        enable_keepalive_if_tcp(&stream);
        let failed = |failure: HandshakeFailure| DialError {
            error: Error::handshake_failed(self.address, &printable(&failure.reason)),
            is_rejection: failure.is_rejection,
        };
        let socket = self
            .credentials
            .secure(stream, self.address)
            .await
            .map_err(|problem| failed(problem.into()))?;
        let mut socket = client_handshake(socket, self.cluster, self.destination, self.credentials)
            .await
            .map_err(failed)?;
        if let Some(binding) = self.binding {
            binding.check(&mut socket, self.address).await?;
        }
        Ok(socket)
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::protocol::wire::WELCOME;

    #[tokio::test]
    async fn dead_address_does_not_hide_live_address() {
        // The OS accepts connections on both listeners, but only the second completes the
        // handshake.
        let [dead, live] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = [&dead, &live].map(|listener| listener.local_addr().unwrap().to_string());
        live.set_nonblocking(true).unwrap();
        let live = tokio::net::TcpListener::from_std(live).unwrap();
        let handshake = tokio::spawn(async move {
            let (mut stream, _) = live.accept().await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
            stream.write_u8(WELCOME).await.unwrap();
            stream
        });
        // If the timeout were divided among the addresses, the test would time out.
        let deadline = Instant::now() + Duration::from_secs(3600);
        let credentials = ClientCredentials::default();
        let target = Target {
            address: &addresses[0],
            cluster: "counters",
            destination: &Destination::DEFAULT,
            credentials: &credentials,
            binding: None,
        };
        let socket = target.connect_first(&addresses, deadline);
        let socket = timeout(Duration::from_secs(10), socket)
            .await
            .expect("the live address is tried early")
            .unwrap();
        assert_eq!(
            socket.get_ref().remote_addr().unwrap().to_string(),
            addresses[1]
        );
        handshake.await.unwrap();
    }
}
