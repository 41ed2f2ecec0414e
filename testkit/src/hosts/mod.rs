//! A deterministic simulator of processes, each with many replicas on one disk. It runs the real
//! host, and any async code on top of it.
//!
//! Each simulated machine has a disk, a wall clock, and at most one running process.
//!
//! Each process has its own tokio runtime, without tokio's time and I/O drivers. It gets a
//! [clock](SimulatedClock), a [transport](SimulatedTransport), and a [storage](SlowStorage) on your
//! [`Disk`]. The [`Simulation`] pops events from one queue in virtual time, and runs each woken
//! runtime until all its tasks are pending. A crash drops the runtime with all its tasks.
//!
//! A [`Fault`] affects machines. [`ReplicaFaults`] affect single replicas. A [`Scenario`] adds
//! clients and checkers.
//!
//! If a task panics or never yields to the clock, the run fails with a panic that names the seed.
//!
//! # Determinism
//!
//! A seed determines the whole run if the code in the processes
//! * takes all time, timers and timeouts from its clock, and all randomness from
//!   [`Process::random`];
//! * starts no thread, calls no `spawn_blocking`, and iterates no hash map;
//! * uses `tokio::select!` only with `biased`;
//! * lets only one task at a time wait on a `tokio::sync::watch` channel. Tokio wakes several in a
//!   random order.
//!
//! To test for determinism, run a seed twice and compare the [digests](Simulation::digest).

pub(crate) mod bundle;
mod clock;
mod disk;
mod executor;
mod faults;
mod faulty;
mod health;
mod machine;
mod network;
mod process;
mod replica_faults;
mod scenario;
mod scheduler;
mod setup;
mod simulation;

pub use clock::{SimulatedClock, WALL_START};
pub use disk::{Disk, SlowStorage};
pub use faults::Fault;
pub use faulty::{Faulty, FaultyLog};
pub use health::Health;
pub use machine::{Boot, BootError};
pub use network::{SimulatedTransport, Traffic};
pub use process::Process;
pub use replica_faults::{ReplicaFault, ReplicaFaultCounts, ReplicaFaults};
pub use scenario::{Findings, Scenario};
pub use setup::{NetworkFaults, Setup};
pub use simulation::{Simulation, Task};

pub use crate::kernel::disk::DiskFault;
