//! One state over many consensus groups: each key belongs to a partition, and each partition is a group on some of the hosts.
//!
//! Implement [`Partition`] for a state machine, and open [`Partitions`] on every host. `docs/partitions.md` has an example, the work of
//! operators, and the limits.
//!
//! # The parts
//!
//! | part | question |
//! |---|---|
//! | `map` | Which group holds which keys, on which hosts, and what is under way? The state machine of group 0. |
//! | `shard` | Which keys does this group serve, by its own log? It holds the user's state machine. |
//! | `router`, `server`, `exchange` | How does a request reach a replica, and a command only once? |
//! | `keeper` | Which replicas run on this host? |
//! | `steward` | What is the next step of a split or a move? |
//!
//! # What holds
//!
//! * **One group for a key.** A group serves a key by its own log, and gives it up there before another gets it. So a map that is out of
//!   date costs time, and never gives a wrong answer.
//! * **At most once.** A command is tried again only if it certainly did not happen. A frame that arrives twice counts once, also after a
//!   restart.
//! * **Recorded first.** A split or a move is in the map before its first step, and every step may be repeated by any host.

mod builder;
mod config;
mod error;
mod exchange;
mod handle;
mod keeper;
mod key;
mod map;
mod mutation;
mod partition;
mod router;
mod server;
mod shard;
mod site;
mod span;
mod steward;
#[cfg(test)]
mod tests;
mod timer;

pub use builder::PartitionsBuilder;
pub use config::PartitionsConfig;
pub use error::Error;
pub use handle::Partitions;
pub use key::{Key, KeyRange};
pub use map::placement::Placement;
pub use map::plan::{Move, Plan};
pub use map::{Map, MapEntry, Split};
pub use partition::Partition;
pub use span::{Span, stable_hash};

/// The programs in these pages are tests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
#[doc = include_str!("../../../docs/partitions.md")]
mod pages {}

/// Tests the examples of this crate's page in the manual.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/partitions.md")]
struct Manual;
