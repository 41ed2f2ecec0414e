//! Many groups in one process, which share a log storage and a transport.
//!
//! [`Host`] has all methods. The alias [`quorate::Host`](crate::Host) sets its type parameter `D`,
//! the default engine of the groups' nodes, to `AutoEngine`, or to `NoEngine` in a build without an
//! engine. The parameter `E`, the engine that all groups run, defaults to the same.

#[doc(inline)]
pub use consensus_api::GroupId;
#[doc(inline)]
pub use node::{GroupBuilder, Host, HostBuilder, HostChannel, HostStatus};
#[cfg(feature = "file")]
#[doc(inline)]
pub use storage_file::SharedFileLog;
