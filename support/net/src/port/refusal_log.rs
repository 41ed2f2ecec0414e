//! [`RefusalLog`]: logs the refused handshakes of a port, with a rate limit.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;

use quorate_lock::lock;
use tracing::{debug, warn};

use crate::log_throttle::LogThrottle;
use crate::printable;

/// Maximum number of pairs of source address and cause that are logged in an hour.
const SUBJECTS_MAX: usize = 256;

/// The log of a port's refused handshakes. Each pair of source IP address and cause is a subject of
/// a [`LogThrottle`].
#[derive(Debug)]
pub struct RefusalLog {
    port: &'static str,
    throttle: Mutex<LogThrottle<(Option<IpAddr>, &'static str)>>,
}

impl RefusalLog {
    /// Creates the log of `port`, which is a noun phrase such as "the client port".
    pub fn new(port: &'static str) -> Self {
        Self {
            port,
            throttle: Mutex::new(LogThrottle::new(SUBJECTS_MAX)),
        }
    }

    /// Logs a refusal. `cause` is the category for the rate limit. `reason` states the fault and
    /// the remedy, and may hold untrusted text.
    pub fn record(&self, from: Option<SocketAddr>, cause: &'static str, reason: &str) {
        let subject = (from.map(|address| address.ip()), cause);
        let report = lock(&self.throttle).may_log(subject);
        let from = from.map_or_else(
            || "an unknown address".to_owned(),
            |address| address.to_string(),
        );
        let port = self.port;
        let reason = printable(reason);
        match report {
            Some(0) => warn!("{port} refused a connection from {from}: {reason}"),
            Some(withheld) => {
                warn!(
                    "{port} refused a connection from {from}: {reason} ({withheld} more since the last such line)"
                );
            }
            None => debug!("{port} refused a connection from {from}: {reason}"),
        }
    }

    /// Logs a failed TLS handshake on an accepted connection. A client that merely disconnects, as
    /// a TCP probe does, is not a refusal.
    pub fn record_tls(&self, from: Option<SocketAddr>, error: &io::Error) {
        use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        #[cfg(feature = "tls")]
        if let Some((cause, reason)) = crate::tls::explain(error) {
            return self.record(from, cause, &reason);
        }
        if matches!(
            error.kind(),
            BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
        ) {
            debug!(
                "a client of {} disconnected during the TLS handshake: {error}",
                self.port
            );
        } else {
            self.record(
                from,
                "tls",
                &format!("its TLS handshake failed: {error}; connect with TLS 1.3"),
            );
        }
    }
}
