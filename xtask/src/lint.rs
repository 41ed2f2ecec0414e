//! The steps that read code without running it.

use anyhow::{Result, ensure};
use xshell::{Shell, cmd};

use crate::nemesis::PORCUPINE;
use crate::project::{Project, require};
use crate::threads::LOOM_MODELS;

const DENY_WARNINGS: [&str; 3] = ["--", "-D", "warnings"];

/// The lints for packages outside of the workspace. The last three allow what `clippy.toml` lists
/// for the pure crates.
const OUTSIDE_LINTS: [&str; 7] = [
    "-Funsafe_code",
    "-Dclippy::dbg_macro",
    "-Dclippy::todo",
    "-Dclippy::unimplemented",
    "-Aclippy::disallowed_macros",
    "-Aclippy::disallowed_methods",
    "-Aclippy::disallowed_types",
];

/// The packages outside of the workspace, with the targets that compile.
const OUTSIDE: [(&str, &str); 6] = [
    ("tests/fixtures/service", "--all-targets"),
    ("tests/fixtures/broken_storage", "--all-targets"),
    ("tests/fixtures/mistakes", "--lib"),
    (PORCUPINE, "--all-targets"),
    (LOOM_MODELS, "--bins"),
    ("benches/peers", "--all-targets"),
];

/// Returns a shell with a separate target directory, so that the tests do not wait for its lock.
fn shell(project: &Project) -> Result<Shell> {
    shell_in(project, "lint")
}

/// Returns a shell for builds that link no program, in this subdirectory of the target directory.
pub(crate) fn shell_in(project: &Project, subdirectory: &str) -> Result<Shell> {
    let sh = project.shell()?;
    let target = project.target().join(subdirectory);
    sh.set_var("CARGO_TARGET_DIR", &target);
    // Nothing is linked here, so an empty library saves the build of jemalloc.
    let jemalloc = target.join("libjemalloc.a");
    if !jemalloc.exists() {
        sh.write_file(&jemalloc, "")?;
    }
    sh.set_var("JEMALLOC_OVERRIDE", jemalloc);
    Ok(sh)
}

/// Checks the formatting.
pub(crate) fn format(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    cmd!(sh, "cargo fmt --all --check").run()?;
    for (directory, _) in OUTSIDE {
        cmd!(
            sh,
            "cargo fmt --check --manifest-path {directory}/Cargo.toml"
        )
        .run()?;
    }
    cmd!(
        sh,
        "cargo fmt --check --manifest-path {LOOM_MODELS}/Cargo.toml -p loom-std -p loom-tokio -p loom-futures"
    )
    .run()?;
    Ok(())
}

/// Checks the dependencies against `deny.toml`.
pub(crate) fn dependencies(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    require(&sh, &["cargo-deny"])?;
    cmd!(
        sh,
        "cargo-deny --workspace --locked check --deny warnings licenses bans sources"
    )
    .run()?;
    let unused = [
        "--allow=license-not-encountered",
        "--allow=license-exception-not-encountered",
    ];
    for directory in [PORCUPINE, LOOM_MODELS] {
        cmd!(
            sh,
            "cargo-deny --manifest-path {directory}/Cargo.toml --locked check --config deny.toml"
        )
        .args(unused)
        .args(["--deny=warnings", "licenses", "sources"])
        .run()?;
    }
    Ok(())
}

/// Checks the GitHub Actions workflow.
pub(crate) fn workflow(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    require(&sh, &["actionlint"])?;
    Ok(cmd!(sh, "actionlint .github/workflows/ci.yml").run()?)
}

/// Runs clippy on all targets of the workspace.
pub(crate) fn clippy(project: &Project) -> Result<()> {
    let sh = shell(project)?;
    Ok(cmd!(
        sh,
        "cargo clippy -q --locked --keep-going --workspace --all-targets --all-features {DENY_WARNINGS...}"
    )
    .run()?)
}

