//! [`RefusalLog`]: logs the refused handshakes of a port, with a rate limit.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;

use quorate_lock::lock;
use tracing::{debug, warn};

use crate::log_throttle::LogThrottle;
use crate::printable;
#[cfg(feature = "tls")]
use crate::tls::AcceptError;

/// Maximum number of pairs of source address and cause that are logged in an hour.
const SUBJECTS_MAX: usize = 256;

/// A function that returns the cause and the reason of a failed TLS handshake, if it knows them.
type Explain = fn(&io::Error) -> Option<(&'static str, String)>;

/// The log of a port's refused handshakes. Each pair of source IP address and cause is a subject of
/// a [`LogThrottle`].
#[derive(Debug)]
pub struct RefusalLog {
    port: &'static str,
    explain: Explain,
    throttle: Mutex<LogThrottle<(Option<IpAddr>, &'static str)>>,
}

impl RefusalLog {
    /// Creates the log of `port`, which is a noun phrase such as "the client port".
    pub fn new(port: &'static str) -> Self {
        Self {
            port,
            explain: |_| None,
            throttle: Mutex::new(LogThrottle::new(SUBJECTS_MAX)),
        }
    }

    /// Adds the port's own explanations of failed TLS handshakes, which take precedence.
    #[must_use]
    pub fn explaining(self, explain: Explain) -> Self {
        Self { explain, ..self }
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

    /// Logs `error` if it is a failed handshake, and returns its I/O error.
    #[cfg(feature = "tls")]
    pub fn record_accept(&self, error: AcceptError) -> io::Error {
        match error {
            AcceptError::Read(error) => error,
            AcceptError::Handshake(from, error) => {
                self.record_tls(from, &error);
                error
            }
        }
    }

    /// Logs a failed TLS handshake on an accepted connection. A client that merely disconnects, as
    /// a TCP probe does, is not a refusal.
    pub fn record_tls(&self, from: Option<SocketAddr>, error: &io::Error) {
        use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        let explained = (self.explain)(error);
        #[cfg(feature = "tls")]
        let explained = explained.or_else(|| crate::tls::explain(error));
        if let Some((cause, reason)) = explained {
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

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_test_base::captured_log::CapturedLog;

    #[test]
    fn explanation_of_port_is_logged() {
        let log = CapturedLog::start();
        let refusals = RefusalLog::new("the port").explaining(|_| Some(("name", "no name".into())));
        refusals.record_tls(None, &io::Error::other("refused"));
        assert_eq!(log.count("from an unknown address: no name"), 1);
    }
}
