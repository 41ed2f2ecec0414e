//! A status page for a member of a quorate cluster: which member leads, which lag and by how much, what is wrong, and what mends it.
//!
//! ```no_run
//! # use consensus_api::StateMachine;
//! # use quorate_status_page::StatusPage;
//! # async fn open<S: StateMachine>(node: node::Node<S>) -> std::io::Result<()> {
//! let page = StatusPage::open("127.0.0.1:8080", node.clone()).await?; // until it is dropped
//! println!("http://{}", page.local_addr());
//! # Ok(()) }
//! ```
//!
//! | path | answer |
//! |---|---|
//! | `/` | the page, for people; it keeps itself up to date and loads nothing from elsewhere |
//! | `/health` | 200 while the node runs, 503 with the cause once it has stopped |
//! | `/ready` | 200 while the node can serve linearizable requests, else 503 with the reason |
//! | `/metrics` | Prometheus' text format |
//! | `/status.json` | what the page shows, for programs; the crate's README lists the fields |
//!
//! Any client that reaches the port can read all this, and change nothing. With a [`PagePassword`], others learn only whether the node is
//! healthy and ready, without the causes. [`PageTls`] encrypts it. Pages of other sites can't read it through a visitor's browser: no other
//! origin is allowed to, and requests must name an IP address, `localhost` or one of [`StatusPageConfig::hosts`], so that no foreign name
//! can be made to point here.

mod config;
mod members;
mod metrics;
mod page_tls;
mod password;
mod problems;
mod report;
mod respond;
mod server;
mod subject;
#[cfg(test)]
mod tests;

pub use config::{MetricsText, StatusPageConfig};
pub use members::{Connection, Member};
pub use page_tls::PageTls;
pub use password::PagePassword;
pub use problems::{Problem, Remedy, Severity, problems};
pub use report::Report;
pub use server::StatusPage;
