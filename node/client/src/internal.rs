//! Items that only quorate's own crates use. They may change in any release.

pub use crate::archive::reader::EntryReader;
pub use crate::server::access::HttpAccess;
