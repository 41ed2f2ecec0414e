//! [`ClientConfig`]: the timeouts and the backoff of a client.

use std::time::Duration;

use quorate_options::options;

options! {
    /// Timeouts and backoff of a [`Client`](crate::Client).
    ///
    /// ```
    /// # use std::time::Duration;
    /// use quorate::config::ClientConfig;
    /// let config = ClientConfig::default().request_timeout(Duration::from_secs(5));
    /// ```
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ClientConfig {
        /// Timeout of a request, including retries on all nodes. A command whose outcome is still
        /// unknown then fails with [`OutcomeUnknown`](quorate_consensus_api::Error::OutcomeUnknown).
        request_timeout: Duration = [30 s] in [1 ms ..],
        /// Timeout of a single attempt. Should be a little longer than the nodes' own
        /// `request_timeout`. After half of this time, the client also sends a command of up to
        /// 64 KiB to the next node.
        attempt_timeout: Duration = [7 s] in [1 ms ..],
        /// Initial backoff after a failed attempt; doubles up to 1 s. There is no backoff after an
        /// unreachable or removed member, unless all members are unavailable.
        backoff: Duration = [20 ms] in [1 ms ..],
        /// Idle time after which the replicas expire the session; the client then opens a new
        /// session. The replicas allow at most 7 days. If a session expires before its first
        /// command arrives, the client requests a longer timeout.
        session_timeout: Duration = [1 h] in [1 ms ..],
    }
}
