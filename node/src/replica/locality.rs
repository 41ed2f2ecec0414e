//! Spares a replica of a busy host the cache misses that would take most of its turn.

use bytes::BytesMut;
use consensus_api::Engine;
use consensus_api::prefetch::prefetch_start;

use crate::replica::Replica;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Asks the processor for what a write needs outside of this value.
    #[inline]
    pub(crate) fn prefetch_parts(&self) {
        self.engine.membership().prefetch_parts();
        self.engine.prefetch_parts();
        self.requests.proposals.prefetch_parts();
        self.log.cache.prefetch_end();
    }

    /// The same for what those parts point to.
    #[inline]
    pub(crate) fn prefetch_next_entry(&self) {
        if let Some(entry) = self.log.cache.get(self.apply.queue.next()) {
            prefetch_start(&*entry.body);
        }
    }

    /// At the end of a turn. The allocator hands these buffers to the next group, while they are still in the processor's cache.
    #[inline]
    pub(crate) fn free_buffers(&mut self) {
        self.cx.scratch = BytesMut::new();
        free(&mut self.cx.frames);
        free(&mut self.effects.sends);
        free(&mut self.effects.proposals);
        free(&mut self.out.apply);
        free(&mut self.buffers.sent);
        self.buffers.entries = Vec::new();
    }

    /// A leader frees the entries that it has applied, and sent to all members. If one is lost on its way, it is read from the log.
    pub(super) fn evict_sent(&mut self) {
        let mut followers = Vec::new();
        self.engine.progress(&mut followers);
        let needed_here = self.apply.queue.next().min(self.log.writes.first_undurable());
        self.log.cache.evict(followers.iter().map(|follower| follower.next).fold(needed_here, Ord::min));
        self.log.blocks.free_buffers();
    }
}

/// Frees a buffer if it is empty.
#[inline]
pub(crate) fn free<T>(buffer: &mut Vec<T>) {
    if buffer.is_empty() {
        *buffer = Vec::new();
    }
}
