//! [`Fault`]: the faults of a member, and the checks that they have taken effect.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use clap::ValueEnum;
use quorate_network::Link;
use quorate_tests::process::Process;
use quorate_tests::small_disk::SmallDisk;
use tokio::time::timeout;

use crate::REGION;
use crate::cluster::ComparedCluster;
use crate::program::Kind;
use crate::service::TOGGLE_STUCK;
use crate::writer::{Refusals, Writer};

const SYNC_DELAY: Duration = Duration::from_millis(200);
/// The bandwidth of a thin link in Mbit/s: about a quarter of the writers' traffic.
const THIN_MEGABITS: u32 = 5;
/// The texts with which quorate and etcd log `ENOSPC`.
const FULL_DISK_MESSAGES: [&str; 2] = ["the disk is full", "no space left on device"];
/// The time in which a healthy member applies all acknowledged writes, and responds to a read.
const HEALTHY_TIME_MAX: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    /// `apply` blocks; only for the service on the library
    StuckApply,
    /// strace delays each sync by 200 ms
    SlowDisk,
    /// A file takes all free space of the member's file system
    FullDisk,
    /// The links to the other members carry 5 Mbit/s
    ThinLink,
    /// The process gets SIGSTOP
    Frozen,
}

impl Fault {
    /// Returns whether a program of `kind` can have this fault.
    pub fn applies_to(self, kind: Kind) -> bool {
        self != Self::StuckApply || kind == Kind::Library
    }

    /// Injects the fault at the member on `host`. Returns `None` if this machine lacks the means.
    pub fn inject(self, cluster: &ComparedCluster, host: usize) -> Option<Injected<'_>> {
        let mut tracer = None;
        match self {
            Self::StuckApply => cluster.members[host].signal(TOGGLE_STUCK),
            Self::SlowDisk => tracer = Some(delay_syncs(cluster, host)?),
            Self::FullDisk => cluster.disks[host].as_ref()?.leave_free(0),
            Self::ThinLink => set_bandwidth(cluster, host, NonZeroU32::new(THIN_MEGABITS)),
            Self::Frozen => cluster.members[host].signal("-STOP"),
        }
        Some(Injected {
            fault: self,
            cluster,
            host,
            began: Instant::now(),
            bytes_before: link_bytes(cluster, host),
            _tracer: tracer,
        })
    }
}

/// A fault in progress. Dropping the value ends the fault.
pub struct Injected<'a> {
    fault: Fault,
    cluster: &'a ComparedCluster,
    host: usize,
    pub began: Instant,
    /// The `link_bytes` at `began`.
    bytes_before: Vec<u64>,
    _tracer: Option<Process>,
}

impl Injected<'_> {
    /// Describes the effect of the fault on its member, or returns `None` if there is no effect.
    /// The writers must have just stopped.
    pub fn effect(&self, acknowledged: &BTreeSet<u64>) -> Option<String> {
        let effect = self.expected_effect(acknowledged)?;
        Some(match self.cluster.members[self.host].exit_status() {
            Some(status) => format!("{effect}, and has ended ({status})"),
            None => effect,
        })
    }

    fn expected_effect(&self, acknowledged: &BTreeSet<u64>) -> Option<String> {
        match self.fault {
            Fault::SlowDisk => {
                let trace = fs::read_to_string(self.cluster.file(self.host, "trace")).ok()?;
                let syncs = trace.matches("(DELAYED)").count();
                (syncs > 0).then(|| format!("{syncs} syncs were delayed"))
            }
            Fault::ThinLink => {
                let totals = link_bytes(self.cluster, self.host).into_iter();
                let bytes = totals.zip(&self.bytes_before).map(|(now, then)| now - then);
                let megabits = bytes.max()? as f64 * 8e-6 / self.began.elapsed().as_secs_f64();
                // The bytes include the packets that the link has dropped.
                let share = megabits / f64::from(THIN_MEGABITS);
                (0.5..2.0)
                    .contains(&share)
                    .then(|| format!("a link got {megabits:.1} Mbit/s"))
            }
            // The member need not lag, because it has preallocated the current file of its log.
            Fault::FullDisk => {
                let log = fs::read_to_string(self.cluster.file(self.host, "log")).ok()?;
                let is_reported = FULL_DISK_MESSAGES.iter().any(|text| log.contains(text));
                is_reported.then(|| "has logged a full disk".to_owned())
            }
            Fault::StuckApply | Fault::Frozen => self.lag(acknowledged),
        }
    }

    /// Describes how far the member's own state is behind, or returns `None` if it has all keys.
    fn lag(&self, acknowledged: &BTreeSet<u64>) -> Option<String> {
        thread::sleep(HEALTHY_TIME_MAX);
        let read = async || {
            let hosts = [self.host];
            let refusals = Refusals::default();
            let writer = Writer::connect(self.cluster, &hosts, HEALTHY_TIME_MAX, &refusals).await?;
            writer.keys(true).await
        };
        let keys = self.cluster.run_on(self.host, async || {
            timeout(HEALTHY_TIME_MAX, read()).await?
        });
        let Ok(keys) = keys else {
            return Some("serves no local read".to_owned());
        };
        let missing = acknowledged.difference(&keys).count();
        (missing > 0).then(|| format!("lags by {missing} writes"))
    }
}

impl Drop for Injected<'_> {
    fn drop(&mut self) {
        let Self { cluster, host, .. } = *self;
        match self.fault {
            Fault::StuckApply => cluster.members[host].signal(TOGGLE_STUCK),
            // The kernel detaches the tracer when it is killed.
            Fault::SlowDisk => {}
            Fault::FullDisk => cluster.disks[host].iter().for_each(SmallDisk::clear),
            Fault::ThinLink => set_bandwidth(cluster, host, None),
            Fault::Frozen => cluster.members[host].signal("-CONT"),
        }
    }
}

/// Attaches `strace` to the member on `host`. Returns `None` if `strace` is missing or may not
/// attach.
fn delay_syncs(cluster: &ComparedCluster, host: usize) -> Option<Process> {
    let member = &cluster.members[host];
    let mut strace = Command::new("strace");
    strace
        .args(["-f", "-qq", "-e", "trace=fsync,fdatasync", "-e"])
        .arg(format!(
            "inject=fsync,fdatasync:delay_exit={}",
            SYNC_DELAY.as_micros()
        ))
        .args(["-p", &member.id().to_string(), "-o"])
        .arg(cluster.file(host, "trace"));
    let tracer = Process::spawn(strace.stdin(Stdio::null())).ok()?;
    while member.status_field("TracerPid:")? == 0 {
        if tracer.exit_status().is_some() {
            return None;
        }
        thread::sleep(Duration::from_millis(1));
    }
    Some(tracer)
}

fn peers(cluster: &ComparedCluster, host: usize) -> impl Iterator<Item = usize> {
    (0..cluster.members.len()).filter(move |peer| *peer != host)
}

/// Sets the bandwidth between `host` and each other member, in Mbit/s.
fn set_bandwidth(cluster: &ComparedCluster, host: usize, megabits_per_second: Option<NonZeroU32>) {
    let link = Link {
        megabits_per_second,
        ..Link::with_round_trip(REGION)
    };
    peers(cluster, host).for_each(|peer| cluster.network.set_between(host, peer, link));
}

/// Returns the bytes so far on each link between `host` and another member.
fn link_bytes(cluster: &ComparedCluster, host: usize) -> Vec<u64> {
    peers(cluster, host)
        .flat_map(|peer| [(host, peer), (peer, host)])
        .map(|(from, to)| cluster.network.sent_bytes(from, to))
        .collect()
}
