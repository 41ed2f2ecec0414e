//! The steps that run other projects' software against quorate. A script drives each of them.

use anyhow::{Result, ensure};
use xshell::cmd;

use crate::project::{Project, Skipped, require, run_skippable};
use crate::suites::TestBuild;

/// Runs client libraries of Redis against quorate-kv.
pub(crate) fn redis_clients(project: &Project) -> Result<()> {
    let TestBuild { sh, programs, .. } = TestBuild::new(project)?;
    run_skippable(cmd!(sh, "extensions/kv/compat/run --engine raft {programs}/quorate-kv"))
}

/// Compares quorate-etcd with etcd, as etcd's clients see them.
pub(crate) fn etcd_clients(project: &Project) -> Result<()> {
    require(&project.shell()?, &["etcd", "etcdctl", "protoc", "curl"])?;
    let TestBuild { sh, programs, .. } = TestBuild::new(project)?;
    Ok(cmd!(sh, "extensions/etcd/compat/run --program {programs}/quorate-etcd").run()?)
}

/// Runs Kubernetes on quorate-etcd.
pub(crate) fn kubernetes(project: &Project) -> Result<()> {
    let TestBuild { sh, programs, .. } = TestBuild::new(project)?;
    let effort = ["--seconds", "20", "--objects", "500"];
    run_skippable(cmd!(sh, "extensions/etcd/compat/kubernetes {effort...} --program {programs}/quorate-etcd"))
}

/// Runs quorate-kv on the file systems of Linux.
pub(crate) fn file_systems(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    ensure!(cmd!(sh, "id -u").read()? == "0", Skipped("the virtual machine needs root".to_owned()));
    Ok(cmd!(sh, ".ci/file-systems").run()?)
}
