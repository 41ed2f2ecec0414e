//! Tests of `SharedFileLog`: the logs of many groups in one directory.

mod cleaning;
mod conformance;
mod folders;
mod histories;
pub(crate) mod host;
mod lives;
mod sharing;
