//! Groups on simulated [`hosts`](crate::hosts): clients, an operator, and checkers of what can be seen from outside.
//!
//! [`run`] draws everything from a [`Plan`]: groups with different members, busy and idle stretches, faults of machines and of single
//! replicas. Then comes a calm, in which all groups must converge and come to rest. A [`Cluster`] does the same under a script.
//! Both check every [`Law`] all along.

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
