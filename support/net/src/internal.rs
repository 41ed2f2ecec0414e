//! Items that only quorate's own crates use. They may change in any release.

pub use crate::auth::{
    Changes, Fingerprints, Grant, Guarded, PasswordFile, PasswordFormat, PasswordList, Ranking,
    ReloadFailures, Revocation,
};
pub use crate::budget::{
    LoadShedder, MemoryShares, RequestBudget, RequestCharge, RequestPermit, ResponseBudget,
    ResponsePermit, SMALL_BYTES_MAX, STALL_TIMEOUT,
};
#[cfg(feature = "tls")]
pub use crate::port::members_authority_signs_clients;
pub use crate::port::{
    AcceptLoop, Admission, ConnectionLimit, ConnectionTasks, Evicted, Exposure, Port, PortListener,
    PortRule, PortTask, is_loopback,
};
