//! A member that is a host with partitions, or with a transactional table.
//!
//! | module | responsibility |
//! |---|---|
//! | `layout` | the flags for the first partitions of a cluster |
//! | `start` | opens the data directory, and starts the host |
//! | `host` | the running host |

mod host;
mod layout;
mod start;

pub(crate) use self::host::Handle;
pub(crate) use self::layout::LayoutOptions;
pub(crate) use self::start::{HostStart, InDatabases, InMemory, Open, check_flags};
