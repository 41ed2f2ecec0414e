//! [`Build`]: the programs that the chosen sections need.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result};
use cargo_metadata::Message;
use cargo_metadata::camino::Utf8PathBuf;
use xshell::{Cmd, Shell, cmd};

use super::PEERS_MANIFEST;
use super::sections::{PACKAGES, Program, SQLITE, Section};
use crate::project::Project;
use crate::size::LAST_RELEASE;

/// The name of the benchmark `interfaces` that is built with the last release.
pub(super) const BASELINE: &str = "interfaces-baseline";

fn cargo_build(sh: &Shell, is_short: bool) -> Cmd<'_> {
    let profile = if is_short { "test" } else { "release" };
    cmd!(
        sh,
        "cargo build --profile {profile} --message-format json-render-diagnostics"
    )
}

/// The paths of the built executables, by the names of their targets.
pub(super) struct Build(BTreeMap<String, Utf8PathBuf>);

impl Build {
    /// Builds the programs of `sections`, with one call of Cargo for each workspace. hiqlite takes
    /// long to build, so a short run omits it.
    pub(super) fn new(sh: &Shell, sections: &[&Section], is_short: bool) -> Result<Self> {
        let cargo = || cargo_build(sh, is_short).arg("--locked");
        let mut build = Self(BTreeMap::new());
        let mut benches = Vec::new();
        let mut peers = Vec::new();
        for section in sections {
            match section.program {
                Program::Bench(name) => benches.push(format!("--bench={name}")),
                Program::Peers => peers.push("--bin=quorate-peers"),
            }
            if section.program == SQLITE && !is_short {
                peers.extend(["--bin=hiqlite", "--features=hiqlite"]);
            }
        }
        if !benches.is_empty() {
            build.add(&cargo().args(PACKAGES).args(benches))?;
        }
        if !peers.is_empty() {
            build.add(
                &cargo()
                    .args(["--manifest-path", PEERS_MANIFEST])
                    .args(peers),
            )?;
        }
        Ok(build)
    }

    /// Builds [`BASELINE`] in a workspace of its own, with the third-party versions of this checkout.
    pub(super) fn add_baseline(
        &mut self,
        project: &Project,
        sh: &Shell,
        is_short: bool,
    ) -> Result<()> {
        // Cargo builds a crate again when its path changes, so the files stay in one place.
        let release = project.target().join("releases").join(LAST_RELEASE);
        if !release.exists() {
            let unfinished = release.with_extension("new");
            project.extract_commit_into(LAST_RELEASE, &sh.create_dir(&unfinished)?)?;
            fs::rename(unfinished, &release)?;
        }
        let directory = project.target().join("bench").join(BASELINE);
        let manifest = directory.join("Cargo.toml");
        let text = include_str!("baseline.toml")
            .replace("{checkout}", project.root().as_str())
            .replace("{release}", release.as_str());
        sh.write_file(&manifest, text)?;
        sh.copy_file("Cargo.lock", directory)?;
        self.add(
            &cargo_build(sh, is_short)
                .arg("--manifest-path")
                .arg(manifest),
        )
    }

    /// Runs `cargo`, and records the executables that it reports.
    fn add(&mut self, cargo: &Cmd<'_>) -> Result<()> {
        println!("$ {cargo}");
        for message in Message::parse_stream(cargo.read()?.as_bytes()) {
            if let Message::CompilerArtifact(artifact) = message?
                && let Some(path) = artifact.executable
            {
                self.0.insert(artifact.target.name, path);
            }
        }
        Ok(())
    }

    /// Returns the path of the executable of the target `name`.
    pub(super) fn path(&self, name: &str) -> Result<&Utf8PathBuf> {
        self.0
            .get(name)
            .with_context(|| format!("Cargo has built no program {name}"))
    }
}
