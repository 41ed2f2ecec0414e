//! [`Rehearsal`]: runs a new program on a history, including its migration, and compares its
//! responses with those of the old program.

use std::fmt::{self, Debug};
use std::io::{self, BufRead, BufReader, Read};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quorate_consensus_api::{ChangePosition, Failure, StateMachine};
use quorate_replica::internal::{AnyApplier, Trace, catch_panic};
use quorate_text::printable;

use crate::recovery::history::{HistoryError, Until};
use crate::recovery::replay::cursor::PROGRESS_INTERVAL;
use crate::recovery::replay::responses::{Comparison, RecordReader, digest};
use crate::recovery::replay::{ErrorOf, Replay, ReplayError, Step, StepOf};

/// The log time after the last command in which timers fire, by default.
const TIMERS_FOR: Duration = Duration::from_secs(600);

/// The options of [`Replay::rehearse`].
#[must_use]
pub struct Rehearsal<'a> {
    responses: Option<Box<dyn BufRead + 'a>>,
    upgrade_at: Until,
    timers_for: Duration,
}

impl Default for Rehearsal<'_> {
    fn default() -> Self {
        Self {
            responses: None,
            upgrade_at: Until::End,
            timers_for: TIMERS_FOR,
        }
    }
}

impl<'a> Rehearsal<'a> {
    /// Compares the responses with those that the old program has written with
    /// [`Replay::record_responses`], at the positions that both cover.
    pub fn compare_with(mut self, responses: impl Read + 'a) -> Self {
        self.responses = Some(Box::new(BufReader::new(responses)));
        self
    }

    /// Raises the version before this position or time, so that the later commands run on the
    /// migrated state. By default the version rises after the last command.
    pub fn upgrade_at(mut self, point: impl Into<Until>) -> Self {
        self.upgrade_at = point.into();
        self
    }

    /// Sets the log time after the last command in which timers fire; 10 minutes by default. Each
    /// timer takes at least 1 ms of it. The rehearsal does not wait.
    pub const fn timers_for(mut self, log_time: Duration) -> Self {
        self.timers_for = log_time;
        self
    }
}

impl Debug for Rehearsal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rehearsal").finish_non_exhaustive()
    }
}

/// The first command whose response differs from the old program's.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Difference<C, R> {
    /// The position of the command.
    pub position: ChangePosition,
    /// The command with the new response. `None` if only the old program has applied it.
    pub step: Option<Step<C, R>>,
}

/// The result of [`Replay::rehearse`]. Its `Display` output is meant for operators.
#[non_exhaustive]
pub struct RehearsalReport<C, R> {
    /// The agreed version before the upgrade.
    pub old_version: u32,
    /// The version of this program.
    pub new_version: u32,
    /// The first position of the rehearsal.
    pub from: ChangePosition,
    /// The position before which the version has risen. `None` if the rehearsal has failed earlier.
    pub upgraded_at: Option<ChangePosition>,
    /// Number of the history's commands that ran before `upgraded_at`.
    pub commands_before: u64,
    /// Number of the history's commands that ran after `upgraded_at`.
    pub commands_after: u64,
    /// Number of timers that fired after the history's last command.
    pub timers: u64,
    /// Whether a timer was still due when the time for timers ended.
    pub has_due_timer: bool,
    /// Number of responses that equal the old program's, before any difference.
    pub equal_responses: u64,
    /// The time for which the rise of the version blocks a member.
    pub migration: Duration,
    /// The duration of the rehearsal, without restoring its first state.
    pub duration: Duration,
    /// The first difference from the old program.
    pub difference: Option<Difference<C, R>>,
    /// The error that has ended the rehearsal.
    pub failure: Option<ReplayError<C>>,
}

type ReportOf<S> = RehearsalReport<<S as StateMachine>::Command, <S as StateMachine>::Response>;

impl<C, R> RehearsalReport<C, R> {
    /// Returns whether the rehearsal had neither a failure nor a difference.
    pub const fn has_passed(&self) -> bool {
        self.difference.is_none() && self.failure.is_none()
    }
}

impl<S: StateMachine> Replay<S> {
    /// Rehearses the upgrade to this program, in the order of a real upgrade:
    ///
    /// 1. The remaining commands run at the version that the cluster had agreed on.
    /// 2. The version rises to [`machine_version`](StateMachine::machine_version), which runs the
    ///    migration. [`Rehearsal::upgrade_at`] moves this step before some of the commands.
    /// 3. Timers fire as in an idle cluster, which runs a migration in small steps.
    /// 4. A state in memory writes a snapshot, and [verifies](StateMachine::proofread) it.
    ///
    /// Afterwards, [`state`](Self::state) is the migrated state.
    pub fn rehearse(&mut self, rehearsal: Rehearsal<'_>) -> ReportOf<S> {
        let began = Instant::now();
        let mut report = RehearsalReport {
            old_version: self.applier.cluster_version().machine,
            new_version: self.state().machine_version(),
            from: self.position(),
            upgraded_at: None,
            commands_before: 0,
            commands_after: 0,
            timers: 0,
            has_due_timer: false,
            equal_responses: 0,
            migration: Duration::ZERO,
            duration: Duration::ZERO,
            difference: None,
            failure: None,
        };
        report.failure = self.run_rehearsal(rehearsal, &mut report).err();
        report.duration = began.elapsed();
        report
    }

