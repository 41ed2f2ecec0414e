//! Building blocks of the gRPC services: message framing and encoding, etcd's errors, and call
//! metrics.

pub(crate) mod framing;
pub(crate) mod key_value;
pub(crate) mod methods;
pub(crate) mod metrics;
pub(crate) mod status;
mod traffic;

/// Converts to the `int64` of etcd's messages, saturating.
pub(crate) fn to_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
