//! The stored formats of this crate, except etcd's database, which the module `snapshot` converts.
//!
//! | format | fixture in `tests/released/data` |
//! |---|---|
//! | a [snapshot of the state](state_snapshot) without limits, by 0.1.1 | `0896e3d/etcd-raft.tar.xz` |
//! | a snapshot of the state with limits | `c346846/etcd-raft.tar.xz` |

pub(crate) mod state_snapshot;
