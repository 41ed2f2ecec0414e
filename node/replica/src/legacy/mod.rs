//! Features that are encoded in reserved values of older formats.
//!
//! Members of different releases run side by side during an upgrade. These features were given
//! bytes that an older member accepts and ignores, or rejects safely. Logs hold those bytes and
//! released members send them, so they never change. Each module here converts between the bytes
//! and a type that says what they mean. No other code mentions a reserved value.
//!
//! **Add nothing to this module.** A new feature gets its own entry kind or its own message, and a
//! member uses it only once the agreed [`ClusterVersion`](crate::ClusterVersion) includes it.

pub(crate) mod admin_sequence;
pub(crate) mod agreement;
pub(crate) mod clock_query;
pub(crate) mod forced_membership;
pub(crate) mod hard_state;
pub(crate) mod reserved_sessions;
pub(crate) mod reserved_stores;
pub(crate) mod unique_session;
