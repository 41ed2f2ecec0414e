//! Items for the other crates of quorate. They may change in any release.

pub use crate::legacy::DirectoryOfHost;
