//! The workspace as the steps see it: its packages, its features, and shells in its root directory.

use std::path::Path;
use std::process::Command;
use std::{env, fmt};

use anyhow::{Context, Result, ensure};
use cargo_metadata::camino::Utf8Path;
use cargo_metadata::{Metadata, MetadataCommand, Package};
use xshell::{Cmd, Shell, TempDir, cmd};

/// The engines, by the names of their features.
pub(crate) const ENGINES: [&str; 3] = ["raft", "multi-paxos", "paxos"];

/// The exit status of a step or script that cannot run because a program is missing.
pub(crate) const SKIPPED: u8 = 77;

/// Settings that shorten a build from scratch. A variable that is already set takes precedence.
const QUICK_BUILD: [(&str, &str); 5] = [
    ("CARGO_INCREMENTAL", "0"),
    // A panic names its line without debug information.
    ("CARGO_PROFILE_DEV_DEBUG", "0"),
    ("CARGO_PROFILE_PROOF_DEBUG", "0"),
    // jemalloc is fully optimised in every profile, which takes three times as long.
    ("EXTRA_CFLAGS", "-Og"),
    // Huge pages for the compiler's allocator save 5 % of its time.
    ("MALLOC_CONF", "thp:always,metadata_thp:always"),
];

/// The error of a step that cannot run because a program is missing. The summary shows the step as
/// skipped.
#[derive(Debug)]
pub(crate) struct Skipped(pub(crate) String);

impl fmt::Display for Skipped {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Skipped {}

/// The workspace that contains the current directory.
pub(crate) struct Project(Metadata);

impl Project {
    /// Reads the manifests of the workspace.
    pub(crate) fn open() -> Result<Self> {
        Ok(Self(MetadataCommand::new().no_deps().exec()?))
    }

    /// The root directory.
    pub(crate) fn root(&self) -> &Utf8Path {
        &self.0.workspace_root
    }

    /// Cargo's target directory.
    pub(crate) fn target(&self) -> &Utf8Path {
        &self.0.target_directory
    }

    /// The members of the workspace.
    pub(crate) fn packages(&self) -> &[Package] {
        &self.0.packages
    }

    /// Returns whether a Cargo command selects `package` if it names no package.
    pub(crate) fn is_default_member(&self, package: &Package) -> bool {
        self.0.workspace_default_members.contains(&package.id)
    }

    /// The package `quorate`.
    pub(crate) fn library(&self) -> Result<&Package> {
        self.0
            .root_package()
            .context("the workspace has no root package")
    }

    /// Returns a temporary directory with the files of `commit`.
    pub(crate) fn extract_commit(&self, commit: &str) -> Result<TempDir> {
        let directory = self.plain_shell()?.create_temp_dir()?;
        self.extract_commit_into(commit, directory.path())?;
        Ok(directory)
    }

    /// Writes the files of `commit` into the directory `path`.
    pub(crate) fn extract_commit_into(&self, commit: &str, path: &Path) -> Result<()> {
        let sh = self.plain_shell()?;
        let archive = cmd!(sh, "git archive {commit}")
            .output()
            .with_context(|| format!("cannot read the commit {commit}; fetch the history"))?;
        cmd!(sh, "tar -x -C {path}")
            .stdin(archive.stdout)
            .quiet()
            .run()?;
        Ok(())
    }

    /// Returns a shell in the root directory, with the user's environment.
    pub(crate) fn plain_shell(&self) -> Result<Shell> {
        let sh = Shell::new()?;
        sh.change_dir(self.root());
        Ok(sh)
    }

    /// Returns a shell for checks. Its builds are quick, and it finds the programs that `.ci/run`
    /// has installed.
    pub(crate) fn shell(&self) -> Result<Shell> {
        let sh = self.plain_shell()?;
        for (name, value) in QUICK_BUILD {
            set_default(&sh, name, value);
        }
        // Packages outside of the workspace share the third-party crates that are built.
        sh.set_var("CARGO_TARGET_DIR", self.target());
        let path = sh.var_os("PATH").unwrap_or_default();
        let installed = self.root().join("target/tools/bin").into_std_path_buf();
        sh.set_var(
            "PATH",
            env::join_paths(env::split_paths(&path).chain([installed]))?,
        );
        Ok(sh)
    }
}

/// Sets an environment variable, unless the user has set it.
pub(crate) fn set_default(sh: &Shell, name: &str, value: &str) {
    if sh.var_os(name).is_none() {
        sh.set_var(name, value);
    }
}

/// Returns true if a directory of `PATH` contains the program.
pub(crate) fn is_installed(sh: &Shell, program: &str) -> bool {
    env::split_paths(&sh.var_os("PATH").unwrap_or_default())
        .any(|directory| directory.join(program).is_file())
}

/// Fails with [`Skipped`] unless all `programs` are installed.
pub(crate) fn require(sh: &Shell, programs: &[&str]) -> Result<()> {
    for program in programs {
        ensure!(
            is_installed(sh, program),
            Skipped(format!("{program} is not installed; see .ci/run"))
        );
    }
    Ok(())
}

/// Runs a script that exits with [`SKIPPED`] if it lacks a program.
pub(crate) fn run_skippable(script: Cmd<'_>) -> Result<()> {
    let line = script.to_string();
    println!("$ {line}");
    let status = Command::from(script)
        .status()
        .with_context(|| format!("cannot start `{line}`"))?;
    ensure!(
        status.code() != Some(SKIPPED.into()),
        Skipped(format!("`{line}` lacks a program"))
    );
    ensure!(status.success(), "`{line}` ended with {status}");
    Ok(())
}