    fn run_rehearsal(
        &mut self,
        rehearsal: Rehearsal<'_>,
        report: &mut ReportOf<S>,
    ) -> Result<(), ErrorOf<S>> {
        let open = |lines| RecordReader::open(lines, &self.info.cluster, report.from);
        let mut record = rehearsal.responses.map(open).transpose()?;
        let before = self.compare_until(rehearsal.upgrade_at, &mut record, report);
        report.old_version = self.applier.cluster_version().machine;
        before?;
        report.upgraded_at = Some(self.position());
        if report.new_version > report.old_version {
            tracing::info!("raising the version to {}", report.new_version);
            let began = Instant::now();
            let agreed = self.applier.erased_mut().agree_on_own_version();
            report.migration = began.elapsed();
            if let Err(Failure(cause)) = agreed {
                let error = HistoryError::from(Failure(format!("the migration failed: {cause}")));
                self.failed = Some((error.clone(), None));
                return Err(error.into());
            }
        }
        self.compare_until(Until::End, &mut record, report)?;
        if let Some(record) = record {
            let missed = record.missed_before(self.position());
            report.difference = missed.map(|position| Difference {
                position,
                step: None,
            });
            let commands = report.commands_before + report.commands_after;
            if missed.is_none() && commands > 0 && report.equal_responses == 0 {
                let problem =
                    "the responses cover none of these commands; record them from the same source";
                return Err(HistoryError::Source(problem.to_owned()).into());
            }
        }
        self.fire_timers(rehearsal.timers_for, report)?;
        Ok(verify_snapshot(self.applier.erased())?)
    }

    /// Applies the commands before `until`. Drops `record` at the first difference.
    fn compare_until(
        &mut self,
        until: Until,
        record: &mut Option<RecordReader<'_>>,
        report: &mut ReportOf<S>,
    ) -> Result<(), ErrorOf<S>> {
        let mut buffer = BytesMut::new();
        self.steps_until(until, |step: StepOf<S>| {
            match report.upgraded_at {
                None => report.commands_before += 1,
                Some(_) => report.commands_after += 1,
            }
            let Some(reader) = record else { return Ok(()) };
            match reader.compare(step.position, digest(&step.response, &mut buffer))? {
                Comparison::Equal => report.equal_responses += 1,
                Comparison::Unknown => {}
                Comparison::Differs(position) => {
                    let step = Some(step).filter(|step| step.position == position);
                    report.difference = Some(Difference { position, step });
                    *record = None;
                }
            }
            Ok(())
        })
    }

    fn fire_timers(&mut self, span: Duration, report: &mut ReportOf<S>) -> Result<(), ErrorOf<S>> {
        let applier = self.applier.erased_mut();
        let began = applier.log_time();
        let mut progress_shown = Instant::now();
        while let Some(entry) = applier.next_timer_entry()? {
            if u128::from(entry.time.millis_since(began)) > span.as_millis() {
                report.has_due_timer = entry.time.millis_since(applier.log_time()) <= 1;
                break;
            }
            let mut trace = Trace::new(false);
            applier
                .trace_all(&[entry], &mut trace)
                .map_err(|failure| ErrorOf::<S>::new(failure.into(), trace.failed))?;
            report.timers += 1;
            if progress_shown.elapsed() >= PROGRESS_INTERVAL {
                progress_shown = Instant::now();
                applier.flush()?;
                tracing::info!("fired {} timers", report.timers);
            }
        }
        Ok(())
    }
}

/// Writes and verifies a snapshot of a state in memory, whose format may depend on the version.
fn verify_snapshot(applier: &AnyApplier) -> Result<(), Failure> {
    if applier.database().is_some() {
        return Ok(());
    }
    catch_panic(|| {
        let snapshot = applier.snapshot()?.verify_any_size();
        Ok(snapshot.write_to(&mut io::sink())?)
    })
    .map_err(|Failure(cause)| Failure(format!("the snapshot after the upgrade failed: {cause}")))
}

impl<C: Debug, R: Debug> fmt::Display for RehearsalReport<C, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            old_version: old,
            new_version: new,
            from,
            ..
        } = self;
        let before = self.commands_before;
        writeln!(
            f,
            "commands before the upgrade: {before}, from {from} on, at version {old}"
        )?;
        if let Some(at) = self.upgraded_at {
            if new > old {
                let took = self.migration;
                writeln!(
                    f,
                    "migration: from version {old} to {new}, before {at}, in {took:.1?}"
                )?;
            } else {
                writeln!(
                    f,
                    "migration: none, because this program has version {new} too"
                )?;
            }
            writeln!(f, "commands after the upgrade: {}", self.commands_after)?;
            let rest = if self.has_due_timer {
                ", and more are due"
            } else {
                ""
            };
            writeln!(f, "timers after the last command: {}{rest}", self.timers)?;
        }
        let commands = before + self.commands_after;
        let equal = self.equal_responses;
        if equal > 0 || self.difference.is_some() {
            writeln!(f, "responses compared and equal: {equal} of {commands}")?;
        } else {
            writeln!(f, "responses: not compared")?;
        }
        if let Some(Difference { position, step }) = &self.difference {
            write!(f, "first difference: the command at {position} ")?;
            match step {
                Some(step) => {
                    let text = format!("is {:?}, and now gets {:?}", step.command, step.response);
                    writeln!(f, "{}", printable(&text))
                }
                None => writeln!(f, "is no longer applied"),
            }?;
        }
        if let Some(failure) = &self.failure {
            // The message of a panic may quote a client's text.
            let failure = printable(&failure.to_string());
            writeln!(f, "failure: {failure}")?;
        }
        let result = if self.has_passed() {
            "passed"
        } else {
            "failed"
        };
        write!(f, "The rehearsal {result} after {:.1?}.", self.duration)
    }
}

impl<C: Debug, R: Debug> Debug for RehearsalReport<C, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
