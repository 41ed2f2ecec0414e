//! The steps that run each benchmark briefly, to show that it still works.

use anyhow::Result;
use xshell::cmd;

use super::{Effort, summary};
use crate::project::Project;
use crate::suites::TestBuild;

/// The benchmarks of the workspace, with their options.
const OURS: [(&str, &str); 13] = [
    ("cluster", "--seconds 0.05 --rounds 1 --entries 20000 --plots {plots}"),
    ("costs", "--seconds 0.05"),
    ("troubled", "--seconds 1 --rounds 1"),
    ("snapshot", "--mebibytes 4 --rounds 1"),
    ("snapshot", "--backup --mebibytes 20 --value 4096 --writes 200 --rounds 1"),
    ("groups", "--millis 50 --rounds 1 --groups-max 16"),
    ("idle_groups", "--groups 50 --seconds 1"),
    ("wal", "--seconds 0.05 --rounds 1 --batches 16 --reopened 4"),
    ("micro", ""),
    ("beside_etcd", "--short"),
    ("commit", "--short"),
    ("processes", "--machines 5 --rounds 1"),
    ("sqlite", "--mebibytes 2 --seconds 0.5"),
];

/// Runs the benchmarks of the workspace.
pub(crate) fn ours(project: &Project) -> Result<()> {
    let TestBuild { sh, arguments, .. } = TestBuild::new(project)?;
    let (arguments, plots) = (&arguments, sh.create_temp_dir()?);
    for (name, options) in OURS {
        let plots = plots.path().to_string_lossy();
        let options = options.split_whitespace().map(|option| option.replace("{plots}", &plots));
        cmd!(sh, "cargo test -q {arguments...} --bench {name} -- {options...}").run()?;
    }
    Ok(())
}

/// Runs the benchmarks of `benches/peers`, and renders the summary from their output.
pub(crate) fn peers(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    let run = || cmd!(sh, "cargo run -q --locked --manifest-path benches/peers/Cargo.toml");
    run().args(["--", "wal", "--batches", "16", "--seconds", "0.05", "--rounds", "1"]).run()?;
    run().args(["--", "damage", "--step", "997"]).run()?;
    run().args(["--bin", "allocations", "--", "--commands", "1024"]).run()?;

    let directory = sh.create_dir(project.target().join("xtask/summary"))?;
    summary::measure(project, &sh, Effort::Smoke, &directory)?;
    println!("{}", summary::render(&directory)?);
    Ok(())
}
