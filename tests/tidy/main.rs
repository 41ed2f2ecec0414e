//! The conventions of this project that no standard tool checks. Each rule is a function that
//! returns its violations, and has a test with an input that violates it. `clippy.toml` and
//! `deny.toml` have the other rules.

mod dependencies;
mod footprint;
mod hidden_items;
mod import_cycles;
mod layout;
mod named_engines;
mod options;
mod pages;
mod patterns;
mod pitfalls;
mod publication;
mod skips;
mod source_files;
mod terms;
mod tokens;
mod tree;
mod troubleshooting;

/// Panics if there are violations, and lists one per line.
fn assert_none(violations: impl IntoIterator<Item = String>) {
    let violations: Vec<String> = violations.into_iter().collect();
    assert!(
        violations.is_empty(),
        "{} violations:\n{}\n",
        violations.len(),
        violations.join("\n")
    );
}
