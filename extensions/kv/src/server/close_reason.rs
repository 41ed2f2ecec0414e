//! [`CloseReason`]: why the server has closed the connection of a client.

use std::io;

use thiserror::Error;

/// The reason why a connection ended abnormally.
#[derive(Debug, Error)]
pub(crate) enum CloseReason {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(
        "it read no replies for a minute; make it read while it sends, or raise --answers-bytes-max for long pipelines"
    )]
    Stalled,
    #[error(
        "it held memory for commands that was scarce, and transferred less than 64 KiB in 2 s; send smaller commands and transactions, or raise the memory limit"
    )]
    HoldsMemory,
    #[error("it did not complete the TLS handshake and authenticate within 10 s")]
    Unauthenticated,
    #[error(
        "it had not completed the TLS handshake or authenticated, and was evicted for a new client; --connections-max is the limit"
    )]
    Evicted,
    #[error("a reload has removed its password; give it a password that this member accepts")]
    Revoked,
    #[error(
        "it sent an HTTP request: a web page may have tried to send commands from the browser of somebody in this network"
    )]
    Http,
}
