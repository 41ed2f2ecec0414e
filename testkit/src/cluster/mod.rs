//! The state of a simulated cluster: members, their disks and state machines, and the requests of
//! clients and operators.
//!
//! The [simulator](crate::simulator) changes this state, and the [checkers](crate::checkers) read
//! it. The simulator's module re-exports the types.

mod admin_requests;
mod disk;
mod history;
mod limits;
mod machine;
mod medium;
mod member;
mod sessions;

pub use admin_requests::{AdminRequestRecord, AdminRequests};
pub use disk::Disk;
pub(crate) use disk::{DiskImage, StartFailure};
pub use history::{History, Kind as OperationKind, Operation, Result as OperationResult};
pub(crate) use limits::Limits;
pub use machine::{KEYS, Ledger};
pub use medium::Medium;
pub use member::Member;
pub(crate) use member::{ClockError, MemberPosition, OpId, Running};
pub(crate) use sessions::IN_SESSION;
pub use sessions::{Request as SessionRequest, SessionRequests};

pub use crate::kernel::disk::DiskFault;
pub use crate::kernel::image::Image;
pub(crate) use crate::kernel::image::{Fingerprint, fingerprint};

/// A violation of a property.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The name of the property.
    pub property: &'static str,
    /// A description of the observed state.
    pub what: String,
}

/// Splits a snapshot into the node's part and the workload's part.
pub(crate) fn split_snapshot(snapshot: &[u8], has_workload: bool) -> (&[u8], &[u8]) {
    let both = snapshot.split_last_chunk().filter(|_| has_workload);
    let parts =
        both.and_then(|(both, length)| both.split_at_checked(u64::from_le_bytes(*length) as usize));
    parts.unwrap_or((snapshot, &[]))
}
