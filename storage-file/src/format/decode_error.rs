//! [`DecodeError`]: why the bytes of a batch or of an operation do not decode.
//!
//! A *batch* is a sequence of operations under one header in a log file. An *operation* is one
//! change, such as appended entries or a truncation.

use std::fmt;

use quorate_consensus_api::RecordError;

use crate::error::DamageKind;

/// Why the bytes of a batch or of an operation do not decode.
#[derive(Debug)]
pub(crate) enum DecodeError {
    /// The bytes end within an operation.
    CutShort,
    /// The payload of an operation lacks fields that its kind has.
    PayloadTooShort,
    /// The payload of an operation continues after the fields of its kind.
    PayloadTooLong,
    /// The bytes are torn or damaged in another way. The text is only for the operator.
    Invalid(String),
    /// The operation has a kind that this version does not know.
    UnknownKind(u8),
    /// The record of an entry does not decode.
    Record(RecordError),
}

impl DecodeError {
    /// Returns whether the data is lost or another version may read it. This applies only to bytes
    /// that were reported durable.
    pub(crate) const fn damage_kind(&self) -> DamageKind {
        match self {
            // The checksum of the operation covers these fields, and is verified first. So a newer
            // version has written them.
            Self::UnknownKind(_)
            | Self::Record(RecordError::Kind { .. } | RecordError::Reserved) => {
                DamageKind::Undecodable
            }
            Self::CutShort
            | Self::PayloadTooShort
            | Self::PayloadTooLong
            | Self::Invalid(_)
            | Self::Record(_) => DamageKind::Lost,
        }
    }
}

impl From<String> for DecodeError {
    fn from(fault: String) -> Self {
        Self::Invalid(fault)
    }
}

impl From<&str> for DecodeError {
    fn from(fault: &str) -> Self {
        Self::Invalid(fault.to_owned())
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CutShort => f.write_str("an operation is cut short"),
            Self::PayloadTooShort => f.write_str("an operation is shorter than its kind requires"),
            Self::PayloadTooLong => f.write_str("an operation is longer than its kind allows"),
            Self::Invalid(fault) => f.write_str(fault),
            Self::UnknownKind(kind) => {
                write!(
                    f,
                    "unknown kind of operation {kind}: it was written by a newer version"
                )
            }
            Self::Record(error) => error.fmt(f),
        }
    }
}
