//! The steps that run each benchmark briefly, to show that it still works.

use anyhow::{Result, ensure};
use xshell::cmd;

use crate::project::{Project, Skipped, require};
use crate::suites::TestBuild;

/// The benchmarks of the workspace, with their options.
const OURS: [(&str, &str); 15] = [
    ("cluster", "--seconds 0.05 --rounds 1 --entries 20000"),
    ("engines", "--short"),
    ("costs", "--seconds 0.05"),
    ("troubled", "--seconds 1 --rounds 1"),
    ("snapshot", "--mebibytes 4 --rounds 1"),
    (
        "snapshot",
        "--backup --mebibytes 20 --value 4096 --writes 200 --rounds 1",
    ),
    (
        "groups",
        "--millis 50 --rounds 1 --groups 1,16 --threads 0,2",
    ),
    ("idle_groups", "--groups 50 --seconds 1"),
    ("wal", "--seconds 0.05 --rounds 1 --batches 16 --reopened 4"),
    ("micro", ""),
    ("partitions", ""),
    ("beside_etcd", "--short"),
    ("commit", "--short"),
    ("processes", "--machines 5 --rounds 1"),
    ("sqlite", "--mebibytes 2 --seconds 0.5"),
];

/// Runs the benchmarks of the workspace.
pub(crate) fn ours(project: &Project) -> Result<()> {
    let TestBuild { sh, arguments, .. } = TestBuild::new(project)?;
    let arguments = &arguments;
    for (name, options) in OURS {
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
            "cargo run -q --locked --manifest-path benches/peers/Cargo.toml --"
        )
    };
    run().args(["damage", "--step", "997"]).run()?;
    require(&sh, &["ip", "nsenter"])?;
    ensure!(
        cmd!(sh, "id -u").read()? == "0",
        Skipped("the emulated network needs root".to_owned())
    );
    run()
        .args("cluster --round-trips 2 --rates 100,200 --seconds 0.5 --cold".split(' '))
        .run()?;
    Ok(())
}
