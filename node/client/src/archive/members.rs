//! [`Members`]: reads entries from any member of a cluster, and reports the archive's lag to all
//! members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_consensus_api::{Clock, ClusterId, Entry, Error, Index, LogTime, NodeId};
use quorate_node::SystemClock;
use quorate_node::internal::{
    ArchiveProgress, ArchiveReport, ArchiveSource, ArchiveTail, Continuation,
};
use quorate_retry::Backoff;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use crate::admin::{AdminClient, MemberClient};
use crate::archive::error::ArchiverError;
use crate::archive::event::{ArchiverEvent, Events};
use crate::archive::lag::Lag;
use crate::client::tracker::Tracker;

/// Timeout of a read. It grows while all members time out, because the network may be slow.
const READ_TIMEOUT: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(120));
/// Interval of the reports to each member, and of the attempts to make the first contact.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Time to wait for an unavailable member that may still have an entry, before the archive gets a
/// gap. It covers a restart, and delays the new base by as much.
const GAP_DELAY: Duration = Duration::from_secs(10);

/// A member, with what the archiver knows about it.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) client: MemberClient,
    /// The applied index in the response to the last report, or 0 if that report has failed.
    applied: AtomicU64,
}

impl Member {
    pub(super) const fn new(client: MemberClient) -> Self {
        let applied = AtomicU64::new(0);
        Self { client, applied }
    }

    /// Returns the member's state and its entries after `tail`. Fails unless the member belongs to
    /// `cluster`, or to any cluster with an ID if that is `None`.
    pub(super) async fn read(
        &self,
        cluster: Option<ClusterId>,
        tail: Option<ArchiveTail>,
        timeout_step: u32,
    ) -> Result<Batch, Miss> {
        let reading = self.client.read_entries(tail);
        let supply = match timeout(READ_TIMEOUT.delay(timeout_step), reading).await {
            Ok(Ok(supply)) => supply,
            Ok(Err(error)) => return Err(Miss::of(&error)),
            Err(_) => return Err(Miss::Unavailable("it does not respond".to_owned())),
        };
        let source = supply.source;
        let Some(own) = source.cluster else {
            let cause = "its cluster has no ID yet, because it is starting";
            return Err(Miss::Unavailable(cause.to_owned()));
        };
        if let Some(archived) = cluster.filter(|archived| *archived != own) {
            return Err(Miss::OtherHistory(format!(
                "it belongs to cluster ID {own}, and the archive to cluster ID {archived}"
            )));
        }
        match supply.continuation {
            Continuation::Entries(entries) => Ok(Batch {
                cluster: own,
                source,
                entries,
            }),
            Continuation::Compacted => Err(Miss::Compacted),
            Continuation::Diverged => Err(Miss::OtherHistory(
                "its log differs from the archive's last entry, so the log was truncated, or its disk was restored from a copy"
                    .to_owned(),
            )),
        }
    }

    /// Reports the lag without end, and records how far the member has applied.
    async fn report(self: Arc<Self>, reporting: Reporting) {
        let Reporting {
            cluster,
            mut report,
            lag,
            progress,
        } = reporting;
        loop {
            sleep(REPORT_INTERVAL).await;
            report.reported_at = SystemClock::new().wall();
            report.lag_ms = u64::try_from(lag.current().as_millis()).unwrap_or(u64::MAX);
            let progress = *progress.borrow();
            let reporting = self
                .client
                .report_archive(cluster, report.clone(), progress);
            let applied = match reporting.await {
                Ok(source) if source.cluster == Some(cluster) => source.applied,
                _ => Index::ZERO,
            };
            self.applied.store(applied.0, Relaxed);
        }
    }
}

/// What the archiver reports to each member.
#[derive(Clone, Debug)]
struct Reporting {
    cluster: ClusterId,
    report: ArchiveReport,
    lag: Arc<Lag>,
    progress: watch::Receiver<ArchiveProgress>,
}

/// A member's response to a read.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) cluster: ClusterId,
    pub(super) source: ArchiveSource,
    pub(super) entries: Vec<Entry>,
}

/// The reason why a member has not continued the archive.
#[derive(Debug)]
pub(super) enum Miss {
    Compacted,
    Unavailable(String),
    Refused(String),
    OtherHistory(String),
}

impl Miss {
    fn of(error: &Error) -> Self {
        match error {
            Error::Refused { reason } => Self::Refused(reason.clone()),
            _ if error.is_handshake_failure() => Self::Refused(error.to_string()),
            _ => Self::Unavailable(error.to_string()),
        }
    }

    /// Returns whether asking the member again would give the same result.
    const fn is_final(&self) -> bool {
        !matches!(self, Self::Unavailable(_))
    }

    pub(super) fn cause(&self) -> &str {
        match self {
            Self::Compacted => "it has compacted the next entry",
            Self::Unavailable(cause) | Self::Refused(cause) | Self::OtherHistory(cause) => cause,
        }
    }
}

