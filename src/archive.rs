//! Continuous archives, from which any position or time can be restored. An `Archiver` writes an
//! archive, and the module `offline` restores or replays an [`Archive`].

#[cfg(feature = "client")]
#[doc(inline)]
pub use quorate_client::{Archiver, ArchiverConfig, ArchiverError, ArchiverEvent};
#[doc(inline)]
pub use quorate_node::internal::{Archive, ArchiveRange, ArchiveSurvey};
