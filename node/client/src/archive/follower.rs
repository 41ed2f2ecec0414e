//! [`Follower`]: the loop of an archiver. It reads entries, writes them in batches, and schedules
//! the bases and the pruning.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::{ClusterId, GroupId, Index, LogTime};
use quorate_node::BackupInfo;
use quorate_node::internal::{
    ArchiveEnd, ArchiveHead, ArchiveProgress, ArchiveReport, ArchiveTail, ArchiveWriter,
    BackupInfoInternals, EntryFile,
};
use quorate_retry::Backoff;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::archive::base::BaseJob;
use crate::archive::config::ArchiverConfig;
use crate::archive::directory::Directory;
use crate::archive::error::ArchiverError;
use crate::archive::event::{ArchiverEvent, Events};
use crate::archive::head::{Barrier, HeadKeeper};
use crate::archive::members::{Batch, Fetched, Lag, Members};

/// Interval of the reads while the archive is current.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The least time between two files that are not full.
const FILE_INTERVAL: Duration = Duration::from_millis(500);
/// The greatest age of the newest base, if entries follow it. Only whole bases can be pruned.
const BASE_INTERVAL_MAX: Duration = Duration::from_hours(24);
/// The greatest interval of the pruning, which also follows each base.
const PRUNE_INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// Backoff after a failed base. Each attempt costs a member a snapshot.
const BASE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(300));

/// The newest base in the archive.
struct NewestBase {
    index: Index,
    state_bytes: u64,
    /// The time at which the base is too old.
    expires_at: Instant,
}

/// A running archiver. It stages a base outside of the archive until the base is complete, and
/// until the entries reach it. After a gap, the entries continue at the staged base, and are staged
/// with it. So a base may take longer than the members retain their logs.
pub(super) struct Follower<'a> {
    directory: Directory,
    members: Members,
    config: ArchiverConfig,
    events: Events<'a>,
    cluster: ClusterId,
    group: GroupId,
    /// The last entry that was read. `None` if the archive can continue only at a new base.
    tail: Option<ArchiveTail>,
    /// The entries that are read, and not yet written.
    pending: Option<Arc<EntryFile>>,
    /// The earliest time at which `pending` is written, unless it is full.
    write_at: Instant,
    /// The last entry that is written, or that a staged base includes.
    written: ArchiveTail,
    /// The end of the archive itself, while the entries are staged.
    staged_after: Option<ArchiveTail>,
    lag: Arc<Lag>,
    progress: watch::Sender<ArchiveProgress>,
    head: HeadKeeper,
    /// The read barrier that is in flight.
    barrier: JoinSet<Option<Barrier>>,
    /// The time at which `tail` was the cluster's last entry, for [`Lag::confirm`].
    tail_current_at: i64,
    /// Whether the last read has confirmed that the cluster continues the archive, or has a gap.
    is_in_contact: bool,
    base: Option<NewestBase>,
    /// The weight of the files since the newest base, and the part of it before `base_job` began.
    weight: u64,
    weight_before_job: u64,
    base_job: Option<BaseJob>,
    /// Number of consecutive failed bases.
    base_failures: u32,
    base_retry_at: Instant,
    pruning: JoinSet<Result<usize, String>>,
    prune_at: Instant,
    cancellation: Cancellation,
}

