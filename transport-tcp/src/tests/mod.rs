//! Unit tests that span several modules.

mod fuzz;
