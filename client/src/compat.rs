//! [`ClientOptions`]: a client's timeouts. [`ClientPortOptions`]: the limits of a member's client listener.

use std::time::Duration;

/// Options of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientOptions {
    /// The timeout of a request, retries on all members included. 30 s by default. After it, a command whose outcome is unknown ends as
    /// [`OutcomeUnknown`](consensus_api::Error::OutcomeUnknown).
    #[doc(alias = "timeout")]
    pub deadline: Duration,
    /// The timeout of one attempt. 7 s by default: a little more than a node's own `request_deadline`.
    #[doc(alias = "timeout")]
    pub attempt_max: Duration,
    /// The first backoff after a failed attempt; it doubles up to a second. 20 ms by default. There is none after an unreachable or
    /// removed member, unless all members are.
    #[doc(alias = "backoff")]
    pub pause: Duration,
    /// The replicas forget the session after this idle time; the client then opens another. 1 h by default; at most 7 days. If a
    /// session expires before its first command arrives, the client asks for a longer time.
    #[doc(alias = "session timeout")]
    pub session_idle_max: Duration,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(30),
            attempt_max: Duration::from_secs(7),
            pause: Duration::from_millis(20),
            session_idle_max: Duration::from_secs(60 * 60),
        }
    }
}

pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Limits of a client listener, for programs that set every field. That is why no field can be added here:
/// [`ClientListenerConfig`](crate::ClientListenerConfig) has all options, with their ranges.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientPortOptions {
    /// The most connections. Further ones are refused with a reason. 1024 by default.
    pub connections_max: usize,
    /// The most concurrent requests of one connection; more wait in the socket. 128 by default.
    pub requests_max: usize,
    /// The memory of all requests under way; more wait in their sockets. Half of it is for requests over 64 KiB. A request takes its
    /// share once it is received completely, or 64 KiB of it are. 64 MiB by default.
    pub bytes_max: usize,
    /// The memory of all answers that clients have not read yet. Half of it is for answers over 64 KiB. An answer whose half is used up
    /// is dropped, and its client retries. 64 MiB by default.
    pub answers_bytes_max: usize,
    /// The idle timeout: a connection without requests for this long is closed. 10 min by default.
    #[doc(alias("idle timeout", "keepalive"))]
    pub idle_max: Duration,
    /// The timeout of each of these steps: the greeting, the first 64 KiB of a request once it has begun, the rest of it, and writing one
    /// answer. 10 s by default.
    #[doc(alias = "timeout")]
    pub frame_max: Duration,
}
