//! The synchronous core of a node, for simulators and custom drivers. A service does not need these
//! items.
//!
//! A driver passes events to a [`Replica`], calls [`Replica::advance`], and executes the
//! [`Outputs`]. It passes committed entries to an [`Applier`].

#[doc(inline)]
pub use quorate_replica::{
    Action, Applier, ApplyWork, Chunk, ChunkRead, ChunkWrite, Load, LoadPurpose, OutgoingFrame,
    Outputs, PointInTime, Replica, ReplicaSetup, Reply, Tickets, describe,
};
