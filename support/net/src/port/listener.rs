//! [`PortListener`]: accepts the connections of a port, and logs the problems of that port.

use std::fmt::Display;

use tracing::{debug, warn};

use crate::byte_stream::ByteStream;
use crate::log_throttle::LogThrottle;
use crate::port::incoming::Incoming;

/// Maximum number of different errors of a listener that are logged in an hour.
const LOGGED_ERRORS_MAX: usize = 8;

/// The listener of a port. It retries after errors, such as too many open files, with the backoff
/// of [`Incoming`], and logs them with a rate limit.
#[derive(Debug)]
pub struct PortListener {
    /// The name of the port in log lines.
    port: &'static str,
    incoming: Incoming,
    /// Rate limit for errors, by their text.
    errors: LogThrottle<String>,
    /// Rate limit for evictions, which errors must not use up.
    evictions: LogThrottle<()>,
}

impl PortListener {
    /// Creates the listener of `port`, which is a noun phrase such as "the client port".
    pub fn new(port: &'static str, incoming: Incoming) -> Self {
        Self {
            port,
            incoming,
            errors: LogThrottle::new(LOGGED_ERRORS_MAX),
            evictions: LogThrottle::new(1),
        }
    }

    /// Waits for the next connection. Never returns once the source has ended. Cancel safe.
    pub async fn accept(&mut self) -> ByteStream {
        loop {
            let error = match self.incoming.accept().await {
                Ok(stream) => return stream,
                Err(error) => error,
            };
            // The end is reported only once, so earlier errors must not throttle it.
            let withheld = if self.incoming.has_ended() {
                Some(0)
            } else {
                self.errors.may_log(error.to_string())
            };
            self.log(
                withheld,
                &format_args!("cannot accept a connection: {error}"),
            );
        }
    }

    /// Logs that a connection was closed to make room for a new connection.
    pub(crate) fn log_eviction(&mut self) {
        let withheld = self.evictions.may_log(());
        self.log(
            withheld,
            &"too many connections are waiting: each new connection closes the oldest",
        );
    }

    /// Logs a problem. `withheld` is the result of [`LogThrottle::may_log`].
    fn log(&self, withheld: Option<u64>, reason: &dyn Display) {
        let port = self.port;
        if let Some(withheld) = withheld {
            warn!(withheld, "listener error at {port}: {reason}");
        } else {
            debug!("listener error at {port}: {reason}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::time::Duration;

    use futures::stream;
    use quorate_test_base::captured_log::CapturedLog;
    use tokio::io::duplex;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeated_error_is_logged_once_and_accept_continues() {
        let log = CapturedLog::start();
        let errors = (0..20).map(|_| Err(io::Error::other("no files")));
        let connections = stream::iter(errors.chain([Ok(duplex(1).0)]));
        PortListener::new("the port", Incoming::new(connections))
            .accept()
            .await;
        assert_eq!(
            log.count("listener error at the port: cannot accept a connection: no files"),
            1
        );
    }

    #[tokio::test(start_paused = true)]
    async fn end_of_source_is_logged_beyond_rate_limit() {
        let log = CapturedLog::start();
        let errors =
            (0..20).map(|number| Err::<ByteStream, _>(io::Error::other(format!("error {number}"))));
        let mut listener = PortListener::new("the port", Incoming::new(stream::iter(errors)));
        timeout(Duration::from_secs(60), listener.accept())
            .await
            .unwrap_err();
        assert_eq!(log.count("connection: error"), LOGGED_ERRORS_MAX);
        assert_eq!(log.count("has ended"), 1);
    }
}
