//! Formats the variable parts of messages: foreign text, node IDs and the program's name.

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    clippy::disallowed_types
)]

mod node_ids;
mod printable;
mod program_name;

pub use node_ids::{are_node_ids_hexadecimal, show_node_ids_in_hexadecimal};
pub use printable::printable;
pub use program_name::{program_name, set_program_name};
