//! [`Monitor`]: measures the disk usage periodically, removes older snapshots from a disk that is
//! nearly full, and follows the repair of damaged files.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_lock::lock;

use super::Target;
use super::stop::Stop;
use super::usage::Files;
use crate::damage::Subject;
use crate::format::identity;
use crate::snapshots::bases;

/// Interval between the rounds of the monitor.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Summing up the files takes at most `1 / LISTING_DIVISOR` of the time. A host may have a
/// directory for each of many groups.
const LISTING_DIVISOR: u32 = 100;

/// The state of the thread `quorate-monitor`.
pub(super) struct Monitor {
    target: Target,
    stop: Arc<Stop>,
    /// The lengths of the log's files when they were last summed up.
    files: Files,
    /// The earliest time at which the files are summed up again.
    list_at: Instant,
}

impl Monitor {
    pub(super) fn new(target: Target, stop: Arc<Stop>) -> Self {
        Self {
            target,
            stop,
            files: Files::default(),
            list_at: Instant::now(),
        }
    }

    /// Runs until the log is closed.
    pub(super) fn run(mut self) {
        loop {
            bases::release_if_short(&self.target.shared, self.target.directory.path(), 0);
            self.measure();
            self.follow_repairs();
            if !self.stop.sleep(ROUND_INTERVAL) {
                return;
            }
        }
    }

    /// Publishes the disk usage. Sums up the files again only if that is due.
    fn measure(&mut self) {
        let directory = self.target.directory.path();
        let started = Instant::now();
        if started >= self.list_at {
            self.files = Files::of(directory);
            self.list_at = started + started.elapsed() * LISTING_DIVISOR;
        }
        self.target
            .shared
            .set_disk_usage(self.files.usage(directory));
    }

    /// Forgets the damage that is gone, and updates the work that removes the remaining damage.
    fn follow_repairs(&self) {
        let Target { shared, queue, .. } = &self.target;
        let subjects = shared.damage.subjects();
        if subjects.is_empty() {
            return;
        }
        let gone: Vec<Subject> = subjects
            .into_iter()
            .filter(|subject| self.is_gone(*subject))
            .collect();
        shared.damage.clear(|subject| gone.contains(&subject));
        if shared.damage.newest_segment().is_some() {
            shared.plan_compactions();
            queue.wake_for_deadline();
        }
        shared.wake();
    }

    /// Returns whether the damaged file `subject` has been repaired, or is no longer needed.
    fn is_gone(&self, subject: Subject) -> bool {
        let Target {
            directory,
            store,
            shared,
            segments,
            ..
        } = &self.target;
        match subject {
            Subject::Identity => {
                identity::store_of(&**directory).is_ok_and(|found| found == Some(*store))
            }
            Subject::Segment(seq) => lock(segments)
                .front()
                .is_some_and(|oldest| oldest.header.seq > seq),
            // The log records a snapshot only after its file is durable.
            Subject::Snapshot(id, index) => shared
                .logs()
                .get(id)
                .is_none_or(|log| log.summary.snapshot_index() > index),
        }
    }
}