/// Returns the event for `misses`, whose description is `cause`.
fn fault_of(misses: &[(usize, Miss)], cause: String) -> ArchiverEvent {
    if misses
        .iter()
        .any(|(_, miss)| matches!(miss, Miss::Refused(_)))
    {
        ArchiverEvent::Refused { cause }
    } else {
        ArchiverEvent::Retrying { cause }
    }
}

/// The result of asking the members for the next entries.
pub(super) enum Fetched {
    Batch(Batch),
    /// No member has supplied the next entry, and some member has compacted it.
    Gap,
    /// No member has supplied the next entry. The event has the reasons.
    Nothing(ArchiverEvent),
}

/// The members that an archiver knows.
#[derive(Debug)]
pub(super) struct Members {
    /// The members at the given addresses, and then the members in `found`.
    all: Vec<Arc<Member>>,
    /// The members that `tracker` has reached at other addresses, each with its reporter.
    found: BTreeMap<NodeId, (Arc<Member>, AbortHandle)>,
    tracker: Tracker,
    /// Whether `tracker` is started. Otherwise `found` stays empty.
    pub(super) finds_others: bool,
    reporting: Option<Reporting>,
    /// The position in `all` of the member that is asked first.
    current: usize,
    /// The address in the last `Following` event.
    followed: Option<String>,
    /// The highest applied index that was known at the end of the previous read. A member that is
    /// still below it at the next read lags.
    highest: Index,
    /// The step of [`READ_TIMEOUT`] for the next read.
    timeout_step: u32,
    /// The time at which a member first reported that it has compacted the next entry.
    compacted_since: Option<Instant>,
    /// The wall-clock time of the last member that has responded, and the time of that response.
    wall: (LogTime, Instant),
    reporters: JoinSet<()>,
}

impl Members {
    pub(super) fn new(admin: AdminClient) -> Result<Self, ArchiverError> {
        let (given, tracker) = admin.into_members();
        let all: Vec<_> = given.into_iter().map(Member::new).map(Arc::new).collect();
        if all.is_empty() {
            let problem = "the archiver knows no member; configure at least one address";
            return Err(ArchiverError::Refused(problem.to_owned()));
        }
        Ok(Self {
            all,
            found: BTreeMap::new(),
            tracker,
            finds_others: true,
            reporting: None,
            current: 0,
            followed: None,
            highest: Index::ZERO,
            timeout_step: 0,
            compacted_since: None,
            wall: (LogTime::ZERO, Instant::now()),
            reporters: JoinSet::new(),
        })
    }

    /// Waits for the first response of a member of `cluster`, or of any cluster if that is `None`.
    /// Fails if all members refuse, because the operator has probably made a mistake.
    pub(super) async fn connect(
        &mut self,
        cluster: Option<ClusterId>,
        events: &mut Events<'_>,
    ) -> Result<Batch, ArchiverError> {
        loop {
            let misses = match self.ask_all(cluster, None, events).await {
                Ok(batch) => return Ok(batch),
                Err(misses) => misses,
            };
            let causes = self.describe(&misses)?;
            if misses.iter().all(|(_, miss)| miss.is_final()) {
                return Err(ArchiverError::Refused(causes));
            }
            events.lasting(fault_of(&misses, causes));
            sleep(REPORT_INTERVAL).await;
        }
    }

    /// Begins to follow the members of `cluster`, and to send them `report` with the current `lag`
    /// and `progress`.
    pub(super) fn begin_reports(
        &mut self,
        cluster: ClusterId,
        report: &ArchiveReport,
        lag: &Arc<Lag>,
        progress: watch::Receiver<ArchiveProgress>,
    ) {
        let reporting = Reporting {
            cluster,
            report: report.clone(),
            lag: lag.clone(),
            progress,
        };
        for member in &self.all {
            self.reporters
                .spawn(member.clone().report(reporting.clone()));
        }
        self.reporting = Some(reporting);
        if self.finds_others {
            self.tracker.bind(cluster);
            self.tracker.start();
        }
    }

    /// Adds the members that the tracker has reached, and drops those that were removed or have
    /// moved. An unavailable member stays, because it may have an entry that the others lack.
    pub(super) fn update(&mut self) {
        let view = self.tracker.view();
        let (Some(membership), Some(reporting)) = (&view.membership, &self.reporting) else {
            return;
        };
        let current = self.member(0);
        self.all.truncate(self.tracker.given().len());
        self.found.retain(|node, (member, reporter)| {
            let reached = view.reached.get(node);
            let has_moved =
                reached.is_some_and(|remote| remote.address() != member.client.address());
            let stays = membership.contains(*node) && !has_moved;
            if !stays {
                reporter.abort();
            }
            stays
        });
        while self.reporters.try_join_next().is_some() {}
        for (node, remote) in &view.reached {
            let is_given = |given: &Arc<Member>| given.client.address() == remote.address();
            if !self.found.contains_key(node) && !self.all.iter().any(is_given) {
                let member = Arc::new(Member::new(MemberClient::new(remote.untracked())));
                let reporter = self
                    .reporters
                    .spawn(member.clone().report(reporting.clone()));
                self.found.insert(*node, (member, reporter));
            }
        }
        self.all
            .extend(self.found.values().map(|(member, _)| member.clone()));
        let position = self
            .all
            .iter()
            .position(|member| Arc::ptr_eq(member, &current));
        self.current = position.unwrap_or(0);
    }

