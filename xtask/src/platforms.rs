//! The step that compiles the library for each platform that the README names.

use anyhow::{Context, Result, ensure};
use xshell::{Shell, cmd};

use crate::project::{Project, Skipped, is_installed};

const LINUX: &str = "x86_64-unknown-linux-gnu";
const MACOS: &str = "aarch64-apple-darwin";
const WINDOWS: &str = "x86_64-pc-windows-msvc";

/// The features that every platform has. `tls` needs a C compiler for the target, so it is only
/// checked for Linux.
const PORTABLE: &str = "raft,multi-paxos,paxos,tcp,client,metrics,json,protobuf";

/// The only error that the feature `file` may cause on Windows.
const NO_FILES: &str = "the feature `file` of quorate needs a Unix system";

/// Checks the library with the oldest supported version of Rust.
pub(crate) fn check(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    use_oldest_rust(project, &sh)?;
    sh.set_var("CARGO_TARGET_DIR", project.target().join("platforms"));
    sh.set_var("RUSTFLAGS", "-D warnings");
    let check = |target: &str, features: &str| {
        cmd!(
            sh,
            "cargo check -q --locked -p quorate --target {target} --no-default-features"
        )
        .arg(format!("--features={PORTABLE},{features}"))
    };
    check(LINUX, "file,tls").run()?;
    check(MACOS, "file").run()?;
    check(WINDOWS, "").run()?;

    let printed = check(WINDOWS, "file").ignore_status().read_stderr()?;
    let is_error =
        |line: &&str| line.starts_with("error") && !line.contains("build script logged errors");
    let errors: Vec<&str> = printed.lines().filter(is_error).collect();
    ensure!(
        matches!(errors[..], [error] if error.contains(NO_FILES)),
        "the feature `file` must cause exactly one error on Windows, {NO_FILES:?}:\n{printed}"
    );
    Ok(())
}

/// Installs the compiler of `rust-version` with the standard libraries of all targets, and makes
/// `sh` use it.
fn use_oldest_rust(project: &Project, sh: &Shell) -> Result<()> {
    let version = project
        .library()?
        .rust_version
        .as_ref()
        .context("Cargo.toml has no rust-version")?;
    let version = format!("{}.{}", version.major, version.minor);
    if is_installed(sh, "micromamba") {
        let prefix = project.target().join(format!("rust-{version}"));
        let libraries =
            [LINUX, MACOS, WINDOWS].map(|target| format!("rust-std-{target}={version}"));
        if !prefix.join("bin/cargo").exists() {
            cmd!(
                sh,
                "micromamba create -q -y -p {prefix} -c conda-forge rust={version} {libraries...}"
            )
            .run()?;
        }
        // The environment has its own C compiler, which must not replace that of the system.
        let programs = sh.create_dir(prefix.join("rust-only"))?;
        cmd!(
            sh,
            "ln -sf {prefix}/bin/cargo {prefix}/bin/rustc {programs}"
        )
        .quiet()
        .run()?;
        sh.set_var(
            "PATH",
            format!("{}:{}", programs.display(), sh.var("PATH")?),
        );
    } else {
        ensure!(
            is_installed(sh, "rustup"),
            Skipped("neither micromamba nor rustup is installed".to_owned())
        );
        let targets = [LINUX, MACOS, WINDOWS].join(",");
        cmd!(
            sh,
            "rustup toolchain install {version} --profile minimal --target {targets}"
        )
        .run()?;
        sh.set_var("RUSTUP_TOOLCHAIN", &version);
    }
    let found = cmd!(sh, "rustc --version").read()?;
    ensure!(
        found.starts_with(&format!("rustc {version}.")),
        "expected Rust {version}, found {found}"
    );
    Ok(())
}
