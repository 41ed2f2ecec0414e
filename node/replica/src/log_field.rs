//! [`log_field`]: a node ID as the field of a log line or of a span.

use quorate_consensus_api::NodeId;
use quorate_text::are_node_ids_hexadecimal;
use tracing::field::{Value, display};

/// Returns `node` as the value of a field. It is a number, also in a JSON line, unless the process
/// shows node IDs in hexadecimal.
pub fn log_field(node: NodeId) -> Box<dyn Value> {
    if are_node_ids_hexadecimal() {
        Box::new(display(node))
    } else {
        Box::new(node.0)
    }
}
