//! Holders of leases that renew with etcd's own client, while the cluster loses one member.

use std::env;
use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_testkit::Random;
use quorate_tests::process::Process;

use super::{ETCD_PORT, Etcd, Gateway};
use crate::cluster::{NemesisCluster, address};
use crate::faults::Fault;
use crate::sandbox::Unsupported;
use crate::systems::{Operator, random_member};

/// Number of holders. Each holder chooses its member at random.
const HOLDERS: usize = 9;
const TTL: Duration = Duration::from_secs(10);
/// Duration of the fault. A lease that is not renewed during the fault ends within this time, even
/// if a new leader restarts its TTL.
const FAULT_TIME: Duration = Duration::from_secs(16);

/// An `etcdctl lease keep-alive`, which exits when it considers its lease lost.
struct Holder {
    lease: u64,
    process: Process,
}

/// Returns the command for `etcdctl`, without the user's endpoints, credentials and proxies.
fn etcdctl() -> Command {
    let mut command = Command::new("etcdctl");
    command
        .env_clear()
        .env("PATH", env::var_os("PATH").unwrap_or_default())
        .env("ETCDCTL_API", "3")
        .stdin(Stdio::null());
    command
}

impl Holder {
    /// Grants a lease at `member`, and waits until a client of all members has renewed the lease.
    fn start(cluster: &NemesisCluster, member: u64) -> Result<Self> {
        let lease = cluster.retry("a lease", || Gateway(member).grant(TTL))?;
        let endpoints: Vec<_> = cluster
            .members()
            .into_iter()
            .map(|id| address(id, ETCD_PORT).to_string())
            .collect();
        let path = cluster.directory.join(format!("holder-{lease:x}.log"));
        let log = File::create(&path)?;
        let process = Process::spawn(
            etcdctl()
                .arg(format!("--endpoints={}", endpoints.join(",")))
                .args(["lease", "keep-alive", &format!("{lease:x}")])
                .stdout(log.try_clone()?)
                .stderr(log),
        )?;
        cluster.retry("the first renewal", || {
            let printed = fs::read_to_string(&path)?;
            ensure!(
                printed.contains("keepalived"),
                "etcdctl printed {printed:?}"
            );
            Ok(())
        })?;
        Ok(Self { lease, process })
    }
}

impl Etcd<'_> {
    /// Isolates or kills one member, and fails if a holder loses its lease. No other fault or
    /// change may occur meanwhile.
    pub(super) fn hold_leases(&self, random: &mut Random) -> Result<()> {
        ensure!(
            etcdctl().arg("version").output().is_ok(),
            Unsupported("etcdctl is not installed; see .ci/run".to_owned())
        );
        let cluster = self.cluster;
        self.wait_until_healthy()?;
        let any = random_member(cluster, random)?;
        let holders = (0..HOLDERS)
            .map(|_| Holder::start(cluster, any))
            .collect::<Result<Vec<_>>>()?;
        let victim = self.leader().filter(|_| random.one_in(2)).unwrap_or(any);
        let witness = *cluster
            .others(victim)
            .first()
            .context("the cluster has only one member")?;
        let fault = if random.one_in(3) {
            Fault::Kill
        } else {
            Fault::Isolate
        };
        cluster.announce(format_args!(
            "fault {fault:?} at member {victim}, while {HOLDERS} clients hold leases"
        ));
        fault.inject(cluster, victim, random, || {
            sleep(FAULT_TIME);
            let found = cluster.retry("the leases", || Gateway(witness).leases_with_keys())?;
            for Holder { lease, process } in &holders {
                ensure!(
                    found.contains(lease) && process.exit_status().is_none(),
                    "the holder of lease {lease:x} has lost it; see holder-{lease:x}.log"
                );
            }
            Ok(())
        })?;
        self.wait_until_healthy()
    }
}
