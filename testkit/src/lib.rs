//! Test tools for quorate, and for programs that are built on it.
//!
//! * [`service`]: one call that runs your state machine or your database on a simulated cluster
//!   with faults. Start here to test a service. `quorate-partitions-testkit` does the same for
//!   partitions.
//! * [`simulator`]: a deterministic simulation of one cluster of real replicas, in one thread and
//!   in virtual time, with faults of the network, the disks and the clocks. A seed determines the
//!   whole run. A [`Workload`](simulator::Workload) runs your own state machine in it.
//! * [`hosts`]: a deterministic simulation of processes with many groups on one disk. It runs the
//!   real host, and your own async code.
//! * [`groups`]: clients, an operator and checkers for [`hosts`].
//! * [`incarnations`]: a scenario on [`hosts`] that deletes a group and bootstraps it again, with
//!   old logs, backups and surviving clients.
//! * [`checkers`]: the properties that [`simulator`] checks after every step and on the final
//!   history.
//! * [`protocol`]: a cluster of bare engines for scripted protocol tests. The test controls every
//!   packet, write and clock.
//! * [`workbench`]: bare engines, driven by random choices, by a script ([`transcript`]), or by a
//!   model checker ([`workbench::search`]).
//! * [`recording`]: the events of a simulated run, and an HTML viewer for them.
//! * [`conformance`]: suites that check an engine, a storage, a transport or a state machine
//!   against the contract of its trait.
//!
//! The testkit depends on no engine: it runs any [`quorate_consensus_api::Engine`].
//!
//! # Scope of the simulations
//!
//! [`simulator`] drives `quorate_node::low_level::Replica` and `quorate_node::low_level::Applier`, which make all
//! decisions. It does not run the driver or the sockets, which have their own tests. A disk is
//! either a model that loses only unacknowledged writes, or a [`Medium`](simulator::Medium) with a
//! real log on it. The network never corrupts a frame.
//!
//! [`hosts`] also runs the drivers. It runs no threads, and computation takes no simulated time.
//!
//! # Debugging a failing seed
//!
//! A violation names the property and the observed state. Running the seed again repeats the same
//! steps. Both simulators can shrink a failing plan ([`simulator::shrink`], [`groups::shrink`]) and
//! record a run ([`simulator::Run::recording`], [`groups::run_recorded`]). See
//! `docs/dev/testing.md` for the procedure.
//!
//! # Terms
//!
//! Each other term is defined on its type, or in `docs/concepts.md`.
//!
//! | term | meaning |
//! |---|---|
//! | campaign | a series of runs with different seeds |
//! | coverage mark | a named counter of one kind of event |
//! | recovery phase | the last part of a run, in which no faults are injected |
//! | bare engine | the consensus protocol alone, without a node around it |
//! | hole | a missing entry below the last entry of a log, as in Paxos |

pub mod checkers;
mod cluster;
pub mod conformance;
mod database_image;
mod encodings;
pub mod groups;
pub mod hosts;
pub mod incarnations;
#[doc(hidden)]
pub mod internal;
mod kernel;
pub mod linearizability;
mod model;
pub mod protocol;
mod random;
pub mod recording;
mod seeds;
pub mod service;
mod shared;
pub mod simulator;
pub mod transcript;
pub mod workbench;

pub use random::Random;
pub use seeds::requested_seeds;
