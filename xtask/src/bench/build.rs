//! [`Build`]: the programs that the chosen sections need.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use cargo_metadata::Message;
use cargo_metadata::camino::Utf8PathBuf;
use xshell::{Cmd, Shell, cmd};

use super::PEERS_MANIFEST;
use super::sections::{PACKAGES, Program, SQLITE, Section};

/// The paths of the built executables, by the names of their targets.
pub(super) struct Build(BTreeMap<String, Utf8PathBuf>);

impl Build {
    /// Builds the programs of `sections`, with one call of Cargo for each workspace. hiqlite takes
    /// long to build, so a short run omits it.
    pub(super) fn new(sh: &Shell, sections: &[&Section], is_short: bool) -> Result<Self> {
        let profile = if is_short { "test" } else { "release" };
        let cargo = || {
            cmd!(
                sh,
                "cargo build --locked --profile {profile} --message-format json-render-diagnostics"
            )
        };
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
