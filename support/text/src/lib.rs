//! Formats the variable parts of messages: foreign text, node IDs and the program's name.
//!
//! | function | purpose |
//! |---|---|
//! | [`printable`], [`printable_path`] | escapes a value that a user or a peer has supplied |
//! | [`shell_word`] | quotes a word of a printed command |
//! | [`program_name`] | returns the program that a remedy tells the operator to run |
//! | [`are_node_ids_hexadecimal`] | returns the notation of node IDs |
//!
//! The program's name and the notation apply to the whole process, because `Display` has no context
//! through which they could be passed. A program sets them before it starts a node.
//!
//! ```
//! let name = "alice\nERROR forged line";
//! assert_eq!(quorate_text::printable(name), r"alice\nERROR forged line");
//! ```

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    clippy::disallowed_types
)]

mod node_ids;
mod printable;
mod program_name;
mod shell_word;

pub use node_ids::{are_node_ids_hexadecimal, show_node_ids_in_hexadecimal};
pub use printable::{printable, printable_path};
pub use program_name::{program_name, set_program_name};
pub use shell_word::shell_word;
