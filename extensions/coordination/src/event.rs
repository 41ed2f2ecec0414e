//! [`Event`]: a change of one key.

use std::sync::Arc;

use crate::key_value::KeyValue;

/// A change of a single key, with the previous value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    /// The key-value pair after the change. For a delete, only `key` and `mod_revision` (the
    /// revision of the delete) are set.
    pub now: Arc<KeyValue>,
    /// The key-value pair before the change. `None` if the change created the key, or if a
    /// compaction at the revision of the change has freed the pair.
    pub before: Option<Arc<KeyValue>>,
    /// Whether the key was deleted.
    pub is_delete: bool,
}

impl Event {
    /// Returns the size of the previous key and value, in bytes.
    pub(crate) fn bytes_before(&self) -> u64 {
        self.before.as_ref().map_or(0, |before| before.bytes())
    }
}
