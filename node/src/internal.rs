//! Items that only the crates of quorate use. They may change in any release.

pub use crate::metrics::exposition::{Exposition, Family};
pub use crate::metrics::histogram::{Buckets, Histogram};

pub use replica::internal::{CauseWithRemedy, ForcibleRefusal, Incompatibility};

pub use crate::host::group_transport::RegistrationError;
