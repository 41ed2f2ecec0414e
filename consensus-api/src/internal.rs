//! Items for the other crates of quorate. They may change in any release.

pub use crate::explanation::{Explain, Explanation};
pub use crate::legacy::{Corruption, CorruptionRemedy, LostResponse};
pub use crate::primitives::display::{are_node_ids_hexadecimal, show_node_ids_in_hexadecimal};
