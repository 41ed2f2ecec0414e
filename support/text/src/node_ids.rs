//! The notation of node IDs in the messages of this process.

use std::sync::atomic::{AtomicBool, Ordering};

/// Whether this process shows node IDs in hexadecimal.
static ARE_NODE_IDS_HEXADECIMAL: AtomicBool = AtomicBool::new(false);

/// Makes all messages of this process show node IDs in hexadecimal, as etcd's tools do. A program
/// calls this before it starts a node.
///
/// The setting changes the `Display` of `NodeId`. So a name, a label or the input of a digest
/// must be formatted from the number `NodeId::0`.
pub fn show_node_ids_in_hexadecimal() {
    ARE_NODE_IDS_HEXADECIMAL.store(true, Ordering::Relaxed);
}

/// Returns whether [`show_node_ids_in_hexadecimal`] was called.
pub fn are_node_ids_hexadecimal() -> bool {
    ARE_NODE_IDS_HEXADECIMAL.load(Ordering::Relaxed)
}
