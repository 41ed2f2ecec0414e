//! The stored formats of this crate. Each reader returns today's types.
//!
//! | data | formats | fixtures |
//! |---|---|---|
//! | snapshot of a shard | 1 | `tests/released/data/0896e3d/partitions.tar.xz` |
//! | | 2 | `src/tests/data/a999b19a/snapshot` |
//! | head record of a shard on disk | 1, 2 | `src/tests/data/a999b19a/head` has format 1 |
//! | backup | 1 | `src/backup/data/b35ac6ad` |
//!
//! The snapshot of the map is the serde encoding of [`Map`](crate::Map), and has a single format.

pub(crate) mod backup;
pub(crate) mod shard;
