//! The write path: the queue of submitted batches, group commit, segment rotation, and the
//! preallocation and recycling of segment files.

pub(crate) mod queue;
pub(crate) mod recycled;
pub(crate) mod spare;
pub(crate) mod write_group;
pub(crate) mod writer;
pub(crate) mod writer_thread;