impl<'a> Follower<'a> {
    /// Continues the archive at `end`. `contact` is the first response of a member.
    pub(super) fn new(
        directory: Directory,
        mut members: Members,
        contact: Batch,
        end: Option<ArchiveEnd>,
        config: ArchiverConfig,
        events: Events<'a>,
    ) -> Self {
        let now = Instant::now();
        let wall = contact.source.wall;
        let tail = end.as_ref().map(|end| end.tail);
        let lag = Arc::new(Lag::new(
            tail.map_or(0, |tail| wall.millis_since(tail.time)),
        ));
        let (id, path) = directory.identity();
        let report = ArchiveReport {
            id,
            reported_at: LogTime::ZERO,
            lag_ms: 0,
            lag_max_ms: millis(config.lag_max),
            directory: path,
        };
        let progress = watch::Sender::default();
        members.begin_reports(contact.cluster, &report, &lag, progress.subscribe());
        let head = end.as_ref().map(|end| end.head.clone());
        let nothing = ArchiveTail {
            index: Index::ZERO,
            checksum: None,
            time: LogTime::ZERO,
        };
        let mut follower = Self {
            directory,
            members,
            config,
            events,
            cluster: contact.cluster,
            group: contact.source.group,
            tail,
            pending: None,
            write_at: now,
            written: tail.unwrap_or(nothing),
            staged_after: None,
            lag,
            progress,
            head: HeadKeeper::new(head.unwrap_or_else(|| ArchiveHead::new(contact.cluster))),
            barrier: JoinSet::new(),
            tail_current_at: i64::MIN,
            is_in_contact: tail.is_none(),
            base: None,
            weight: end.as_ref().map_or(0, |end| end.weight),
            weight_before_job: 0,
            base_job: None,
            base_failures: 0,
            base_retry_at: now,
            pruning: JoinSet::new(),
            prune_at: now,
            cancellation: Cancellation::default(),
        };
        if let Some(ArchiveEnd { base, .. }) = &end {
            let age = Duration::from_millis(wall.millis_since(base.taken_at));
            follower.set_base(base, age);
        }
        follower
    }

    /// Archives until `stop` completes.
    pub(super) async fn run(
        mut self,
        mut stop: Pin<&mut (impl Future<Output = ()> + Send)>,
    ) -> Result<(), ArchiverError> {
        let mut has_more = true;
        let result = loop {
            // Only this part may be interrupted: it changes no file.
            let reading = async {
                if !has_more {
                    sleep(POLL_INTERVAL).await;
                }
                self.read().await
            };
            tokio::select! {
                biased;
                () = &mut stop => break Ok(()),
                read = reading => match read {
                    Ok(more) => has_more = more,
                    Err(error) => break Err(error),
                },
            }
            let is_full = self.pending.as_ref().is_some_and(|file| file.is_full());
            if (is_full || Instant::now() >= self.write_at)
                && let Err(cause) = self.write().await
            {
                self.events.lasting(ArchiverEvent::Retrying { cause });
            }
            if self.pending.is_none() && self.staged_after.is_none() {
                self.lag.confirm(self.tail_current_at);
            }
            self.advance_base().await;
            self.advance_head().await;
            self.advance_pruning();
        };
        let closed = self.close().await;
        result.and(closed.map_err(ArchiverError::Directory))
    }

    /// Writes the pending entries, ends the background work, and unlocks the directory.
    async fn close(mut self) -> Result<(), String> {
        self.cancellation.cancel();
        self.pruning.abort_all();
        self.base_job = None;
        let written = self.write().await;
        let written = written.and(self.write_head().await);
        let discarded = self.directory.run(ArchiveWriter::discard_staged).await;
        self.directory.close().await;
        written.and(discarded)
    }

    /// Adds the next entries to `pending`. Returns whether further entries are ready to be read.
    async fn read(&mut self) -> Result<bool, ArchiverError> {
        let has_room = self.pending.as_ref().is_none_or(|file| !file.is_full());
        let Some(tail) = self.tail.filter(|_| has_room) else {
            return Ok(false);
        };
        let asked_at = self.lag.ago(0);
        let fetching = self.members.fetch(self.cluster, tail, &mut self.events);
        let fetched = fetching.await?;
        self.is_in_contact = !matches!(fetched, Fetched::Nothing(_));
        match fetched {
            Fetched::Batch(batch) => {
                // The entry of an election may have no time of its own.
                let mut timed = batch.entries.iter().filter(|entry| entry.time > tail.time);
                if let Some(newest) = timed.next_back() {
                    self.head.check_time(newest, self.members.walls());
                }
                return Ok(self.append(tail, batch, asked_at));
            }
            Fetched::Gap => {
                self.tail = None;
                self.head.record_gap(tail.index, self.members.walls()[0]);
                self.events.send(ArchiverEvent::Gap { after: tail.index });
            }
            Fetched::Nothing(fault) => self.events.lasting(fault),
        }
        Ok(false)
    }

