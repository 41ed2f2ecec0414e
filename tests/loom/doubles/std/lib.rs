//! The standard library, with loom's synchronisation and a virtual clock. All other items are those
//! of the real library.

pub use std::*;

mod blocking;
pub mod sync;
pub mod thread;
pub mod time;

pub use blocking::reset_clock;
