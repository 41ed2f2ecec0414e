//! Gossip-based discovery for quorate: machines find each other, bootstrap a cluster and replace dead members. Every machine starts with the
//! same command line, which lists a few seeds instead of the members.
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
//!     Ok(node.run_until(std::future::pending::<()>()).await?)
//! }
//! ```
//!
//! * **A cluster is bootstrapped once**, when the expected number of machines is running. The machines choose the initial members by Paxos,
//!   so a network partition never creates 2 clusters.
//! * **Later machines join** as learners. The leader promotes learners if voters are missing. The other learners are standbys.
//! * **Gossip is a hint.** Gossip reports addresses and suspected machines, but only the log decides the membership. Wrong gossip can cause
//!   delays, but no data loss.
//!
//! `docs/discovery.md` has examples for 3 machines and for Kubernetes.

mod addresses;
mod agent;
mod assignment;
mod autopilot;
mod bootstrap;
mod config;
mod datagram;
mod discovery;
mod driver;
mod error;
mod gauges;
mod gossip;
mod machine;
mod records;
mod seeds;
mod state_file;
mod swim;
mod version_vector;

pub use assignment::Assignment;
pub use config::DiscoveryConfig;
pub use credentials::Secret;
pub use discovery::Discovery;
pub use error::DiscoveryError;
pub use machine::{Machine, MachineId};

#[cfg(test)]
mod tests;
