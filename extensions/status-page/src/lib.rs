//! A status page for a member of a quorate cluster. It shows the leader, each member's lag, and any
//! problems with their remedies.
//!
//! ```no_run
//! # use quorate_consensus_api::StateMachine;
//! # use quorate_status_page::StatusPage;
//! # async fn open<S: StateMachine>(node: quorate_node::Node<S>) -> std::io::Result<()> {
//! let page = StatusPage::open("127.0.0.1:8080", node.clone()).await?; // until it is dropped
//! println!("http://{}", page.local_addr());
//! # Ok(()) }
//! ```
//!
//! | path | response |
//! |---|---|
//! | `/` | the HTML page, which refreshes itself and loads no external resources |
//! | `/health` | 200 while the node runs, 503 with the cause once it has stopped |
//! | `/ready` | 200 while the node can serve linearizable requests, else 503 with the reason |
//! | `/metrics` | Prometheus' text format |
//! | `/status.json` | the page's data as JSON; the crate's README lists the fields |
//! | `/partitions.json` | the hosts and partitions as JSON, on a host with partitions |
//!
//! The feature `partitions` adds `StatusPageConfig::open_for_partitions`, for a host of
//! `quorate-partitions`.
//!
//! All paths are read-only, and open to any client that reaches the port. With a [`PagePassword`],
//! unauthenticated clients learn only whether the node is healthy and ready, without the causes.
//! [`PageTls`] encrypts the connections.
//!
//! Other sites cannot read the page through a visitor's browser. Cross-origin requests are
//! refused. To prevent DNS rebinding, a request must name an IP address, `localhost` or a name in
//! [`StatusPageConfig::hosts`].

mod config;
#[cfg(feature = "partitions")]
mod host_readiness;
mod latency;
mod members;
mod metrics;
mod page_tls;
mod partition_remedies;
#[cfg(feature = "partitions")]
mod partitions;
mod password;
mod problems;
mod report;
mod respond;
mod server;
mod source;
#[cfg(test)]
mod tests;
mod waiting;

pub use config::{MetricsText, StatusPageConfig};
pub use members::{Connection, Member};
pub use page_tls::PageTls;
#[cfg(feature = "partitions")]
pub use partitions::{GroupRow, HostRow, PartitionRow, PartitionTable, ReplicaRow};
pub use password::PagePassword;
pub use problems::{Problem, Remedy, Severity, problems};
pub use report::Report;
pub use server::StatusPage;

/// Items that only quorate's own crates use. They may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::password::{fingerprints, parse_authorization};
}

/// Runs the examples of the README as doctests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
