//! [`RemoteConfig`]: the options of a remote client, each with its default and its range.

use std::time::Duration;

use quorate_options::options;

options! {
    /// The options of a [`RemotePartitions`](crate::RemotePartitions).
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct RemoteConfig {
        /// Timeout of a request, including all retries on all hosts. Also the timeout of
        /// connecting.
        request_timeout: Duration = [30 s] in [2 ms ..= 1_000_000 days],
        /// Time after which the client tries another host. The timeout doubles each time that it
        /// expires for the same request.
        attempt_timeout: Duration = [3 s] in [1 ms ..= 24 h],
        /// Interval at which the client fetches a newer map, looks for new hosts, and probes the
        /// hosts that have failed.
        refresh_interval: Duration = [2 s] in [1 ms ..= 24 h],
    }
}