    /// Adds the entries of `batch` that fit to `pending`. Returns whether the member has more.
    fn append(&mut self, mut tail: ArchiveTail, batch: Batch, asked_at: i64) -> bool {
        let before = tail.index;
        if !batch.entries.is_empty() {
            let mut file = match self.pending.take() {
                Some(file) => Arc::unwrap_or_clone(file),
                None => EntryFile::after(self.cluster, self.group, tail),
            };
            for entry in batch.entries {
                file.push(entry);
            }
            tail = file.tail();
            self.pending = (tail.index > self.written.index).then(|| Arc::new(file));
            self.tail = Some(tail);
        }
        let has_more = tail.index < batch.source.applied;
        self.tail_current_at = if batch.is_current && !has_more {
            asked_at
        } else {
            self.lag.ago(batch.source.wall.millis_since(tail.time))
        };
        has_more && tail.index > before
    }

    /// Writes the pending entries as a file. They stay pending after an error.
    async fn write(&mut self) -> Result<(), String> {
        let Some(file) = self.pending.clone() else {
            return Ok(());
        };
        self.write_at = Instant::now() + FILE_INTERVAL;
        let tail = file.tail();
        let cluster = self.cluster;
        let is_staged = self.staged_after.is_some();
        let write = move |writer: &ArchiveWriter| writer.write_entries(cluster, &file, is_staged);
        self.weight += self.directory.run(write).await?;
        self.pending = None;
        self.written = tail;
        if !is_staged {
            self.report_archived();
        }
        Ok(())
    }

    fn report_archived(&mut self) {
        let ArchiveTail { index, time, .. } = self.written;
        self.events.send(ArchiverEvent::Archived { index, time });
    }

    /// Passes the progress to the reporters. Begins a barrier and writes the head, if that is due.
    async fn advance_head(&mut self) {
        self.progress.send_replace(ArchiveProgress {
            next: self.tail.map(|_| self.written.index.next()),
            gap_after: self.head.gap_since(self.cutoff()),
        });
        if let Some(Ok(Some(barrier))) = self.barrier.try_join_next() {
            self.head.record_barrier(barrier);
        }
        if !self.head.take_due() {
            return;
        }
        // A barrier would wake the quiescent group of a host.
        let is_idle_group =
            self.group != GroupId::ZERO && self.head.has_barrier(self.written.index);
        if self.barrier.is_empty() && self.is_in_contact && !is_idle_group {
            let member = self.members.member(0);
            let began_at = Instant::now();
            let [wall, _] = self.members.walls();
            self.barrier.spawn(async move {
                let index = member.client.read_index().await?;
                Some(Barrier {
                    began_at,
                    wall,
                    index,
                })
            });
        }
        if let Err(cause) = self.write_head().await {
            self.events.lasting(ArchiverEvent::Retrying { cause });
        }
    }

    /// Writes the head if it has changed. A directory without a base is no archive yet.
    async fn write_head(&mut self) -> Result<(), String> {
        let last = self.staged_after.unwrap_or(self.written).index;
        let Some(head) = self.base.as_ref().and_then(|_| self.head.changed(last)) else {
            return Ok(());
        };
        let write = move |writer: &ArchiveWriter| writer.write_head(&head).map(|()| head);
        let head = self.directory.run(write).await?;
        self.head.record_stored(head);
        Ok(())
    }

    /// Returns the wall time from which on every state must stay restorable. A single clock that is
    /// far ahead does not advance it.
    fn cutoff(&self) -> LogTime {
        let [wall, _] = self.members.walls();
        LogTime(wall.0.saturating_sub(millis(self.config.keep)))
    }

