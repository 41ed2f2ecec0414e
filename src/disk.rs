//! A state in an embedded database: implement [`DiskStateMachine`], and give the node an
//! [`OnDisk`].

#[doc(inline)]
pub use node::{
    ApplyBatch, Cancellation, DigestView, DiskError, DiskQueryable, DiskSnapshot, DiskStateMachine,
    Export, OnDisk, RowDigest,
};