    /// Returns the member `skipped` positions after the current member.
    pub(super) fn member(&self, skipped: usize) -> Arc<Member> {
        self.all[(self.current + skipped) % self.all.len()].clone()
    }

    /// Returns the highest applied index that the members have reported.
    pub(super) const fn highest(&self) -> Index {
        self.highest
    }

    /// Returns the time of the cluster's clocks and of this machine's clock, the earlier first.
    pub(super) fn walls(&self) -> [LogTime; 2] {
        let (wall, at) = self.wall;
        let elapsed_ms = u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let cluster = LogTime(wall.0.saturating_add(elapsed_ms));
        let own = SystemClock::new().wall();
        [cluster.min(own), cluster.max(own)]
    }

    /// Asks one member after another for the entries after `tail`. The future may be dropped.
    pub(super) async fn fetch(
        &mut self,
        cluster: ClusterId,
        tail: ArchiveTail,
        events: &mut Events<'_>,
    ) -> Result<Fetched, ArchiverError> {
        self.update();
        let asked = self.ask_all(Some(cluster), Some(tail), events).await;
        let applied = self.all.iter().map(|member| member.applied.load(Relaxed));
        self.highest = Index(applied.max().unwrap_or(0));
        let misses = match asked {
            Ok(batch) => return Ok(Fetched::Batch(batch)),
            Err(misses) => misses,
        };
        self.tracker.record_failure();
        let causes = self.describe(&misses)?;
        let is_compacted = |(_, miss): &&(usize, Miss)| matches!(miss, Miss::Compacted);
        let Some((position, _)) = misses.iter().find(is_compacted) else {
            return Ok(Fetched::Nothing(fault_of(&misses, causes)));
        };
        let since = *self.compacted_since.get_or_insert_with(Instant::now);
        if since.elapsed() < GAP_DELAY && !misses.iter().all(|(_, miss)| miss.is_final()) {
            return Ok(Fetched::Nothing(fault_of(&misses, causes)));
        }
        self.current = *position;
        self.timeout_step = 0;
        self.compacted_since = None;
        Ok(Fetched::Gap)
    }

    /// Returns the first useful response, or else the miss of each member with its position.
    async fn ask_all(
        &mut self,
        cluster: Option<ClusterId>,
        tail: Option<ArchiveTail>,
        events: &mut Events<'_>,
    ) -> Result<Batch, Vec<(usize, Miss)>> {
        let mut misses = Vec::new();
        while misses.len() < self.all.len() {
            let position = self.current;
            let member = self.member(0);
            let asked_at = Instant::now();
            let read = member.read(cluster, tail, self.timeout_step).await;
            let miss = match read {
                Ok(batch) => {
                    let archived = tail.map_or(Index::ZERO, |tail| tail.index);
                    let last = batch.entries.last().map_or(archived, |entry| entry.index);
                    let is_exhausted = last >= batch.source.applied;
                    let lags = batch.source.applied.max(last) < self.highest
                        || batch.source.applied < archived;
                    if !lags || !batch.entries.is_empty() {
                        // The next response over a slow network takes as long.
                        let needed = asked_at.elapsed() * 2;
                        let is_enough = |step: &u32| READ_TIMEOUT.delay(*step) >= needed;
                        let longest = self.timeout_step.saturating_add(1);
                        self.timeout_step = (0..longest).find(is_enough).unwrap_or(longest);
                        self.accept(&batch, is_exhausted && lags, events);
                        return Ok(batch);
                    }
                    Miss::Unavailable("it is behind the archive or another member".to_owned())
                }
                Err(miss) => miss,
            };
            misses.push((position, miss));
            self.advance();
        }
        self.timeout_step = self.timeout_step.saturating_add(1);
        Err(misses)
    }

    /// Records the response of the current member.
    fn accept(&mut self, batch: &Batch, should_advance: bool, events: &mut Events<'_>) {
        self.compacted_since = None;
        self.wall = (batch.source.wall, Instant::now());
        let address = self.all[self.current].client.address();
        if self.followed.as_deref() != Some(address) {
            let address = address.to_owned();
            self.followed = Some(address.clone());
            events.send(ArchiverEvent::Following { address });
        }
        if should_advance {
            self.advance();
        }
    }

    const fn advance(&mut self) {
        self.current = (self.current + 1) % self.all.len();
    }

    /// Returns the causes of `misses` as one text. Fails if all members have another history.
    fn describe(&self, misses: &[(usize, Miss)]) -> Result<String, ArchiverError> {
        let describe = |(position, miss): &(usize, Miss)| {
            let address = self.all[*position].client.address();
            format!("member at {address}: {}", miss.cause())
        };
        let causes = misses.iter().map(describe).collect::<Vec<_>>().join("; ");
        let is_other = |(_, miss): &(usize, Miss)| matches!(miss, Miss::OtherHistory(_));
        if misses.iter().all(is_other) {
            return Err(ArchiverError::OtherHistory(causes));
        }
        Ok(causes)
    }
}
