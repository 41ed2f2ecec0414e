//! Tests with child processes on the real file system: kills under load, and injected I/O errors.

mod killed;
mod writer;
