//! Items for the other crates of quorate. They may change in any release.

pub use crate::legacy::texts::{CauseWithRemedy, ForcibleRefusal, Incompatibility, StopCause};
pub use crate::log_field::log_field;
