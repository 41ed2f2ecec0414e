//! Hosts with many groups on one disk, in the simulator of processes.

mod files;
mod simulator;
