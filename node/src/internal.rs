//! Items for the other crates of quorate. They may change in any release.

pub use replica::internal::{CauseWithRemedy, ForcibleRefusal, Incompatibility};

pub use crate::host::group_transport::RegistrationError;
