//! Starts etcd, quorate-kv and redis-server on one disk, and runs the load generator of `benches/peers` against them.

use anyhow::Result;
use xshell::{Shell, cmd};

use super::Effort;
use crate::project::{Project, require};
use crate::server::{Server, is_listening, wait_for};

const IDS: [&str; 3] = ["1", "2", "3"];

/// Returns the table that the load generator prints with `options`.
pub(super) fn measure(project: &Project, sh: &Shell, effort: Effort, options: &[String]) -> Result<String> {
    require(sh, &["etcd", "redis-server", "redis-cli", "redis-benchmark"])?;
    let ((profile, built), target) = (effort.profile(), project.target());
    let build = || cmd!(sh, "cargo build -q --locked {profile} --target-dir {target}");
    build().args(["--manifest-path", "benches/peers/Cargo.toml", "--bin", "served"]).run()?;
    build().args(["--package", "quorate-kv"]).run()?;

    let directory = sh.create_temp_dir()?;
    let data = directory.path();
    let joined = |member: fn(&str) -> String| IDS.map(member).join(",");
    let etcd_peers = joined(|id| format!("n{id}=http://127.0.0.1:2380{id}"));
    let kv_peers = joined(|id| format!("{id}=127.0.0.1:2700{id}"));
    let mut servers = Vec::new();
    for id in IDS {
        let etcd = cmd!(
            sh,
            "etcd --name n{id} --data-dir {data}/etcd-{id} --initial-cluster {etcd_peers}
                --listen-client-urls http://127.0.0.1:2379{id} --advertise-client-urls http://127.0.0.1:2379{id}
                --listen-peer-urls http://127.0.0.1:2380{id} --initial-advertise-peer-urls http://127.0.0.1:2380{id}"
        );
        servers.push(Server::start(etcd, &data.join(format!("etcd-{id}.log")))?);
        let kv = cmd!(
            sh,
            "{target}/{built}/quorate-kv node --id {id} --data {data}/kv-{id} --peer {kv_peers}
                --listen 127.0.0.1:2640{id} --peer-listen 127.0.0.1:2700{id}"
        );
        servers.push(Server::start(kv, &data.join(format!("kv-{id}.log")))?);
    }
    let redis =
        cmd!(sh, "redis-server --port 26400 --bind 127.0.0.1 --appendonly no --dir {data} --save").arg("");
    servers.push(Server::start(redis, &data.join("redis.log"))?);

    wait_for("redis-server", || is_listening("127.0.0.1:26400"))?;
    for id in IDS {
        let set = cmd!(sh, "redis-cli -p 2640{id} set ready yes").ignore_stderr();
        wait_for("quorate-kv", || set.read().is_ok_and(|response| response == "OK"))?;
        wait_for("etcd", || is_ready(&data.join(format!("etcd-{id}.log"))))?;
    }
    if effort == Effort::Measure {
        // A new log fills its first files with zeros while it writes. The ceiling's files are filled beforehand, so kv is
        // measured after it has begun to reuse its files.
        cmd!(sh, "redis-benchmark -p 26401 -t set -d 256 -P 16 -n 1000000 -q").ignore_stdout().run()?;
    }

    let (etcd, kv) = (joined(|id| format!("127.0.0.1:2379{id}")), joined(|id| format!("127.0.0.1:2640{id}")));
    let load =
        cmd!(sh, "{target}/{built}/served --etcd {etcd} --kv {kv} --alone 127.0.0.1:26400 {options...}");
    let version = cmd!(sh, "etcd --version").read()?;
    Ok(format!("{}\n{}", version.lines().next().unwrap_or_default(), load.read()?))
}

/// Returns true if the log of etcd says that the member has joined its cluster.
fn is_ready(log: &std::path::Path) -> bool {
    std::fs::read_to_string(log).is_ok_and(|log| log.contains("ready to serve client requests"))
}
