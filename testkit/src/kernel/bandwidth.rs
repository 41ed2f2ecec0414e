//! [`Bandwidth`]: the time that frames take on a thin link.
//!
//! As with the TCP transport, a link has one connection for the control lane and the data lane, one
//! for snapshots, and one for large frames. A connection sends one frame after the other: a frame
//! that is in the buffer of a socket cannot be overtaken. The connections do not slow each other.

use std::time::Duration;

use quorate_consensus_api::Lane;

/// The rate of one direction between two nodes, and the backlog of each connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bandwidth {
    bytes_per_second: u64,
    /// For each connection, the time at which its last frame has left the sender.
    busy_until: [Duration; 3],
}

impl Bandwidth {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second: bytes_per_second.max(1),
            busy_until: [Duration::ZERO; 3],
        }
    }

    /// Returns the time that `bytes` bytes take on an idle connection.
    pub(crate) const fn duration_of(&self, bytes: usize) -> Duration {
        Duration::from_micros(bytes as u64 * 1_000_000 / self.bytes_per_second)
    }

    /// Queues a frame of `bytes` bytes. Returns the time at which it has left the sender.
    pub(super) fn transmit(&mut self, now: Duration, route: Route, bytes: usize) -> Duration {
        let connection = match route {
            Route::Lane(Lane::Control | Lane::Data) => 0,
            Route::Lane(Lane::Bulk) => 1,
            Route::LargePath => 2,
        };
        let end = self.busy_until[connection].max(now) + self.duration_of(bytes);
        self.busy_until[connection] = end;
        end
    }
}

/// The way that a frame takes to its receiver.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Route {
    Lane(Lane),
    /// The path of [`send_large`](quorate_consensus_api::Transport::send_large).
    LargePath,
}
