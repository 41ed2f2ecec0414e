//! Items that only quorate's own crates use. They may change in any release.

pub use crate::legacy::reserved_sessions::InternalRequest;
pub use crate::legacy::unique_session::SessionIdKind;

pub use crate::legacy::texts::{CauseWithRemedy, ForcibleRefusal, Incompatibility, StopCause};
pub use crate::log_field::log_field;
