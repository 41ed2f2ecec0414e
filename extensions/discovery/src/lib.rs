//! Gossip-based discovery for quorate: machines find each other, bootstrap a cluster and replace
//! dead members. Every machine starts with the same command line, which lists a few seeds instead
//! of the members.
//!
//! ```no_run
//! use std::error::Error;
//!
//! use quorate::transport::Secret;
//! use quorate::{FileLog, Node, Raft, StateMachine, Tcp};
//! use quorate_discovery::DiscoveryConfig;
//!
//! async fn member<S: StateMachine>(state: S) -> Result<(), Box<dyn Error>> {
//!     let seeds = ["10.0.0.1:7000", "10.0.0.2:7000", "10.0.0.3:7000"]; // the same on each machine
//!     let secret = Secret::from_file("/etc/orders/secret")?;
//!     let config = DiscoveryConfig::default().expected(3).secret(Some(secret.clone()));
//!     let discovery = config.start("orders", seeds, "0.0.0.0:7000", "/var/lib/orders").await?;
//!
//!     let assignment = discovery.assignment().await?; // waits for the other machines
//!     let transport = Tcp::listen("0.0.0.0:7000").await?.with_peers(assignment.node, assignment.peers).with_secret(secret);
//!     let builder = Node::builder("orders", assignment.node, assignment.members, state)
//!         .engine::<Raft>()
//!         .storage(FileLog::open("/var/lib/orders")?)
//!         .transport(transport);
//!     let node = if assignment.joins { builder.join() } else { builder }.start()?;
//!     discovery.follow(&node).await;
//!     let stop = async {
//!         let _ = tokio::signal::ctrl_c().await;
//!         discovery.prepare_stop(&node).await; // gives this node's vote to a standby, if there is one
//!     };
//!     Ok(node.run_until(stop).await?)
//! }
//! ```
//!
//! * **A cluster is bootstrapped once**, when the expected number of machines is running. The
//!   machines choose the initial members by Paxos, so a network partition never creates two
//!   clusters.
//! * **Later machines join** as learners. The leader promotes learners if voters are missing. The
//!   other learners are standbys.
//! * **An existing log is adopted.** A machine whose directory holds a restored log, or the log of
//!   a cluster with a member list, keeps its node ID, and the other machines join it.
//! * **Voters are spread over zones**, and a voter that stops gives its vote to a standby.
//! * **Gossip is a hint.** Gossip reports addresses and suspected machines, but only the log
//!   decides the membership. A machine at a new address may run on an older image of a member's
//!   disk, so by default an operator confirms each move: see [`DiscoveryConfig::follow_moves`].
//!
//! `docs/discovery.md` has the procedures for operators.

mod addresses;
mod agent;
mod assignment;
mod autopilot;
mod bootstrap;
mod config;
mod datagram;
mod diagnosis;
mod discovery;
mod driver;
mod error;
mod format;
mod gauges;
mod gossip;
mod machine;
mod policy;
mod presence;
mod profile;
mod records;
mod seeds;
mod state_file;
mod stopping;
mod swim;
mod version_vector;
mod zones;

pub use assignment::Assignment;
pub use config::DiscoveryConfig;
pub use discovery::Discovery;
pub use error::DiscoveryError;
pub use machine::{Machine, MachineId};
pub use quorate_net::Secret;

#[cfg(test)]
mod tests;
