//! Many groups on simulated [`hosts`](crate::hosts), with clients, an operator, and checkers of
//! externally visible behaviour.
//!
//! [`run`] executes a random [`Plan`]: groups with different members, busy and idle periods, and
//! faults of machines and of single replicas. In the recovery phase that follows, all groups must
//! converge and quiesce. A [`Cluster`] runs the same simulation under a script. Both check every
//! [`Property`] continuously. [`shrink`] simplifies a failing plan, and [`run_recorded`] records a
//! run for the HTML viewer. [`run_degraded`] checks liveness on thin links and small disks.

mod audit;
mod clients;
mod cluster;
mod coverage;
mod degraded;
mod history;
mod leadership;
mod machine;
mod nemesis;
mod operator;
mod plan;
mod property;
mod recovery;
mod replacement;
mod service;
mod shrink;
mod state;
mod view;

pub use cluster::Cluster;
pub use coverage::absent;
pub use degraded::run_degraded;
pub use nemesis::{Failed, Report, run, run_recorded};
pub use plan::{GroupFault, Plan};
pub use property::Property;
pub use service::Service;
pub use shrink::{Shrunk, shrink};
pub use view::ReplicaView;
