//! Disks, engine options, programs and faults for the simulators of the testkit.

pub mod host_files;
pub mod host_options;
pub mod job_programs;
pub mod nemesis;
pub mod node_files;
pub mod node_options;
pub mod partitions;
