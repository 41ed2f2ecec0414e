//! The encodings that a replica stores in entries, hard states and snapshots.
//!
//! Stored bytes never change. Each module here reads what any release has written, and returns a
//! type that says what the bytes mean. No other code mentions a reserved value.
//!
//! A new feature gets its own entry kind, and a member uses it only once the agreed
//! [`ClusterVersion`](crate::ClusterVersion) includes it.

pub(crate) mod admin_sequence;
pub(crate) mod agreement;
pub(crate) mod hard_state;
pub(crate) mod request_header;
pub(crate) mod reserved_sessions;
pub(crate) mod snapshot_header;
pub(crate) mod unique_session;
