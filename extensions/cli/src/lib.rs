//! The commands of the program `quorate`, which inspects and changes any cluster that runs on
//! quorate. `README.md` is its manual.
//!
//! The commands are a library so that other programs of this project can offer them. Such a program
//! must depend on this crate with `default-features = false`, and enable an engine of `quorate`
//! itself. The default features enable all engines, which changes the default engine of the build.
//!
//! # Layout
//!
//! | modules | purpose |
//! |---|---|
//! | `command_line`, `options`, `run` | parse the arguments, and dispatch to a command |
//! | `target`, `credentials` | connect to the cluster that the operator has named |
//! | `survey`, `status`, `compare`, `groups`, `wait` | inspect a running cluster |
//! | `members`, `new_member`, `change` | change the members and the leader |
//! | `backup`, `restore`, `recover` | back up, restore, and recover from a lost majority |
//! | `partitions` | the commands for a cluster with partitions |
//! | `bench`, `paced` | measure a cluster |
//! | `console`, `text`, `failure`, `exit_code` | print results and errors |

mod backup;
mod bench;
mod change;
mod command_line;
mod compare;
mod console;
mod credentials;
mod exit_code;
mod failure;
mod groups;
#[doc(hidden)]
pub mod internal;
mod members;
mod new_member;
mod options;
mod paced;
mod partitions;
mod recover;
mod restore;
mod run;
mod status;
mod survey;
mod target;
mod text;
mod wait;
