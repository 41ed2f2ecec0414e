//! [`CloseReason`]: why a connection ended or could not be established.

use std::io;
use std::time::Duration;

use thiserror::Error;

use crate::frame::FrameError;
use crate::refusal::Refusal;

/// The reason why a connection ended or could not be established. In all cases the socket is
/// closed.
#[derive(Debug, Error)]
pub(crate) enum CloseReason {
    #[error("the address {address:?} cannot be resolved: {source}")]
    Unresolved { address: String, source: io::Error },
    #[error("the address {address:?} resolves to nothing")]
    NoAddress { address: String },
    #[error(transparent)]
    Io(io::Error),
    #[cfg(feature = "tls")]
    #[error("its TLS handshake failed: {error}")]
    Tls { error: io::Error },
    #[error("the other side closed the connection")]
    Closed,
    #[error("nothing was received for {} ms", idle_timeout.as_millis())]
    IdleTimeout { idle_timeout: Duration },
    #[error("no handshake within {} ms", wait_max.as_millis())]
    HandshakeTimeout { wait_max: Duration },
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("a newer connection has taken its place, or the peer was forgotten")]
    Superseded,
    #[error("the peer has another address now")]
    Moved,
    /// The peer has read all frames, so a new connection continues without a loss.
    #[error("a reload has changed the credentials")]
    Reloaded,
    #[error(
        "a reload has changed the credentials, and the peer did not end the connection in time"
    )]
    Revoked,
    /// This node refused the peer.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The peer refused this node.
    #[error("{reason}")]
    RefusedByPeer { code: u8, reason: String },
}

impl From<io::Error> for CloseReason {
    fn from(error: io::Error) -> Self {
        // TLS reports a closed TCP connection as `UnexpectedEof`; a plaintext stream returns 0
        // bytes instead.
        if error.kind() == io::ErrorKind::UnexpectedEof {
            Self::Closed
        } else {
            Self::Io(error)
        }
    }
}

impl CloseReason {
    /// Chooses which of two failed attempts to report. A refusal, which the operator must fix,
    /// takes precedence over an unreachable address.
    pub(crate) fn or(self, next: Self) -> Self {
        if matches!(self, Self::Refused(_) | Self::RefusedByPeer { .. }) {
            self
        } else {
            next
        }
    }

    /// Returns the category of the reason, which is the key for throttling log lines.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Unresolved { .. } | Self::NoAddress { .. } => "address",
            Self::Io(_) => "io",
            #[cfg(feature = "tls")]
            Self::Tls { .. } => "tls",
            Self::Closed | Self::Superseded | Self::Moved | Self::Reloaded | Self::Revoked => {
                "closed"
            }
            Self::IdleTimeout { .. } | Self::HandshakeTimeout { .. } => "silent",
            Self::Frame(_) => "frame",
            Self::Refused(_) | Self::RefusedByPeer { .. } => "refused",
        }
    }
}
