//! [`ArchiverConfig`]: the retention of an archive, and the limit of its lag.

use std::time::Duration;

use quorate_options::options;

options! {
    /// The options of an [`Archiver`](crate::Archiver).
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ArchiverConfig {
        /// Time for which every state stays restorable. Older files are pruned, except for the
        /// newest base and its entries.
        keep: Duration = [7 days] in [1 s ..= 1_000_000 days],
        /// Lag above which the cluster reports the problem `archive_lag`. The members retain their
        /// logs for an archiver until it has made no progress for this time.
        lag_max: Duration = [60 s] in [2 s ..= 1_000_000 days],
        /// Size in bytes of the entries after which a new base is taken, if they also outweigh the
        /// last base. Each file counts as at least 4 KiB. This limits the time of a restore.
        base_every_bytes: u64 = [256 MiB] in [1 ..],
    }
}
