//! Items that only quorate's own crates use. They may change in any release.

pub use node::internal::Utc;

pub use crate::backup::format::{Header, Reader, Record, Writer};
pub use crate::backup::restore::{Records, RestoreTarget};
pub use crate::map::stored::holds_map;
pub use crate::map_manager::is_log_of_recovered_map;
pub use crate::remote::host_channel::HostChannel;
