//! The commands of the program `quorate`, which inspects and changes any cluster that runs on
//! quorate. `README.md` is its manual.
//!
//! The commands are a library so that other programs of this project can offer them. Such a program
//! must depend on this crate with `default-features = false`, and enable an engine of `quorate`
//! itself. The default features enable all engines, which changes the default engine of the build.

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
