//! Tests of `SharedFileLog`: the logs of many groups in one directory.

mod cleaning;
mod conformance;
mod directories;
mod histories;
pub(crate) mod host;
mod lifecycle;
mod sharing;
