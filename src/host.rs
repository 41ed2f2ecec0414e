//! Many groups in one process, which share a log storage and a transport.
//!
//! [`Host`] has all methods. The alias [`quorate::Host`](crate::Host) sets its type parameter `D`,
//! the default engine of the groups' nodes, to `AutoEngine`, or to `NoEngine` in a build without an
//! engine. The parameter `E`, the engine that all groups run, defaults to the same.
//!
//! # Scheduling
//!
//! A host has one worker task for each thread of its tokio runtime. A replica that has a request, a
//! frame or a completed write joins a FIFO queue. In a round, a worker polls each ready replica
//! once. The host then sends the frames of the whole round in bundles, and writes its entries with
//! one sync. No group is throttled: a busy group gets larger entries, and returns to the end of the
//! queue.
//!
//! A replica that blocks holds up one worker, and the other workers serve that worker's queue. On a
//! runtime with one thread, the replica blocks the host. A group that is started right after its
//! `shutdown` waits for its last write, and blocks the host meanwhile. State machines that may
//! block share a thread pool.
//!
//! A replica that does not keep up drops messages beyond 64 MiB, or beyond 512 MiB for the whole
//! host, and catches up later.
//!
//! # Quiescence
//!
//! A host heartbeat carries a digest of the quiescent groups that its sender leads. If the receiver
//! has another list, as after a restart, it requests the full list. A read that the local state can
//! serve does not wake a group. A custom engine quiesces only if it implements `Engine::may_quiesce`.
//!
//! # Addresses
//!
//! Hosts connect to each other at the addresses in the membership of group 0. An address from
//! another group is used for a host that has no address yet, and is otherwise only a fallback.
//!
//! # Status and metrics
//!
//! * The indexes in `Node::status` lag by up to 5 ms.
//! * The gauges of a group other than 0 lag by up to 100 ms plus a heartbeat interval.
//! * The metrics of a quiescent group keep their last values.
//! * `Status::connections` is empty in groups other than 0. Use [`Host::status`].
//!
//! For tests, `SharedMemoryLog` and `LocalNetwork` need neither files nor sockets.
//!
//! # Capacity
//!
//! A host has at most 1,048,576 groups, and group numbers have 32 bits. Its disk holds the
//! snapshots and `shared_segments_max` segments, or more while `keep_duration` or a slow snapshot
//! retains them. Equally busy groups take their snapshots together whenever the log has filled its
//! segments, and a larger `shared_segments_max` makes that rarer.
//!
//! Groups do not quiesce on leaderless Paxos, with `HostConfig::quiesce(false)`, or if
//! `election_timeout_min` is below four heartbeat intervals.
//!
//! After a quarantine, a host does not know which groups it had. So it does not bootstrap a group
//! as its only initial member.
//!
//! # From a node to a host
//!
//! The log of a plain node is group 0. To convert the node, open its directory with
//! `SharedFileLog`, and start `host.group(0, ..)` with the same state machine. Hosts and plain
//! nodes work together in group 0, so convert one node at a time. `FileLog` can open the directory
//! again as long as it has never had another group.

#[doc(inline)]
pub use quorate_consensus_api::{GroupId, GroupProblem};
#[doc(inline)]
pub use quorate_node::{GroupBuilder, Host, HostBuilder, HostChannel, HostStatus};
#[cfg(feature = "file")]
#[doc(inline)]
pub use quorate_storage_file::SharedFileLog;
