//! The steps that run other projects' software against quorate. A script drives each of them.

use anyhow::{Result, ensure};
use cargo_metadata::camino::Utf8PathBuf;
use xshell::cmd;

use crate::project::{Project, Skipped, require, run_skippable};
use crate::suites::TestBuild;

/// Runs client libraries of Redis against quorate-kv.
pub(crate) fn redis_clients(project: &Project) -> Result<()> {
    let TestBuild { sh, programs, .. } = TestBuild::new(project)?;
    run_skippable(cmd!(
        sh,
        "extensions/kv/compat/run --engine raft {programs}/quorate-kv"
    ))
}

/// Compares quorate-etcd with etcd, as etcd's clients see them.
pub(crate) fn etcd_clients(project: &Project) -> Result<()> {
    require(&project.shell()?, &["etcd", "etcdctl", "protoc", "curl"])?;
    let TestBuild { sh, programs, .. } = TestBuild::new(project)?;
    Ok(cmd!(
        sh,
        "extensions/etcd/compat/run --program {programs}/quorate-etcd"
    )
    .run()?)
}

/// Downloads etcd 3.5 and its etcdctl from Debian 13, unless that is done, and returns their
/// directory.
pub(crate) fn unpack_etcd_3_5(project: &Project) -> Result<Utf8PathBuf> {
    let sh = project.shell()?;
    let directory = project.target().join("tools/etcd-3.5");
    run_skippable(cmd!(
        sh,
        "extensions/etcd/compat/unpack-etcd trixie {directory}"
    ))?;
    Ok(directory.join("usr/bin"))
}

/// Compares quorate-etcd with etcd 3.5 and its etcdctl.
pub(crate) fn etcd_3_5(project: &Project) -> Result<()> {
    require(&project.shell()?, &["curl"])?;
    let directory = unpack_etcd_3_5(project)?;
    let TestBuild { sh, programs, .. } = TestBuild::new(project)?;
    sh.set_var("PATH", format!("{directory}:{}", sh.var("PATH")?));
    let parts = ["tour", "calls", "gateway", "snapshots", "aetcd", "etcd3"];
    Ok(cmd!(
        sh,
        "extensions/etcd/compat/run --program {programs}/quorate-etcd {parts...}"
    )
    .run()?)
}

/// Runs Patroni and PostgreSQL on quorate-etcd, without and with authentication.
pub(crate) fn patroni(project: &Project) -> Result<()> {
    let TestBuild { sh, programs, .. } = TestBuild::new(project)?;
    let script = || {
        cmd!(
            sh,
            "extensions/etcd/compat/patroni --program {programs}/quorate-etcd"
        )
    };
    run_skippable(script())?;
    run_skippable(script().arg("--auth"))
}

/// Runs Kubernetes on quorate-etcd.
pub(crate) fn kubernetes(project: &Project) -> Result<()> {
    let TestBuild { sh, programs, .. } = TestBuild::new(project)?;
    let effort = ["--seconds", "20", "--objects", "500"];
    run_skippable(cmd!(
        sh,
        "extensions/etcd/compat/kubernetes {effort...} --program {programs}/quorate-etcd"
    ))
}

/// Runs quorate-kv on the file systems of Linux.
pub(crate) fn file_systems(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    ensure!(
        cmd!(sh, "id -u").read()? == "0",
        Skipped("the virtual machine needs root".to_owned())
    );
    Ok(cmd!(sh, ".ci/file-systems").run()?)
}
