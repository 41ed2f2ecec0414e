//! [`Session`]: the client's side of a session, with the numbers of its commands.

use std::sync::Mutex;

use consensus_api::SessionId;
use tokio::sync::Notify;

use crate::connection::lock;
use crate::sequences::Sequences;

#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) id: SessionId,
    sequences: Mutex<Sequences>,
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

    /// A number for a command. Waits until one is free.
    pub(crate) async fn number(&self) -> SequenceGuard<'_> {
        loop {
            let freed = self.room.notified();
            if let Some(sequence) = lock(&self.sequences).take() {
                return SequenceGuard { sequence, session: self };
            }
            freed.await;
        }
    }

    /// All commands below this number are finished or abandoned, so the replicas can forget their answers.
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
