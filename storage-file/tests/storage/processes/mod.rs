//! Tests with child processes on the real file system: kills under load, injected I/O errors, and
//! the tool `quorate-log`.

mod killed;
#[cfg(feature = "tool")]
mod tool;
mod writer;
