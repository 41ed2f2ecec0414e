//! [`Follower`]: the loop of an archiver. It reads entries, writes them in batches, and schedules
//! the bases and the pruning.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join;
use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::{ClusterId, GroupId, Index, LogTime};
use quorate_node::BackupInfo;
use quorate_node::internal::{
    ArchiveEnd, ArchiveHead, ArchiveProgress, ArchiveReport, ArchiveTail, ArchiveWriter,
    BackupInfoInternals,
};
use quorate_retry::Backoff;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::archive::base::BaseJob;
use crate::archive::config::ArchiverConfig;
use crate::archive::directory::Directory;
use crate::archive::error::ArchiverError;
use crate::archive::event::{ArchiverEvent, Events};
use crate::archive::head::{Barrier, HeadKeeper};
use crate::archive::lag::Lag;
use crate::archive::members::{Batch, Fetched, Members};
use crate::archive::unwritten::{Unwritten, Written};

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
    unwritten: Unwritten,
    /// The earliest time at which a file is written that is not full, or whose write has failed.
    write_at: Instant,
    /// Whether the last write of entries has failed.
    is_stalled: bool,
    /// The last entry that is written, or that a staged base includes.
    written: ArchiveTail,
    /// The end of the archive itself, while the entries are staged.
    staged_after: Option<ArchiveTail>,
    lag: Arc<Lag>,
    progress: watch::Sender<ArchiveProgress>,
    head: HeadKeeper,
    /// The write of the head that is in flight.
    head_write: JoinSet<Result<ArchiveHead, String>>,
    /// The read barrier that is in flight, with the query of the member's engine.
    barrier: JoinSet<(Option<Barrier>, Option<String>)>,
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
            end.as_ref().map_or_default(|end| lag_of(end, wall)),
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
            unwritten: Unwritten::new(contact.cluster, contact.source.group),
            write_at: now,
            is_stalled: false,
            written: tail.unwrap_or(nothing),
            staged_after: None,
            lag,
            progress,
            head: HeadKeeper::new(head.unwrap_or_else(|| ArchiveHead::new(contact.cluster))),
            barrier: JoinSet::new(),
            head_write: JoinSet::new(),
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
            // Only this part may be interrupted: the writes continue in the background.
            let reading = async {
                if !has_more {
                    self.pause().await;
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
            self.advance_writes();
            self.advance_base().await;
            self.advance_head();
            self.advance_pruning();
        };
        let closed = self.close().await;
        result.and(closed.map_err(ArchiverError::Directory))
    }

    /// Waits until the next read is due, or until the write in flight has ended.
    async fn pause(&mut self) {
        if !self.unwritten.is_writing() {
            return sleep(POLL_INTERVAL).await;
        }
        if let Ok(written) = timeout(POLL_INTERVAL, self.unwritten.finish_write()).await {
            self.record_and_report(written);
            self.advance_writes();
        }
    }

    /// Writes the entries that are read, ends the background work, and unlocks the directory.
    async fn close(mut self) -> Result<(), String> {
        self.cancellation.cancel();
        self.pruning.abort_all();
        self.base_job = None;
        self.finish_write().await;
        self.begin_write(true);
        let written = self.unwritten.finish_write().await;
        let written = written.map_or(Ok(()), |written| self.record(written));
        // It would replace the last head.
        self.head_write.join_next().await;
        self.take_barrier();
        self.head.settle(self.archived());
        self.begin_head_write();
        let head = self.head_write.join_next().await;
        let head = head.map_or(Ok(()), |joined| {
            joined.map_err(|it| it.to_string())?.map(drop)
        });
        let discarded = self.directory.run(ArchiveWriter::discard_staged).await;
        self.directory.close().await;
        written.and(head).and(discarded)
    }

    /// Queues the next entries. Returns whether further entries are ready to be read.
    async fn read(&mut self) -> Result<bool, ArchiverError> {
        let Some(tail) = self.tail.filter(|_| self.unwritten.has_room()) else {
            return Ok(false);
        };
        let asked_at = Instant::now();
        let fetching = self.members.fetch(self.cluster, tail, &mut self.events);
        let fetched = fetching.await?;
        self.is_in_contact = !matches!(fetched, Fetched::Nothing(_));
        match fetched {
            Fetched::Batch(batch) => {
                let applied = batch.source.applied;
                let last = applied.max(self.members.highest());
                self.lag.record_end(last, asked_at);
                let walls = self.members.walls();
                self.head.observe(&batch.entries, tail.time, walls);
                let new = self.unwritten.extend(tail, batch.entries);
                self.tail = Some(new);
                return Ok(tail.index < new.index && new.index < applied);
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

    /// Returns the last entry of the archive itself, without the staged entries.
    fn archived(&self) -> Index {
        self.staged_after.unwrap_or(self.written).index
    }

    /// Records a write that has ended, and begins a write that is due.
    fn advance_writes(&mut self) {
        if let Some(written) = self.unwritten.finish_write().now_or_never() {
            self.record_and_report(written);
        }
        let is_due = Instant::now() >= self.write_at;
        if is_due || !self.is_stalled {
            self.begin_write(is_due);
        }
        self.lag.record_archived(self.archived());
    }

    /// Begins to write the full files, or with `takes_all` every file.
    fn begin_write(&mut self, takes_all: bool) {
        let is_staged = self.staged_after.is_some();
        let base_bytes = self.base.as_ref().map_or(0, |base| base.state_bytes);
        let queue = &mut self.unwritten;
        if queue.begin_write(&self.directory, takes_all, is_staged, base_bytes) {
            self.write_at = Instant::now() + FILE_INTERVAL;
        }
    }

    /// Waits for the write in flight, which must end before the staged files are moved or removed.
    async fn finish_write(&mut self) {
        let written = self.unwritten.finish_write().await;
        self.record_and_report(written);
    }

    fn record_and_report(&mut self, written: Option<Written>) {
        if let Some(Err(cause)) = written.map(|written| self.record(written)) {
            self.events.lasting(ArchiverEvent::Retrying { cause });
        }
    }

    /// Advances the end of the archive by the files of a write, and returns the fault of that
    /// write.
    fn record(&mut self, written: Written) -> Result<(), String> {
        self.weight += written.weight;
        self.is_stalled = written.fault.is_some();
        if let Some(tail) = written.tail {
            self.written = tail;
            if self.staged_after.is_none() {
                self.report_archived();
            }
        }
        written.fault.map_or(Ok(()), Err)
    }

    fn report_archived(&mut self) {
        let index = self.written.index;
        let time = self.head.wall_of(self.written.time);
        self.events.send(ArchiverEvent::Archived { index, time });
    }

    /// Passes the progress to the reporters. Begins a barrier and writes the head, if that is due.
    fn advance_head(&mut self) {
        self.progress.send_replace(ArchiveProgress {
            next: self.tail.map(|_| self.written.index.next()),
            gap_after: self.head.gap_since(self.cutoff()),
        });
        self.take_barrier();
        match self.head_write.try_join_next() {
            Some(Ok(Ok(head))) => self.head.record_stored(head),
            Some(Ok(Err(cause))) => self.events.lasting(ArchiverEvent::Retrying { cause }),
            _ => {}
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
                let client = &member.client;
                let (index, engine) = join(client.read_index(), client.engine()).await;
                let barrier = index.map(|index| Barrier {
                    began_at,
                    wall,
                    index,
                });
                (barrier, engine)
            });
        }
        if self.head_write.is_empty() {
            self.begin_head_write();
        }
    }

    /// Records a barrier that has ended.
    fn take_barrier(&mut self) {
        if let Some(Ok((Some(barrier), engine))) = self.barrier.try_join_next() {
            self.head.record_barrier(barrier);
            if let Some(engine) = engine {
                self.head.record_engine(engine);
            }
        }
    }

    /// Begins to write the head if it has changed. A directory without a base is no archive yet.
    fn begin_head_write(&mut self) {
        let last = self.archived();
        let Some(head) = self.base.as_ref().and_then(|_| self.head.changed(last)) else {
            return;
        };
        let write = move |writer: &ArchiveWriter| writer.write_head(&head).map(|()| head);
        let directory = self.directory.clone();
        self.head_write
            .spawn(async move { directory.run(write).await });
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
                // On a full disk, only this base lets the pruning make room for further entries.
                // The states before it have expired by now.
                let has_expired = is_finished && info.taken_at < self.cutoff();
                if self.is_stalled && has_expired && !self.unwritten.is_writing() {
                    self.unwritten.clear();
                    self.tail = None;
                }
                if self.tail.is_some() || !self.unwritten.is_empty() {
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
            // Without a tail, no read updates the members.
            self.members.update();
            let member = self.members.member(self.base_failures as usize);
            let directory = self.directory.clone();
            let after = self.written.index;
            let job = BaseJob::begin(directory, member, self.cluster, after, self.cutoff());
            self.base_job = Some(job);
            self.weight_before_job = self.weight;
        }
    }

    async fn commit_base(&mut self, staged: Result<BackupInfo, String>) -> Result<(), String> {
        self.finish_write().await;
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
            self.unwritten.clear();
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

/// Returns the lag at the wall time `now` of an archive that ends at `end`.
fn lag_of(end: &ArchiveEnd, now: LogTime) -> Duration {
    let complete_until = match end.head.complete_until {
        LogTime::ZERO => end.head.wall_times.wall_of(end.tail.time),
        time => time,
    };
    Duration::from_millis(now.millis_since(complete_until))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
