//! [`Workload`]: clients that record what they do, and the checkers of that history.

pub(crate) mod counters;
mod history;
pub(crate) mod lists;
pub(crate) mod registers;
pub(crate) mod store;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use quorate_testkit::Random;

use crate::cluster::NemesisCluster;

/// A kind of load on the cluster.
pub(crate) trait Workload: Sync {
    fn name(&self) -> &'static str;

    /// Returns the number of concurrent clients.
    fn clients(&self) -> u64;

    /// Runs a client until the run stops it.
    fn run_client(&self, client: Client<'_>) -> Result<()>;

    fn successes(&self) -> &Successes;

    /// Reads the history that only some members may have, before a member's data is deleted.
    fn catch_up(&self, _cluster: &NemesisCluster) -> Result<()> {
        Ok(())
    }

    /// Reads everything that was written, after the cluster has recovered and the clients have
    /// stopped.
    fn read_final_state(&self, cluster: &NemesisCluster) -> Result<()>;

    /// Reads everything from a restored cluster. The checkers treat the result as a read during
    /// `time`, in which the backup was taken.
    fn read_backup(&self, _cluster: &NemesisCluster, _time: &Range<Instant>) -> Result<()> {
        bail!("the workload {} cannot check a backup", self.name())
    }

    /// Writes the history to the directory of the run, and returns the verdict of each checker. An
    /// error means that there is no verdict. The default is for a workload that checks each
    /// response at once.
    fn check(&self, cluster: &NemesisCluster) -> Result<Vec<Verdict>> {
        let [reads, writes] = self.successes().get();
        cluster.announce(format_args!(
            "{}: {reads} reads, {writes} writes",
            self.name()
        ));
        Ok(Vec::new())
    }
}

/// The result of a checker.
pub(crate) struct Verdict {
    pub(crate) checker: &'static str,
    /// The checker must reject a run with `--stale-reads`.
    pub(crate) detects_stale_reads: bool,
    /// A summary of the history, or the first anomaly.
    pub(crate) result: Result<String, String>,
}

/// The numbers of successful reads and writes.
#[derive(Default)]
pub(crate) struct Successes([AtomicU64; 2]);

impl Successes {
    pub(crate) fn count(&self, is_write: bool) {
        self.0[usize::from(is_write)].fetch_add(1, Relaxed);
    }

    /// Returns the number of reads, and the number of writes.
    pub(crate) fn get(&self) -> [u64; 2] {
        self.0.each_ref().map(|count| count.load(Relaxed))
    }
}

/// What the thread of a client gets from the run.
pub(crate) struct Client<'a> {
    /// The index of the client within its workload.
    pub(crate) number: u64,
    pub(crate) random: Random,
    pub(crate) cluster: &'a NemesisCluster,
    rate: u32,
    is_stopped: &'a AtomicBool,
}

impl<'a> Client<'a> {
    pub(crate) const fn new(
        number: u64,
        random: Random,
        rate: u32,
        cluster: &'a NemesisCluster,
        is_stopped: &'a AtomicBool,
    ) -> Self {
        Self {
            number,
            random,
            cluster,
            rate,
            is_stopped,
        }
    }

    /// Waits until the next operation is due. Returns false if the client must stop.
    pub(crate) fn pace(&mut self) -> bool {
        sleep(Duration::from_micros(
            self.random.below(2_000_000 / u64::from(self.rate)),
        ));
        !self.is_stopped()
    }

    /// Returns true if the client must stop.
    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Relaxed) || self.cluster.has_failed()
    }
}

/// The number of distinct prefixes of keys.
const PREFIXES: u64 = 100;

/// Returns a prefix of the keys of [`key_name`].
pub(crate) fn random_prefix(random: &mut Random) -> String {
    format!("{:02}", random.below(PREFIXES))
}

/// Returns the name of a key. Consecutive numbers get distant prefixes, so every range of keys has
/// keys of every workload.
pub(crate) fn key_name(kind: &str, number: u64) -> String {
    format!("{:02}/{kind}/{number}", number * 37 % PREFIXES)
}