    /// Begins a base that is due, and adds a finished base to the archive.
    async fn advance_base(&mut self) {
        let Some(job) = &self.base_job else {
            return self.begin_base_if_due();
        };
        // In this order, a finished job has its final progress.
        let is_finished = job.is_finished();
        let progress = job.progress();
        if let Some(info) = &progress.info {
            self.events.send(ArchiverEvent::TakingBase {
                written_bytes: progress.written_bytes,
                state_bytes: info.state_bytes,
            });
            if info.index > self.written.index {
                if self.tail.is_some() || self.pending.is_some() {
                    return;
                }
                self.staged_after = Some(self.written);
                self.written = info.archive_tail();
                self.tail = Some(self.written);
            }
        }
        if is_finished
            && let Some(job) = self.base_job.take()
            && let Err(cause) = self.commit_base(job.finish().await).await
        {
            self.abandon_base(cause).await;
        }
    }

    fn begin_base_if_due(&mut self) {
        let now = Instant::now();
        let is_outdated = |base: &NewestBase| {
            let is_outweighed = self.weight >= base.state_bytes.max(self.config.base_every_bytes);
            self.written.index > base.index && (is_outweighed || now >= base.expires_at)
        };
        let is_due = self.tail.is_none() || self.base.as_ref().is_none_or(is_outdated);
        if is_due && self.is_in_contact && now >= self.base_retry_at {
            let member = self.members.member(self.base_failures as usize);
            let directory = self.directory.clone();
            let after = self.written.index;
            self.base_job = Some(BaseJob::begin(directory, member, self.cluster, after));
            self.weight_before_job = self.weight;
        }
    }

    async fn commit_base(&mut self, staged: Result<BackupInfo, String>) -> Result<(), String> {
        let info = staged?;
        let cluster = self.cluster;
        let index = info.index;
        let commit = move |writer: &ArchiveWriter| writer.commit_staged(cluster, index);
        self.directory.run(commit).await?;
        self.set_base(&info, Duration::ZERO);
        self.weight -= self.weight_before_job;
        self.base_failures = 0;
        self.prune_at = Instant::now();
        self.events.send(ArchiverEvent::BaseTaken {
            index,
            state_bytes: info.state_bytes,
        });
        if self.staged_after.take().is_some() {
            self.report_archived();
        }
        Ok(())
    }

    /// Removes a failed base with its staged entries, and schedules the next attempt.
    async fn abandon_base(&mut self, cause: String) {
        if let Some(archived) = self.staged_after.take() {
            self.written = archived;
            self.tail = None;
            self.pending = None;
            self.tail_current_at = i64::MIN;
            self.is_in_contact = true;
        }
        self.base_retry_at = Instant::now() + BASE_BACKOFF.delay(self.base_failures);
        self.base_failures = self.base_failures.saturating_add(1);
        self.events.send(ArchiverEvent::Retrying { cause });
        if let Err(cause) = self.directory.run(ArchiveWriter::discard_staged).await {
            self.events.send(ArchiverEvent::Retrying { cause });
        }
    }

    fn set_base(&mut self, info: &BackupInfo, age: Duration) {
        let interval = self.config.keep.min(BASE_INTERVAL_MAX);
        self.base = Some(NewestBase {
            index: info.index,
            state_bytes: info.state_bytes,
            expires_at: Instant::now() + interval.saturating_sub(age),
        });
    }

    /// Reports a finished pruning, and begins a pruning that is due.
    fn advance_pruning(&mut self) {
        match self.pruning.try_join_next() {
            Some(Ok(Ok(bases @ 1..))) => self.events.send(ArchiverEvent::Pruned { bases }),
            Some(Ok(Err(cause))) => self.events.send(ArchiverEvent::Retrying { cause }),
            _ => {}
        }
        let now = Instant::now();
        if now < self.prune_at || !self.pruning.is_empty() {
            return;
        }
        self.prune_at = now + self.config.keep.min(PRUNE_INTERVAL_MAX);
        let cutoff = self.cutoff();
        let directory = self.directory.clone();
        let cancellation = self.cancellation.clone();
        let prune = move |writer: &ArchiveWriter| writer.prune(cutoff, &cancellation);
        self.pruning
            .spawn(async move { directory.run(prune).await });
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
