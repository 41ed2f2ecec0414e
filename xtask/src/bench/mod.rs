//! The benchmarks: the command that [publishes](publish) their results, and the steps that run each
//! benchmark briefly, to show that it still works.

mod build;
mod conditions;
mod pages;
pub(crate) mod publish;
mod sections;

use anyhow::{Result, ensure};
use xshell::cmd;

use crate::project::{Project, Skipped, require};
use crate::suites::TestBuild;
use sections::{Program, SECTIONS, UNPUBLISHED};

const PEERS_MANIFEST: &str = "benches/peers/Cargo.toml";

/// Runs the benchmarks of the workspace.
pub(crate) fn ours(project: &Project) -> Result<()> {
    let TestBuild { sh, arguments, .. } = TestBuild::new(project)?;
    let arguments = &arguments;
    let published = SECTIONS.iter().filter_map(|section| match section.program {
        Program::Bench(name) => Some((name, section.short)),
        Program::Peers => None,
    });
    for (name, options) in published.chain(UNPUBLISHED) {
        let options = options.split_whitespace();
        cmd!(
            sh,
            "cargo test -q {arguments...} --bench {name} -- {options...}"
        )
        .run()?;
    }
    Ok(())
}

/// Runs the benchmarks of `benches/peers`. The comparison of clusters needs root.
pub(crate) fn peers(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    let run = || {
        cmd!(
            sh,
            "cargo run -q --locked --manifest-path {PEERS_MANIFEST} --"
        )
    };
    run().args(["damage", "--step", "997"]).run()?;
    require(&sh, &["ip", "nsenter"])?;
    ensure!(
        cmd!(sh, "id -u").read()? == "0",
        Skipped("the emulated network needs root".to_owned())
    );
    for section in SECTIONS.iter().filter(|it| it.program == Program::Peers) {
        run().args(section.short.split_whitespace()).run()?;
    }
    Ok(())
}
