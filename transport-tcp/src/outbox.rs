//! [`Outbox`]: the frames queued for one connection.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

use quorate_consensus_api::{ConnectionState, Frame, Lane, SendError};
use quorate_lock::lock;
use tokio::sync::Notify;

use crate::config::TcpConfig;
use crate::frame::{HEADER_BYTES, MESSAGE_BYTES_MAX};

/// Memory overhead of a queued frame besides its head and body, so that empty frames are bounded
/// too.
const FRAME_COST_BYTES: usize = HEADER_BYTES + size_of::<Frame>();
const LANES: usize = 3;
/// Minimum capacity of the control lane, so that a large message does not displace the other
/// messages of the same engine step.
const CONTROL_QUEUE_BYTES_MIN: usize = 64 << 10;
const LANES_BY_PRIORITY: [Lane; LANES] = [Lane::Control, Lane::Data, Lane::Bulk];

/// The send queues between the node and a dialer: one queue per lane, bounded in bytes.
#[derive(Debug)]
pub(crate) struct Outbox {
    state: Mutex<State>,
    /// Notified when an empty outbox gets its first frame.
    ready: Notify,
    bytes_max: [usize; LANES],
}

/// The mutable state of an [`Outbox`].
#[derive(Debug)]
struct State {
    lanes: [Queue; LANES],
    is_ping_due: bool,
    /// The connection state. Frames are queued until the first attempt to connect has ended. While
    /// the peer is unreachable, frames are refused, because they would arrive stale.
    connection: ConnectionState,
    /// The largest frame that the peer accepts.
    frame_bytes_max: usize,
}

/// The queued frames of one lane, with their size in bytes including overhead.
#[derive(Debug, Default)]
struct Queue {
    frames: VecDeque<Frame>,
    bytes: usize,
}

impl State {
    fn is_empty(&self) -> bool {
        !self.is_ping_due && self.lanes.iter().all(|lane| lane.frames.is_empty())
    }
}

impl Outbox {
    pub(crate) fn new(config: &TcpConfig) -> Self {
        let state = State {
            lanes: Default::default(),
            is_ping_due: false,
            connection: ConnectionState::Untried,
            frame_bytes_max: MESSAGE_BYTES_MAX,
        };
        Self {
            state: Mutex::new(state),
            ready: Notify::new(),
            bytes_max: [
                config.control_queue_bytes_max.max(CONTROL_QUEUE_BYTES_MIN),
                config.data_queue_bytes_max,
                config.bulk_queue_bytes_max,
            ],
        }
    }

    /// Queues a frame. A frame for an unreachable peer is refused, so that the node does not wait
    /// for a response. The node may still consider the peer reachable, because a frame arrived
    /// after [`TransportEvent::Unreachable`](quorate_consensus_api::TransportEvent::Unreachable).
    pub(crate) fn try_push(&self, lane: Lane, frame: Frame) -> Result<(), SendError> {
        let mut state = self.state();
        if frame.len() > state.frame_bytes_max {
            return Err(SendError::TooLarge);
        }
        if state.connection == ConnectionState::Closed {
            return Err(SendError::Unreachable);
        }
        let queue = &mut state.lanes[lane as usize];
        let bytes = queue.bytes + FRAME_COST_BYTES + frame.len();
        // An empty queue accepts any frame of valid size; otherwise a large frame could never be
        // sent.
        if bytes > self.bytes_max[lane as usize] && !queue.frames.is_empty() {
            return Err(SendError::Full);
        }
        queue.bytes = bytes;
        let was_empty = state.is_empty();
        state.lanes[lane as usize].frames.push_back(frame);
        drop(state);
        if was_empty {
            self.ready.notify_one();
        }
        Ok(())
    }

    pub(crate) fn request_ping(&self) {
        self.state().is_ping_due = true;
        self.ready.notify_one();
    }

    /// Waits until a frame or a ping is queued.
    pub(crate) async fn wait_until_nonempty(&self) {
        while self.state().is_empty() {
            self.ready.notified().await;
        }
    }

    /// Waits until the outbox is not empty, and takes frames in priority order until `bytes_max` is
    /// reached. Returns whether a ping is due.
    pub(crate) async fn take(&self, frames: &mut Vec<(Lane, Frame)>, bytes_max: usize) -> bool {
        self.wait_until_nonempty().await;
        let mut state = self.state();
        let mut bytes = 0;
        for lane in LANES_BY_PRIORITY {
            let queue = &mut state.lanes[lane as usize];
            while bytes < bytes_max
                && let Some(frame) = queue.frames.pop_front()
            {
                let cost = FRAME_COST_BYTES + frame.len();
                queue.bytes -= cost;
                bytes += cost;
                frames.push((lane, frame));
            }
        }
        std::mem::take(&mut state.is_ping_due)
    }

    /// Marks the peer as reachable, with its frame size limit. Drops the queued frames that exceed
    /// the limit.
    pub(crate) fn open(&self, frame_bytes_max: usize) {
        let mut state = self.state();
        state.connection = ConnectionState::Open;
        state.frame_bytes_max = frame_bytes_max;
        for queue in &mut state.lanes {
            queue.frames.retain(|frame| frame.len() <= frame_bytes_max);
            queue.bytes = queue
                .frames
                .iter()
                .map(|frame| FRAME_COST_BYTES + frame.len())
                .sum();
        }
    }

    pub(crate) fn clear(&self) {
        let mut state = self.state();
        state.is_ping_due = false;
        state.lanes = Default::default();
    }

    /// Drops all queued frames and refuses new frames until [`open`](Self::open). Returns `false`
    /// if the outbox was already closed.
    pub(crate) fn close(&self) -> bool {
        let before = std::mem::replace(&mut self.state().connection, ConnectionState::Closed);
        self.clear();
        before != ConnectionState::Closed
    }

    pub(crate) fn connection_state(&self) -> ConnectionState {
        self.state().connection
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

#[cfg(test)]
mod tests;
