//! [`Archives`]: what a member knows about the lag and the gaps of its cluster's archives.
//!
//! An archiver reports to the members that it reaches. The members pass the newest report of each
//! archive on with their health reports. So all members agree after a failover, a restarted member
//! learns the archives again, and the lag of a dead archiver keeps growing.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::internal::Text;
use quorate_consensus_api::{Index, LogTime, Time, Wire, wire};
use quorate_text::program_name;

use crate::health::Problem;
use crate::health::text::{approximate, truncate};

/// Maximum number of archives that a member remembers.
pub(crate) const ARCHIVES_MAX: usize = 8;

/// An archiver's report about its archive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ArchiveReport {
    /// The random ID of the archive.
    pub id: u64,
    /// The archiver's wall-clock time. It only orders the reports of one archive.
    pub reported_at: LogTime,
    /// The milliseconds since the archive last had all committed entries.
    pub lag_ms: u64,
    /// The lag in milliseconds above which the archive is a problem.
    pub lag_max_ms: u64,
    /// The path of the archive on the archiver's machine.
    pub directory: String,
}

wire!(ArchiveReport { id, reported_at, lag_ms, lag_max_ms, directory as Text });

/// The part of an archiver's report that release 0.1.3 neither sends nor reads.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ArchiveProgress {
    /// The first entry that the archiver needs. `None` while it waits for a new base.
    pub next: Option<Index>,
    /// The last entry before the newest gap within the archive's retention.
    pub gap_after: Option<Index>,
}

wire!(ArchiveProgress { next, gap_after });

/// The gaps of an archive, each named by the last entry before it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Gaps {
    newest: Option<Index>,
    /// The newest gap that an operator has seen.
    acknowledged: Option<Index>,
}

wire!(Gaps {
    newest,
    acknowledged
});

/// The newest report of an archive.
#[derive(Debug)]
struct Known {
    report: ArchiveReport,
    received_at: Time,
    /// Whether an operator has ended the monitoring. The report stays, so that it overrides the
    /// copies of other members.
    is_forgotten: bool,
    gaps: Gaps,
}

impl Known {
    fn lag_ms(&self, now: Time) -> u64 {
        let age_ms = u64::try_from(now.since(self.received_at).as_millis()).unwrap_or(u64::MAX);
        self.report.lag_ms.saturating_add(age_ms)
    }
}

/// The archives that a member knows, by their IDs.
#[derive(Default, Debug)]
pub(crate) struct Archives(BTreeMap<u64, Known>);

impl Archives {
    /// Records a report that comes from its archiver. It is the newest, even if the archiver's clock
    /// has been set back.
    pub(crate) fn record(&mut self, now: Time, mut report: ArchiveReport, gap: Option<Index>) {
        if let Some(known) = self.0.get(&report.id) {
            let later = LogTime(known.report.reported_at.0.saturating_add(1));
            report.reported_at = report.reported_at.max(later);
        }
        self.insert(now, report, false, gap);
    }

    fn insert(
        &mut self,
        now: Time,
        mut report: ArchiveReport,
        is_forgotten: bool,
        gap: Option<Index>,
    ) {
        truncate(&mut report.directory);
        let earlier = self.0.get(&report.id);
        let gaps = Gaps {
            newest: gap,
            acknowledged: earlier.and_then(|known| known.gaps.acknowledged),
        };
        let known = Known {
            report,
            received_at: now,
            is_forgotten,
            gaps,
        };
        self.0.insert(known.report.id, known);
        let rank = |known: &&Known| (!known.is_forgotten, known.report.reported_at);
        if self.0.len() > ARCHIVES_MAX
            && let Some(oldest) = self.0.values().min_by_key(rank)
        {
            let id = oldest.report.id;
            self.0.remove(&id);
        }
    }

    /// Ends the monitoring of each archive until its archiver reports again, and acknowledges its
    /// gaps.
    pub(crate) fn forget(&mut self) {
        for known in self.0.values_mut() {
            known.is_forgotten = true;
            known.gaps.acknowledged = known.gaps.acknowledged.max(known.gaps.newest);
        }
    }

    /// Returns the bytes that follow a health report. They are empty if no archive is known.
    pub(crate) fn encode(&self, now: Time) -> BytesMut {
        let with_current_lag = |known: &Known| {
            let report = ArchiveReport {
                lag_ms: known.lag_ms(now),
                ..known.report.clone()
            };
            (report, known.is_forgotten)
        };
        let reports: Vec<_> = self.0.values().map(with_current_lag).collect();
        let mut out = BytesMut::new();
        reports.put(&mut out);
        let gaps: Vec<_> = self.0.values().map(|known| known.gaps).collect();
        gaps.put(&mut out);
        out
    }

    /// Adopts the newer reports in the result of another member's [`encode`](Self::encode).
    /// Returns the further bytes.
    pub(crate) fn merge(&mut self, now: Time, bytes: &[u8]) -> Bytes {
        let mut from = Bytes::copy_from_slice(bytes);
        let reports = Vec::<(ArchiveReport, bool)>::take(&mut from).unwrap_or_default();
        // Release 0.1.3 sends no gaps.
        let mut all_gaps = Vec::<Gaps>::take(&mut from).unwrap_or_default().into_iter();
        for (report, is_forgotten) in reports {
            let id = report.id;
            let own = self.0.get(&id);
            let gaps = all_gaps
                .next()
                .or_else(|| Some(own?.gaps))
                .unwrap_or_default();
            let is_older = |known: &Known| {
                (known.report.reported_at, known.is_forgotten) < (report.reported_at, is_forgotten)
            };
            if own.is_none_or(is_older) {
                self.insert(now, report, is_forgotten, gaps.newest);
            }
            if let Some(known) = self.0.get_mut(&id) {
                known.gaps.acknowledged = known.gaps.acknowledged.max(gaps.acknowledged);
            }
        }
        from
    }

