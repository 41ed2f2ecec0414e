//! [`Options`]: the limits and timeouts of the transport as they were first released.

use std::time::Duration;

/// Limits and timeouts, for programs that set every field. That is why no field can be added here: [`TcpConfig`](crate::TcpConfig) has
/// all options, with their ranges.
///
/// ```
/// use quorate_transport_tcp::Options;
/// let options = Options { frame_bytes_max: 4 << 20, ..Options::default() };
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Options {
    /// The largest frame that this node sends, head and body together; it accepts larger ones. Default 16 MiB, at most 64 MiB.
    pub frame_bytes_max: usize,
    /// The most bytes queued in the control lane to one peer. Default 4 MiB.
    pub control_queue_bytes_max: usize,
    /// The most bytes queued in the data lane to one peer. Default 64 MiB.
    pub data_queue_bytes_max: usize,
    /// The most bytes queued in the bulk lane to one peer. Default 64 MiB.
    pub bulk_queue_bytes_max: usize,
    /// The rate limit of the bulk lane to one peer, so that a snapshot leaves bandwidth for the other lanes. At least 64 KiB. Default
    /// `None`: no limit.
    pub bulk_bytes_per_second_max: Option<u64>,
    /// The most received bytes that this node has not processed yet, for each of a peer's two connections, reconnections included. Beyond
    /// that it stops reading from the socket. One frame may exceed it. Default 32 MiB.
    pub inbox_bytes_max: usize,
    /// The most bytes in one write, for which a control frame may have to wait; one frame may exceed it. Default 256 KiB.
    pub write_bytes_max: usize,
    /// The timeout of one dial: resolving, connecting and the handshake together. The addresses of a name share it. Default 5 s.
    #[doc(alias = "connect timeout")]
    pub dial_wait_max: Duration,
    /// The timeout of the handshake on an accepted connection. Default 5 s.
    #[doc(alias = "handshake timeout")]
    pub handshake_wait_max: Duration,
    /// The most accepted connections with an unfinished handshake. One more, and the oldest is dropped. Default 64.
    pub handshakes_max: usize,
    /// The first backoff bound: the second attempt to connect comes after half of this on average. The bound doubles from there. Default
    /// 10 ms.
    #[doc(alias = "backoff")]
    pub reconnect_wait_min: Duration,
    /// The longest backoff between two attempts to connect. Default 1 s.
    #[doc(alias = "backoff")]
    pub reconnect_wait_max: Duration,
    /// The idle timeout: a connection without any sign of life for this long is closed. Pings go out four times as often. A node whose
    /// inbox is full for this long looks dead to its peers. Default 10 s; use the same value on all nodes.
    #[doc(alias("idle timeout", "keepalive"))]
    pub silence_max: Duration,
}
