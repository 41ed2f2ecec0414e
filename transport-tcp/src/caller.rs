//! [`Caller`]: the remote address of an inbound connection.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

/// The remote address of an inbound connection, for messages to the operator. Only TCP connections
/// always have an address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Caller(pub(crate) Option<SocketAddr>);

impl Caller {
    /// Returns the key by which log lines are throttled. All callers without an address share a
    /// key.
    pub(crate) fn ip(self) -> Option<IpAddr> {
        self.0.map(|address| address.ip())
    }

    /// Returns the caller with its listening `port`, which identifies a process better than the
    /// source port. Port 0 means unknown.
    pub(crate) fn listening_on(self, port: u16) -> Self {
        Self(self.0.map(|source| {
            SocketAddr::new(
                source.ip().to_canonical(),
                if port == 0 { source.port() } else { port },
            )
        }))
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(address) => address.fmt(f),
            None => f.write_str("an unknown address"),
        }
    }
}
