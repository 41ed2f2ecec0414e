//! [`TcpConfig`]: the limits and timeouts of the transport, each with its default and its range.

use std::time::Duration;

use quorate_consensus_api::OptionError;
use quorate_options::options;

options! {
    /// Limits and timeouts of the [`Tcp`](crate::Tcp) transport. Start from the default and change
    /// what you need:
    ///
    /// ```
    /// use quorate::config::TcpConfig;
    /// let config = TcpConfig::default().frame_bytes_max(4 << 20);
    /// ```
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct TcpConfig {
        /// Maximum size in bytes of a frame that this node creates, head and body together. The
        /// node accepts and forwards frames of other nodes up to 64 MiB. A node needs at
        /// least 64 KiB.
        frame_bytes_max: usize = [16 MiB] in [1 ..= 64 MiB],
        /// Capacity in bytes of the control lane's queue per peer. A single frame is always
        /// accepted, and so are 64 KiB.
        control_queue_bytes_max: usize = [4 MiB] in [0 ..],
        /// Capacity in bytes of the data lane's queue per peer, and of the queue for large frames.
        /// A single frame is always accepted.
        data_queue_bytes_max: usize = [64 MiB] in [0 ..],
        /// Capacity in bytes of the bulk lane's queue per peer. A single frame is always accepted.
        bulk_queue_bytes_max: usize = [64 MiB] in [0 ..],
        /// Rate limit of the bulk lane per peer, so that a snapshot leaves bandwidth for the other
        /// lanes. Unlimited if not set.
        bulk_bytes_per_second_max: Option<u64> = [None] in [64 KiB ..],
        /// Maximum number of received bytes that this node has not processed yet, for each of a
        /// peer's three connections, across reconnects. At the limit the node stops reading from
        /// the socket. A single frame may exceed the limit.
        inbox_bytes_max: usize = [32 MiB] in [1 ..],
        /// Maximum number of bytes per write, which bounds the wait of a control frame. A single
        /// frame may exceed the limit.
        write_bytes_max: usize = [256 KiB] in [1 ..],
        /// Connect timeout, which covers name resolution, connecting and the handshake. The
        /// addresses of a name share this time.
        connect_timeout: Duration = [5 s] in [1 ms ..= 24 h],
        /// Timeout of the handshake on an accepted connection.
        handshake_timeout: Duration = [5 s] in [1 ms ..= 24 h],
        /// Maximum number of accepted connections with an unfinished handshake. Beyond the limit,
        /// the oldest connection is closed.
        handshakes_max: usize = [64] in [1 ..],
        /// Initial bound of the reconnect backoff. Each delay is random up to the bound, which
        /// doubles after each attempt.
        backoff_min: Duration = [10 ms] in [1 ms ..= 24 h],
        /// Maximum reconnect backoff; at least `backoff_min`.
        backoff_max: Duration = [1 s] in [1 ms ..= 24 h],
        /// Idle timeout: a connection without activity from the peer for this duration is closed.
        /// Four pings are sent per timeout. A node whose inbox stays full for this duration appears
        /// dead to its peers. Use the same value on all nodes.
        idle_timeout: Duration = [10 s] in [1 ms ..= 24 h],
    }
    fits Self::check_backoff;
}

impl TcpConfig {
    fn check_backoff(&self) -> Result<(), OptionError> {
        let min = self.backoff_min;
        let max = self.backoff_max;
        if max < min {
            let problem = format!("is {max:?}; it must not be below backoff_min, which is {min:?}");
            return Err(OptionError::new("backoff_max", problem));
        }
        Ok(())
    }
}