/// Runs clippy on the packages outside of the workspace.
pub(crate) fn clippy_outside(project: &Project) -> Result<()> {
    let sh = shell(project)?;
    for (directory, targets) in OUTSIDE {
        let mut clippy = cmd!(
            sh,
            "cargo clippy -q --manifest-path {directory}/Cargo.toml {targets}"
        );
        if directory.starts_with("tests/fixtures/") {
            // A fixture has no lock file of its own, and uses the versions of the workspace.
            sh.copy_file("Cargo.lock", directory)?;
        } else {
            clippy = clippy.arg("--locked");
        }
        clippy.args(DENY_WARNINGS).args(OUTSIDE_LINTS).run()?;
    }
    Ok(())
}

/// Runs clippy on the library with each feature alone, on a service without TLS, and on each
/// program alone.
pub(crate) fn features(project: &Project) -> Result<()> {
    with_each_feature(project, &["-p", "quorate"])?;
    let sh = shell(project)?;
    for feature in ["gateway", "program", "partitions"] {
        cmd!(
            sh,
            "cargo clippy -q -p quorate-service --no-default-features --features=raft,{feature} {DENY_WARNINGS...}"
        )
        .run()?;
    }
    cmd!(
        sh,
        "cargo clippy -q -p quorate-redb --no-default-features {DENY_WARNINGS...}"
    )
    .run()?;
    each_alone(
        project,
        [
            "quorate-kv",
            "quorate-etcd",
            "quorate-cli",
            "quorate-service",
        ],
        &[],
    )
}

/// Runs clippy on each package alone. In a build of the whole workspace, a package can use a
/// feature that only another package enables.
fn each_alone<'a>(
    project: &Project,
    packages: impl IntoIterator<Item = &'a str>,
    targets: &[&str],
) -> Result<()> {
    let sh = shell(project)?;
    let clippy = |package: &str| {
        cmd!(
            sh,
            "cargo clippy -q --keep-going -p {package} {targets...} {DENY_WARNINGS...}"
        )
        .run()
    };
    let failed: Vec<_> = packages
        .into_iter()
        .filter(|package| clippy(package).is_err())
        .collect();
    ensure!(
        failed.is_empty(),
        "clippy fails for these packages: {failed:?}"
    );
    Ok(())
}

/// Runs clippy with each feature alone on all packages that forward the library's features, and on
/// each package alone.
pub(crate) fn features_of_all_targets(project: &Project) -> Result<()> {
    let packages = [
        "quorate",
        "quorate-tests",
        "benches",
        "examples",
        "quorate-kv",
    ];
    let selection: Vec<_> = packages
        .iter()
        .flat_map(|name| ["-p", name])
        .chain(["--all-targets", "--features=quorate-tests/long"])
        .collect();
    with_each_feature(project, &selection)?;
    each_alone(
        project,
        project
            .packages()
            .iter()
            .map(|package| package.name.as_str()),
        &["--all-targets"],
    )
}

/// Runs clippy on `selection` without features, and then with each public feature alone.
fn with_each_feature(project: &Project, selection: &[&str]) -> Result<()> {
    let sh = shell(project)?;
    let features = project.library()?.features.keys().map(String::as_str);
    let features = features.filter(|name| !name.starts_with("__"));
    for feature in [""].into_iter().chain(features) {
        cmd!(
            sh,
            "cargo clippy -q {selection...} --no-default-features --features={feature} {DENY_WARNINGS...}"
        )
        .run()?;
    }
    Ok(())
}

/// Builds the API documentation.
pub(crate) fn rustdoc(project: &Project) -> Result<()> {
    let sh = shell(project)?;
    sh.set_var("RUSTDOCFLAGS", "-D warnings");
    Ok(cmd!(
        sh,
        "cargo doc -q --keep-going --no-deps --workspace --all-features"
    )
    .run()?)
}
