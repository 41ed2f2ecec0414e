//! One state over many consensus groups: each key belongs to a partition, and each partition is a
//! group on some of the hosts.
//!
//! Implement [`Partition`] for a state machine, and open [`Partitions`] on every host.
//! `docs/partitions.md` has an example and the limits, and `docs/partitions-operations.md` has the
//! procedures for operators.
//!
//! # Modules
//!
//! | module | responsibility |
//! |---|---|
//! | `map` | The state machine of group 0: the keys and hosts of each group, and the splits and moves in progress. |
//! | `shard` | The state machine of a partition. It wraps the user's state machine, and records in its own log which keys it serves. |
//! | `router`, `server`, `rpc` | Routing of a request to a replica, with at-most-once execution of commands. |
//! | `type_check`, `read_schema` | Comparing the types of two hosts, before one routes a request to the other. |
//! | `remote` | Clients in other processes, and their service on the client port. |
//! | `directories` | The databases of partitions on disk. |
//! | `export`, `import` | The image of a partition, for backups. |
//! | `upload`, `conversion` | The conversion of a single group's backup to an image. |
//! | `admin` | The requests of operators, in the same process or on the client port. |
//! | [`backup`] | The steps of a backup and of a restore. |
//! | `replica_manager` | Starting and removing the replicas of this host. |
//! | `map_manager`, `gossip` | Running this host's replica of the map, and fetching maps from other hosts. |
//! | `reconciler` | Executing the steps of splits and moves. |
//! | `upgrade` | The version of the service's state machine on which all groups may agree. |
//! | `recovery` | Rebuilding the map and partitions that have lost their quorums. |
//! | `report`, `statistics` | Collecting the state of all hosts and replicas. |
//! | `planner` | Deciding on leadership transfers, moves, splits and the replacement of dead hosts. |
//!
//! # Invariants
//!
//! * **One group per key.** A group's own log determines which keys it serves, and the group gives
//!   up a key there before another group gets it. A stale map therefore adds latency, but never
//!   causes a wrong result.
//! * **At most once.** A command is retried only if it certainly had no effect. A duplicate frame
//!   is not executed again, even after a restart.
//! * **Recorded first.** A split or a move is in the map before its first step, and any host may
//!   repeat any step.
//!
//! # Terms
//!
//! Each other term is defined on its type, or in `docs/concepts.md`.
//!
//! | term | meaning |
//! |---|---|
//! | step | an internal command of a split or an import |
//! | cut | a key at which one range ends and the next begins |
//! | plain partitions | partitions that hold no transactional table |
//! | import | the loading of a partition's state from a backup |
//! | fenced | serving nothing, and not splitting, during an import |
//! | frozen group | a group that has lost its quorum; its survivors are its remaining replicas |
//! | inventory | the logs and keys of the replicas on all live hosts, as a recovery lists them |

mod admin;
mod any_replica;
pub mod backup;
mod builder;
mod chunks;
mod config;
mod context;
mod conversion;
mod directories;
mod directory_lock;
mod disk_partition;
mod erased;
mod error;
mod export;
mod export_table;
mod gossip;
mod handle;
mod host_disk;
mod host_health;
mod image;
mod impediment;
mod import;
#[doc(hidden)]
pub mod internal;
mod key;
mod launch;
mod map;
mod map_group;
mod map_manager;
mod map_replica;
mod origins;
mod partition;
mod partitioned_outbox;
mod planner;
mod read_schema;
mod reconciler;
mod recovery;
mod remote;
mod replica_manager;
mod report;
mod retry;
mod room;
mod routed;
mod router;
mod rpc;
mod scan;
mod server;
mod service_versions;
mod shard;
mod slow_replicas;
mod span;
mod statistics;
#[cfg(test)]
mod tests;
mod timer;
mod type_check;
mod upgrade;
mod upload;

quorate_mutation::mutation_module!();

pub use admin::PartitionsAdmin;
pub use builder::PartitionsBuilder;
pub use config::{PartitionsConfig, PlannerConfig};
pub use disk_partition::{DiskPartition, Page};
pub use error::Error;
pub use handle::Partitions;
pub use impediment::Impediment;
pub use key::{Key, KeyRange};
pub use map::placement::Placement;
pub use map::plan::Move;
pub use map::{Map, MapEntry, Split};
pub use partition::Partition;
pub use partitioned_outbox::PartitionedOutbox;
pub use planner::plan::Plan;
pub use recovery::plan::{MapRecovery, PartitionRecovery, RecoveryPlan, Survivor};
pub use remote::builder::RemoteBuilder;
pub use remote::client::RemotePartitions;
pub use remote::config::RemoteConfig;
pub use remote::policy::ClientPolicy;
pub use report::{
    GroupHealth, GroupReport, HostReport, HostState, PartitionReport, ReplicaReport, ReplicaRole,
    Report, SplitReport,
};
pub use scan::Scan;
pub use span::{Span, stable_hash};
pub use statistics::PlannerReport;

/// Runs the examples of these pages as doctests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
#[doc = include_str!("../../../docs/partitions.md")]
mod pages {}
