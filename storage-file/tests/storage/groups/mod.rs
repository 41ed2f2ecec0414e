//! The logs of many groups in one folder.

mod cleaning;
mod conformance;
mod folders;
mod histories;
pub(crate) mod host;
mod lives;
mod sharing;
