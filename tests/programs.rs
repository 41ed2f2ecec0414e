//! Builds the programs of the workspace that tests run.

use std::env;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::Value;

/// Builds the one program that these arguments of `cargo build` select, from the sources as they are now. Returns its path.
///
/// `QUORATE_CARGO_OPTIONS` has further arguments. `.ci/run` names its own there, so that cargo builds no library again.
pub fn build(selection: &[&str]) -> PathBuf {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--quiet", "--profile", "test", "--message-format", "json-render-diagnostics"]);
    cargo.args(selection).args(env::var("QUORATE_CARGO_OPTIONS").unwrap_or_default().split_whitespace());
    // Cargo has set these for the test. A build script that watches them would run again.
    for name in env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    let output = cargo.current_dir(crate::root()).stderr(Stdio::inherit()).output().expect("cargo runs");
    assert!(output.status.success(), "{selection:?} does not build");
    let mut messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let program = messages.find_map(|message| message.ok()?["executable"].as_str().map(PathBuf::from));
    program.expect("cargo names the program")
}
