//! [`Session`]: the client side of a session, which allocates the sequence numbers of commands.

use std::sync::Mutex;

use consensus_api::SessionId;
use tokio::sync::Notify;

use crate::connection::lock;
use crate::sequences::Sequences;

/// An open session, shared by the commands in flight.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) id: SessionId,
    sequences: Mutex<Sequences>,
    /// Notified when a command finishes, which may advance the window.
    room: Notify,
}

/// A sequence number that is in use until this is dropped.
#[derive(Debug)]
pub(crate) struct SequenceGuard<'a> {
    pub(crate) sequence: u64,
    session: &'a Session,
}

impl Session {
    pub(crate) fn new(id: SessionId) -> Self {
        Self { id, sequences: Mutex::default(), room: Notify::new() }
    }

    /// Allocates a sequence number, waiting while the window is full.
    pub(crate) async fn number(&self) -> SequenceGuard<'_> {
        loop {
            let freed = self.room.notified();
            if let Some(sequence) = lock(&self.sequences).take() {
                return SequenceGuard { sequence, session: self };
            }
            freed.await;
        }
    }

    /// Returns the number below which all commands are finished or abandoned, so that the replicas can drop their cached responses.
    pub(crate) fn acknowledged(&self) -> u64 {
        lock(&self.sequences).lowest_outstanding()
    }
}

impl Drop for SequenceGuard<'_> {
    fn drop(&mut self) {
        lock(&self.session.sequences).done(self.sequence);
        self.session.room.notify_waiters();
    }
}
