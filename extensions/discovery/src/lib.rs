//! Machines find each other, form a cluster of quorate, and keep it whole. The same command line starts each of them: it names some seeds,
//! not the members.
//!
//! ```no_run
//! use std::error::Error;
//!
//! use quorate::{FileLog, Node, Raft, Secret, StateMachine, Tcp};
//! use quorate_discovery::DiscoveryConfig;
//!
//! async fn member<S: StateMachine>(state: S) -> Result<(), Box<dyn Error>> {
//!     let seeds = ["10.0.0.1:7000", "10.0.0.2:7000", "10.0.0.3:7000"]; // the same on each machine
//!     let secret = Secret::from_file("/etc/orders/secret")?;
//!     let config = DiscoveryConfig::default().expected(3).secret(Some(secret.clone()));
//!     let discovery = config.start("orders", seeds, "0.0.0.0:7000", "/var/lib/orders").await?;
//!
//!     let place = discovery.assignment().await?; // once the others are there
//!     let transport = Tcp::listen("0.0.0.0:7000").await?.with_peers(place.node, place.peers).with_secret(secret);
//!     let builder = Node::builder("orders", place.node, place.members, state)
//!         .engine::<Raft>()
//!         .storage(FileLog::open("/var/lib/orders")?)
//!         .transport(transport);
//!     let node = if place.joins { builder.join() } else { builder }.start()?;
//!     discovery.follow(&node).await;
//!     Ok(node.run_until(std::future::pending::<()>()).await?)
//! }
//! ```
//!
//! * **A cluster begins once**, when as many machines as expected are there. They vote on its initial members, as in Paxos; two halves that
//!   cannot see each other never begin two.
//! * **Later machines join** as learners. The leader promotes them where voters are missing, and the others are standbys.
//! * **Gossip is a hint.** It reports addresses and silent machines. Only the log decides the membership, so wrong rumours may delay, and
//!   lose nothing.
//!
//! `docs/discovery.md` shows it on three machines and on Kubernetes.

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
