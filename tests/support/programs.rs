//! Builds the programs of the workspace that tests run.

use std::env;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::Value;

/// Returns the path of an example, built with the features of this test.
pub fn example(name: &str) -> PathBuf {
    let packages = ["--package", "examples", "--package", "quorate-tests"];
    prebuilt(&format!("examples/{name}"))
        .unwrap_or_else(|| build(&[&packages[..], &["--example", name], &same_features()].concat()))
}

/// Returns the path of `quorate`, the operators' program.
pub fn operator_tool() -> PathBuf {
    prebuilt("quorate").unwrap_or_else(|| build(&["--package", "quorate-cli", "--bin", "quorate"]))
}

/// Returns the path of the program that has the same `name` as its package.
pub fn program(name: &str) -> PathBuf {
    prebuilt(name).unwrap_or_else(|| build(&["--package", name, "--bin", name]))
}

/// `cargo xtask` builds all programs before the tests, and names their directory in
/// `QUORATE_PROGRAMS`.
fn prebuilt(path: &str) -> Option<PathBuf> {
    env::var_os("QUORATE_PROGRAMS").map(|directory| PathBuf::from(directory).join(path))
}

/// Builds the program that these arguments of `cargo build` select, and returns its path.
fn build(selection: &[&str]) -> PathBuf {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args([
        "build",
        "--quiet",
        "--profile",
        "test",
        "--message-format",
        "json-render-diagnostics",
    ]);
    cargo.args(selection);
    // Cargo has set these for the test. A build script that watches them would run again.
    for name in env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    let output = cargo
        .current_dir(crate::root())
        .stderr(Stdio::inherit())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{selection:?} does not build");
    let mut messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let program =
        messages.find_map(|message| message.ok()?["executable"].as_str().map(PathBuf::from));
    program.expect("cargo names the program")
}

/// Returns Cargo's arguments for the features of this build.
fn same_features() -> Vec<&'static str> {
    let enabled = [
        // The tests of an extension enable no engine in this package.
        (
            "raft",
            cfg!(any(feature = "raft", not(feature = "__engine"))),
        ),
        ("multi-paxos", cfg!(feature = "multi-paxos")),
        ("paxos", cfg!(feature = "paxos")),
        ("tcp", cfg!(feature = "tcp")),
        ("file", cfg!(feature = "file")),
        ("client", cfg!(feature = "client")),
        ("tls", cfg!(feature = "tls")),
        ("metrics", cfg!(feature = "metrics")),
    ];
    let mut arguments = vec!["--no-default-features"];
    for (feature, _) in enabled.into_iter().filter(|(_, enabled)| *enabled) {
        arguments.extend(["--features", feature]);
    }
    arguments
}
