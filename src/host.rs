//! Many groups in one process, which share a log storage and a transport.
//!
//! [`Host`] has all methods. The alias [`quorate::Host`](crate::Host) sets its first type parameter.

#[doc(inline)]
pub use consensus_api::GroupId;
#[doc(inline)]
pub use node::{GroupBuilder, Host, HostBuilder, HostChannel, HostStatus};
#[cfg(feature = "file")]
#[doc(inline)]
pub use storage_file::SharedFileLog;
