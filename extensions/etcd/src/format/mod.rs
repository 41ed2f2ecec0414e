//! The stored formats of this crate, except etcd's database, which the module `snapshot` converts.
//!
//! | format | fixture in `tests/released/data` |
//! |---|---|
//! | a [snapshot of the state](state_snapshot) without limits, by 0.1.1 | `0896e3d/etcd-raft.tar.xz` |
//! | a snapshot of the state with limits | `c346846/etcd-raft.tar.xz` |
//! | a [padded backup](padded_backup), by builds before 0.1.1 | none: the test `padded_backup_is_restored` writes such a file |

pub(crate) mod padded_backup;
pub(crate) mod state_snapshot;
