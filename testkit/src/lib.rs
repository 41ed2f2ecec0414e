//! Proof for quorate, and for what is built on it.
//!
//! * [`simulator`]: a whole cluster of real replicas in one thread, in virtual time, on a network, disks and clocks
//!   with faults. One seed gives one run, to the last byte; a failing one is replayed by its seed. A
//!   [`Workload`](simulator::Workload) runs a state machine of yours on it.
//! * [`hosts`]: processes with many groups on one disk, under the same faults. It runs the real host, and async code of yours on it.
//! * [`groups`]: clients, operators and checkers for such processes.
//! * [`incarnations`]: a group that is deleted and bootstrapped again on such processes, with old logs, backups and surviving clients.
//! * [`checkers`]: one file per property. They check every step, and the whole history at the end.
//! * [`protocol`]: a few engines without nodes. The test controls every packet, write and clock: for tests of a
//!   protocol, incident by incident.
//! * [`workbench`]: the same, driven choice by choice: at random, by a script ([`transcript`]), or through all possible
//!   choices ([`workbench::search`], a model checker of the real engines).
//! * [`recording`]: what happened in a run, or among real nodes, as a page to look at.
//! * [`conformance`]: for authors of engines, storages, transports and state machines; one call checks that theirs
//!   keeps the promises of its trait.
//!
//! The testkit depends on no engine: it runs any [`consensus_api::Engine`].
//!
//! # What a run proves, and what not
//!
//! [`simulator`] drives `node::Replica` and `node::Applier`, which is where all decisions are made. It does not run the driver or the
//! sockets; those have tests of their own. Disks are a model that loses what was not acknowledged, and nothing else; or a
//! [`Medium`](simulator::Medium) with a real log on it. Frames arrive unharmed or not at all.
//!
//! [`hosts`] runs the drivers, too, but no threads, and work takes no time in it.
//!
//! # Debugging a failing seed
//!
//! A violation names the property and what was seen. Run the same seed again: the steps are the same.
//! [`shrink`](simulator::shrink) finds a simpler plan that fails in the same way, and a run that is
//! [telling](simulator::Run::telling) logs what happened. docs/dev/testing.md continues from there.

pub mod checkers;
mod cluster;
pub mod conformance;
pub mod groups;
pub mod hosts;
pub mod incarnations;
mod kernel;
pub mod linearizability;
mod model;
pub mod protocol;
mod random;
pub mod recording;
mod shared;
pub mod simulator;
pub mod transcript;
pub mod workbench;

pub use random::Random;
