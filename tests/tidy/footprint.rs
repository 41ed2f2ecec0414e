//! A program compiles only the crates that it uses.

use std::process::Command;

use crate::assert_none;
use crate::tree::{page, root};

const PARTITIONS: &str = "quorate-partitions";
const TRANSACTIONS: &str = "quorate-transactions";
const LOAD: &str = "quorate-load";
const PLOTS: &str = "plotters";
const CLI: &str = "quorate-cli";

const UNUSED_BY_SERVICE: &[&str] = &[PARTITIONS, TRANSACTIONS, PLOTS, LOAD];
const UNUSED_BY_SERVER: &[&str] = &[PARTITIONS, TRANSACTIONS, PLOTS, LOAD, CLI];

/// For each package, the crates that it must not compile with its default features.
const UNUSED: [(&str, &[&str]); 11] = [
    ("quorate", UNUSED_BY_SERVER),
    ("quorate-service", UNUSED_BY_SERVICE),
    ("http-service", UNUSED_BY_SERVICE),
    ("reminders", UNUSED_BY_SERVICE),
    ("replicated-sqlite", UNUSED_BY_SERVICE),
    ("quorate-kv", UNUSED_BY_SERVICE),
    ("quorate-etcd", UNUSED_BY_SERVER),
    ("disk-state", UNUSED_BY_SERVER),
    ("own-port", UNUSED_BY_SERVER),
    ("disk-partitions", &[PLOTS, LOAD]),
    ("bank", &[PLOTS, LOAD]),
];

/// Returns the crates that a build of `package` alone compiles. `cargo metadata` cannot tell,
/// because it unifies the features of the whole workspace.
fn compiled_by(package: &str) -> Vec<String> {
    compiled_with(&["--package", package])
}

/// Returns the crates that a build with this selection of a package and its features compiles.
fn compiled_with(selection: &[&str]) -> Vec<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--edges=no-dev", "--prefix=none"])
        .args(selection)
        .current_dir(root())
        .output()
        .expect("cargo runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{error}");
    let tree = String::from_utf8_lossy(&output.stdout);
    let names = tree.lines().filter_map(|line| line.split(' ').next());
    names.map(str::to_owned).collect()
}

/// Returns a violation for each crate of `unused` that `package` compiles.
fn violations(package: &str, unused: &[&str]) -> Vec<String> {
    let compiled = compiled_by(package);
    unused
        .iter()
        .filter(|name| compiled.iter().any(|it| it == *name))
        .map(|name| format!("{package} compiles {name}; see `cargo tree -p {package} -i {name}`"))
        .collect()
}

#[test]
fn programs_compile_no_unused_crate() {
    assert_none(
        UNUSED
            .iter()
            .flat_map(|(package, unused)| violations(package, unused)),
    );
}

#[test]
fn compiled_crate_is_reported() {
    let used = [PARTITIONS, TRANSACTIONS, LOAD, PLOTS, CLI];
    assert_eq!(violations(CLI, &used).len(), used.len());
}

/// Returns the crates that `cargo kv` compiles.
fn compiled_by_first_command() -> Vec<String> {
    let config = page(".cargo/config.toml");
    let alias = config
        .lines()
        .find_map(|line| line.strip_prefix("kv = \"run --profile quick "))
        .and_then(|rest| rest.strip_suffix(" --\""))
        .expect("the alias `kv` runs a program");
    compiled_with(&alias.split(' ').collect::<Vec<_>>())
}

/// jemalloc needs `make`, and it and aws-lc take minutes to build.
#[test]
fn first_command_compiles_no_c() {
    let is_c_compiler = |name: &String| name == "cc";
    assert!(!compiled_by_first_command().iter().any(is_c_compiler));
    assert!(compiled_by(CLI).iter().any(is_c_compiler));
}

#[test]
fn default_features_keep_jemalloc_and_tls() {
    for (package, needed) in [
        ("quorate-kv", "tikv-jemallocator"),
        ("quorate-service", "rustls"),
        ("quorate-service", "rcgen"),
    ] {
        let compiled = compiled_by(package);
        assert!(
            compiled.iter().any(|name| name == needed),
            "{package} lacks {needed}"
        );
    }
}

/// Returns the crates with an optimisation level in `config` that the program `quorate` does not
/// compile. Cargo ignores them without a warning.
fn stale_levels(config: &str) -> Vec<String> {
    let compiled = compiled_by(CLI);
    let levels = config
        .lines()
        .filter_map(|line| line.split_once(".opt-level"));
    let names = levels.map(|(name, _)| name.to_owned());
    names.filter(|name| !compiled.contains(name)).collect()
}

#[test]
fn install_profile_names_only_compiled_crates() {
    let config = page("extensions/cli/.cargo/config.toml");
    assert!(config.contains(".opt-level"));
    assert_none(stale_levels(&config));
    assert_eq!(
        stale_levels("axum.opt-level = 0\ntokio.opt-level = 1"),
        ["axum"]
    );
}
