//! quorate and its peers in one harness: same process, same payload, same clients, interleaved rounds.
//!
//! * [`cluster`]: three nodes in one process, in memory: openraft 0.9 and 0.10, quorate on Raft and on Multi-Paxos.
//! * [`engines`]: the same without a runtime: raft-rs, omnipaxos, quorate's engines.
//! * [`wal`]: durable logs: raft-engine, okaywal, storage-file, and the bare file; and what damage does to them.

#[path = "../../shared/ceiling.rs"]
pub mod ceiling;
pub mod cluster;
pub mod engines;
#[path = "../../shared/load.rs"]
pub mod load;
#[path = "../../shared/median.rs"]
pub mod median;
pub mod rounds;
#[path = "../../shared/sink.rs"]
mod sink;
pub mod wal;

/// Whatever ends a run.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
