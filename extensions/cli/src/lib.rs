//! The commands of the program `quorate`, which inspects and changes any cluster that runs on
//! quorate. `README.md` is its manual.
//!
//! The commands are a library so that other programs of this project can offer them. Such a program
//! must depend on this crate with `default-features = false`, and enable an engine of `quorate`
//! itself. The default features enable all engines, which changes the default engine of the build.
//!
//! The default feature `standalone` builds the program `quorate`, with `bench`. The feature
//! `partitions` adds `groups` and `partitions`. A service of a single group lacks all three, even if
//! another crate enables the features.
//!
//! # Layout
//!
//! | modules | purpose |
//! |---|---|
//! | `command_line`, `help`, `options`, `credentials`, `run` | parse the arguments, and run a command |
//! | `in_service`, `in_partitioned_service` | the commands as a part of the program of a service |
//! | `cluster_state`, `partition_probe`, `status`, `compare`, `groups`, `wait` | inspect a running cluster |
//! | `members`, `change` | change the members and the leader |
//! | `upgrade` | show and finalize an upgrade |
//! | `backup`, `target` | write a backup |
//! | `archive` | keep, list and check a continuous archive |
//! | `restore`, `recover`, `new_member`, `until` | create a cluster from a backup, a survivor or a past state |
//! | `change_engine` | change the engine of a stopped node |
//! | `partitions` | the commands for a cluster with partitions |
//! | `bench` | measure a cluster |
//! | `console`, `text`, `failure`, `exit_code` | print results and errors |

mod archive;
mod archiver;
mod backup;
#[cfg(feature = "standalone")]
mod bench;
mod change;
mod change_engine;
mod cluster_state;
mod command_line;
mod compare;
mod console;
mod credentials;
mod exit_code;
mod failure;
#[cfg(feature = "partitions")]
mod groups;
mod help;
#[cfg(feature = "partitions")]
mod in_partitioned_service;
mod in_service;
#[doc(hidden)]
pub mod internal;
mod members;
mod new_member;
mod options;
mod partition_probe;
#[cfg(feature = "partitions")]
mod partitions;
mod recover;
mod restore;
mod run;
mod status;
mod target;
mod text;
mod until;
mod upgrade;
mod wait;
