//! [`Archives`]: what a member knows about the lag of its cluster's archives.
//!
//! An archiver reports to the members that it reaches. The members pass the newest report of each
//! archive on with their health reports. So all members agree after a failover, a restarted member
//! learns the archives again, and the lag of a dead archiver keeps growing.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::internal::Text;
use quorate_consensus_api::{LogTime, Time, Wire, wire};
use quorate_text::program_name;

use crate::health::Problem;
use crate::health::text::{approximate, truncate};

/// Maximum number of archives that a member remembers.
const ARCHIVES_MAX: usize = 8;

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

/// The newest report of an archive.
#[derive(Debug)]
struct Known {
    report: ArchiveReport,
    received_at: Time,
    /// Whether an operator has ended the monitoring. The report stays, so that it overrides the
    /// copies of other members.
    is_forgotten: bool,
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
    pub(crate) fn record(&mut self, now: Time, mut report: ArchiveReport) {
        if let Some(known) = self.0.get(&report.id) {
            let later = LogTime(known.report.reported_at.0.saturating_add(1));
            report.reported_at = report.reported_at.max(later);
        }
        self.insert(now, report, false);
    }

    fn insert(&mut self, now: Time, mut report: ArchiveReport, is_forgotten: bool) {
        truncate(&mut report.directory);
        let known = Known {
            report,
            received_at: now,
            is_forgotten,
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

    /// Ends the monitoring of each archive until its archiver reports again.
    pub(crate) fn forget(&mut self) {
        for known in self.0.values_mut() {
            known.is_forgotten = true;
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
        if !reports.is_empty() {
            reports.put(&mut out);
        }
        out
    }

    /// Adopts the newer reports in the result of another member's [`encode`](Self::encode).
    pub(crate) fn merge(&mut self, now: Time, bytes: &[u8]) {
        let reports = Vec::<(ArchiveReport, bool)>::take(&mut Bytes::copy_from_slice(bytes));
        for (report, is_forgotten) in reports.unwrap_or_default() {
            let is_older = |known: &Known| {
                (known.report.reported_at, known.is_forgotten) < (report.reported_at, is_forgotten)
            };
            if self.0.get(&report.id).is_none_or(is_older) {
                self.insert(now, report, is_forgotten);
            }
        }
    }

    /// Returns the lag of each monitored archive.
    pub(crate) fn lags(&self, now: Time) -> Vec<Duration> {
        self.monitored()
            .map(|known| Duration::from_millis(known.lag_ms(now)))
            .collect()
    }

    /// Returns a problem for each archive that lags.
    pub(crate) fn problems(&self, now: Time, wall: LogTime) -> impl Iterator<Item = Problem> {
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
        old.record(at(0), report(1, 10));
        new.record(at(99), report(1, 20));
        assert_eq!(problems(&old, 100), 1);
        new.merge(at(100), &old.encode(at(100)));
        old.merge(at(100), &new.encode(at(100)));
        assert_eq!([&old, &new].map(|member| problems(member, 159)), [0, 0]);
        assert_eq!([&old, &new].map(|member| problems(member, 160)), [1, 1]);
    }

    #[test]
    fn forgotten_archive_returns_only_with_its_archiver() {
        let [mut first, mut second] = [(); 2].map(|()| Archives::default());
        first.record(at(0), report(1, 10));
        second.merge(at(0), &first.encode(at(0)));
        first.forget();
        first.merge(at(99), &second.encode(at(99)));
        second.merge(at(99), &first.encode(at(99)));
        assert!(first.lags(at(99)).is_empty() && second.lags(at(99)).is_empty());
        // The archiver's clock has been set back meanwhile.
        second.record(at(100), report(1, 5));
        first.merge(at(101), &second.encode(at(101)));
        assert_eq!(first.lags(at(102)), [Duration::from_secs(2)]);
    }

    #[test]
    fn merge_of_damaged_bytes_never_panics_or_exceeds_limit() {
        for seed in 0..300 {
            let mut random = Prng(seed);
            let [mut sender, mut receiver] = [(); 2].map(|()| Archives::default());
            for id in 0..=random.below(12) {
                sender.record(at(0), report(id, random.below(9)));
                receiver.record(at(0), report(id + 5, random.below(9)));
            }
            let mut bytes = sender.encode(at(1));
            let position = random.below(bytes.len() as u64) as usize;
            bytes[position] ^= 1 << random.below(8);
            receiver.merge(at(2), &bytes);
            assert!(receiver.lags(at(3)).len() <= ARCHIVES_MAX, "seed {seed}");
        }
    }
}
