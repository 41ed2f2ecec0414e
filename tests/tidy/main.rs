//! The conventions of this project that no standard tool checks. Each rule is a function that returns its violations,
//! and has a test with an input that violates it. `clippy.toml` and `deny.toml` have the other rules.

mod arrows;
mod circles;
mod incidents;
mod pages;
mod patterns;
mod refusals;
mod shape;
mod skips;
mod tokens;
mod tree;

/// Panics if there are violations, and lists 1 per line.
fn assert_none(complaints: impl IntoIterator<Item = String>) {
    let complaints: Vec<String> = complaints.into_iter().collect();
    assert!(complaints.is_empty(), "{} complaints:\n{}\n", complaints.len(), complaints.join("\n"));
}
