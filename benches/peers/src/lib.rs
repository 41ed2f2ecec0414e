//! Compares quorate with other libraries in one harness: the same process, payload and clients, in interleaved rounds.
//!
//! * [`cluster`]: 3 in-memory nodes in one process, with openraft 0.9 and 0.10, and with quorate on Raft and on Multi-Paxos.
//! * [`engines`]: 3 protocol cores without a runtime, with raft-rs, omnipaxos and quorate's engines.
//! * [`wal`]: the throughput and damage detection of durable logs, with raft-engine, okaywal, storage-file and a raw file.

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

/// An error that ends a benchmark.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