    /// Returns the lag of each monitored archive.
    pub(crate) fn lags(&self, now: Time) -> Vec<Duration> {
        self.monitored()
            .map(|known| Duration::from_millis(known.lag_ms(now)))
            .collect()
    }

    /// Returns a problem for each archive that lags, and for each archive with a new gap.
    pub(crate) fn problems(&self, now: Time, wall: LogTime) -> impl Iterator<Item = Problem> {
        self.lag_problems(now, wall).chain(self.gap_problems(wall))
    }

    fn gap_problems(&self, wall: LogTime) -> impl Iterator<Item = Problem> {
        self.monitored().filter_map(move |known| {
            let Gaps {
                newest,
                acknowledged,
            } = known.gaps;
            let after = newest.filter(|_| newest > acknowledged)?;
            let ArchiveReport { id, directory, .. } = &known.report;
            let cause = format!(
                "the archive in {directory:?} has a gap after entry {after}, so the states up to its next base cannot be restored"
            );
            let remedy = format!(
                "find out why its archiver was down or slow, and consider a higher `keep_bytes_max`. Then end this problem with `{} archive --forget`",
                program_name()
            );
            let condition = Condition::warning(ProblemKind::ArchiveGap, cause, remedy);
            Some(Problem::new(None, condition.subject(format!("{id:016x}")), wall))
        })
    }

    fn lag_problems(&self, now: Time, wall: LogTime) -> impl Iterator<Item = Problem> {
        let lagging = self
            .monitored()
            .filter(move |known| known.lag_ms(now) > known.report.lag_max_ms);
        lagging.map(move |known| {
            let ArchiveReport { id, directory, .. } = &known.report;
            let lag = approximate(Duration::from_millis(known.lag_ms(now)));
            let cause = format!("the archive in {directory:?} may lack the writes of the last {lag}");
            let remedy = format!(
                "start its archiver, or read the archiver's output. If the archive is no longer wanted, run `{} archive --forget`",
                program_name()
            );
            let condition = Condition::warning(ProblemKind::ArchiveLag, cause, remedy);
            Problem::new(None, condition.subject(format!("{id:016x}")), wall)
        })
    }

    fn monitored(&self) -> impl Iterator<Item = &Known> {
        self.0.values().filter(|known| !known.is_forgotten)
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Prng;

    use super::*;

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    fn report(id: u64, reported_at: u64) -> ArchiveReport {
        ArchiveReport {
            id,
            reported_at: LogTime(reported_at),
            lag_ms: 0,
            lag_max_ms: 60_000,
            directory: "/archive".to_owned(),
        }
    }

    fn problems(archives: &Archives, seconds: u64) -> usize {
        archives.problems(at(seconds), LogTime::ZERO).count()
    }

    #[test]
    fn stale_report_after_failover_yields_to_newest_report() {
        let [mut old, mut new] = [(); 2].map(|()| Archives::default());
        old.record(at(0), report(1, 10), None);
        new.record(at(99), report(1, 20), None);
        assert_eq!(problems(&old, 100), 1);
        new.merge(at(100), &old.encode(at(100)));
        old.merge(at(100), &new.encode(at(100)));
        assert_eq!([&old, &new].map(|member| problems(member, 159)), [0, 0]);
        assert_eq!([&old, &new].map(|member| problems(member, 160)), [1, 1]);
    }

    #[test]
    fn forgotten_archive_returns_only_with_its_archiver() {
        let [mut first, mut second] = [(); 2].map(|()| Archives::default());
        first.record(at(0), report(1, 10), None);
        second.merge(at(0), &first.encode(at(0)));
        first.forget();
        first.merge(at(99), &second.encode(at(99)));
        second.merge(at(99), &first.encode(at(99)));
        assert!(first.lags(at(99)).is_empty() && second.lags(at(99)).is_empty());
        // The archiver's clock has been set back meanwhile.
        second.record(at(100), report(1, 5), None);
        first.merge(at(101), &second.encode(at(101)));
        assert_eq!(first.lags(at(102)), [Duration::from_secs(2)]);
    }

    #[test]
    fn gap_is_problem_on_every_member_until_acknowledged() {
        let [mut first, mut second] = [(); 2].map(|()| Archives::default());
        first.record(at(0), report(1, 10), Some(Index(7)));
        second.merge(at(0), &first.encode(at(0)));
        assert_eq!([&first, &second].map(|member| problems(member, 1)), [1, 1]);
        second.forget();
        first.record(at(1), report(1, 20), Some(Index(7)));
        first.merge(at(1), &second.encode(at(1)));
        second.merge(at(1), &first.encode(at(1)));
        assert_eq!([&first, &second].map(|member| problems(member, 2)), [0, 0]);
        first.record(at(2), report(1, 30), Some(Index(9)));
        assert_eq!(problems(&first, 3), 1, "a later gap");
    }

    #[test]
    fn merge_of_damaged_bytes_never_panics_or_exceeds_limit() {
        for seed in 0..300 {
            let mut random = Prng(seed);
            let [mut sender, mut receiver] = [(); 2].map(|()| Archives::default());
            for id in 0..=random.below(12) {
                sender.record(at(0), report(id, random.below(9)), None);
                receiver.record(at(0), report(id + 5, random.below(9)), None);
            }
            let mut bytes = sender.encode(at(1));
            let position = random.below(bytes.len() as u64) as usize;
            bytes[position] ^= 1 << random.below(8);
            receiver.merge(at(2), &bytes);
            assert!(receiver.lags(at(3)).len() <= ARCHIVES_MAX, "seed {seed}");
        }
    }
}
