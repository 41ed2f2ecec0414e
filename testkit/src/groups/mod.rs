//! Many groups on simulated [`hosts`](crate::hosts), with clients, an operator, and checkers of externally visible behaviour.
//!
//! [`run`] executes a random [`Plan`]: groups with different members, busy and idle periods, and faults of machines and of single replicas.
//! In the recovery phase that follows, all groups must converge and quiesce. A [`Cluster`] runs the same simulation under a script.
//! Both check every [`Property`] continuously. [`shrink`] simplifies a failing plan, and [`run_recorded`] records a run for the HTML viewer.

mod audit;
mod calm;
mod clients;
mod cluster;
mod coverage;
mod history;
mod law;
mod leadership;
mod machine;
mod operator;
mod plan;
mod record;
mod replacement;
mod service;
mod shrink;
mod storm;
mod view;

pub use cluster::Cluster;
pub use coverage::absent;
pub use law::Law;
pub use plan::{GroupFault, Plan};
pub use service::Service;
pub use shrink::{Shrunk, shrink};
pub use storm::{Failed, Report, run, run_recorded};
pub use view::ReplicaView;
