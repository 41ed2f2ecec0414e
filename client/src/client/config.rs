//! [`ClientConfig`]: the timeouts and the backoff of a client.

use std::time::Duration;

use consensus_api::options;

options! {
    /// Timeouts and backoff of a [`Client`](crate::Client).
    ///
    /// ```
    /// # use std::time::Duration;
    /// use quorate_client::ClientConfig;
    /// let config = ClientConfig::default().request_timeout(Duration::from_secs(5));
    /// ```
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ClientConfig {
        /// Timeout of a request, including retries on all nodes. A command whose outcome is still
        /// unknown then fails with [`OutcomeUnknown`](consensus_api::Error::OutcomeUnknown). Set by
        /// [`request_timeout`](Self::request_timeout).
        deadline: Duration = [30 s] in [1 ms ..],
        /// Timeout of a single attempt. Should be a little longer than the nodes' own
        /// `request_timeout`. After half of this time, the client also sends a command of up to
        /// 64 KiB to the next node. Set by [`attempt_timeout`](Self::attempt_timeout).
        attempt_max: Duration = [7 s] in [1 ms ..],
        /// Initial backoff after a failed attempt; doubles up to 1 s. There is no backoff after an
        /// unreachable or removed member, unless all members are unavailable. Set by
        /// [`backoff`](Self::backoff).
        pause: Duration = [20 ms] in [1 ms ..],
        /// Idle time after which the replicas expire the session; the client then opens a new
        /// session. The replicas allow at most 7 days. If a session expires before its first
        /// command arrives, the client requests a longer timeout. Set by
        /// [`session_timeout`](Self::session_timeout).
        session_idle_max: Duration = [1 h] in [1 ms ..],
    }
}

impl ClientConfig {
    /// Sets [`deadline`](Self#structfield.deadline), the timeout of a request including retries.
    #[must_use]
    pub fn request_timeout(self, timeout: Duration) -> Self {
        self.deadline(timeout)
    }

    /// Sets [`attempt_max`](Self#structfield.attempt_max), the timeout of a single attempt.
    #[must_use]
    pub fn attempt_timeout(self, timeout: Duration) -> Self {
        self.attempt_max(timeout)
    }

    /// Sets [`pause`](Self#structfield.pause), the initial backoff after a failed attempt.
    #[must_use]
    pub fn backoff(self, backoff: Duration) -> Self {
        self.pause(backoff)
    }

    /// Sets [`session_idle_max`](Self#structfield.session_idle_max), the idle time after which the
    /// session expires.
    #[must_use]
    pub fn session_timeout(self, timeout: Duration) -> Self {
        self.session_idle_max(timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alternative_setters_set_their_fields() {
        let [deadline, attempt_max, pause, session_idle_max] =
            [1, 2, 3, 4].map(Duration::from_secs);
        let config = ClientConfig::default()
            .request_timeout(deadline)
            .attempt_timeout(attempt_max)
            .backoff(pause)
            .session_timeout(session_idle_max);
        assert_eq!(
            config,
            ClientConfig {
                deadline,
                attempt_max,
                pause,
                session_idle_max
            }
        );
    }
}
