//! The steps that check the synchronisation between threads with loom.

use anyhow::Result;
use xshell::cmd;

use crate::project::Project;

/// The package of the models, which is outside of the workspace.
pub(crate) const LOOM_MODELS: &str = "tests/loom";

/// Checks all models, with `arguments` for their program.
pub(crate) fn check(project: &Project, arguments: &[&str]) -> Result<()> {
    let sh = project.shell()?;
    // A separate directory, so that the tests do not wait for its lock.
    sh.set_var("CARGO_TARGET_DIR", project.target().join("loom"));
    Ok(cmd!(
        sh,
        "cargo run -q --locked --manifest-path {LOOM_MODELS}/Cargo.toml -- {arguments...}"
    )
    .run()?)
}
