//! [`Event`]: a change of one key.

use std::sync::Arc;

use crate::key_value::KeyValue;

/// A change of one key, with what was there before.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    /// The key after the change. After a delete it has only the key and, as `mod_revision`, the revision of the delete.
    pub now: Arc<KeyValue>,
    /// The key before the change, unless the change created it.
    pub before: Option<Arc<KeyValue>>,
    /// Whether the key was deleted.
    pub is_delete: bool,
}

impl Event {
    /// The bytes of the key and its value before the change.
    pub(crate) fn bytes_before(&self) -> u64 {
        self.before.as_ref().map_or(0, |before| before.bytes())
    }
}
