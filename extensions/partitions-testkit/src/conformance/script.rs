//! [`Script`]: the commands that the unsplit state has applied, with its responses, timers,
//! answers and events.

use std::fmt;

use bytes::Bytes;
use quorate_consensus_api::{ApplyContext, Failure, Index, LogTime};
use quorate_partitions::{Key, KeyRange, Partition};
use quorate_testkit::conformance::Broken;
use quorate_testkit::internal::attempt;

use super::subject::{Request, Subject, start};
use crate::events::{Events, Pending};
use crate::instance::{Instance, Timer};

/// The log time before the first command.
const START: LogTime = LogTime(1_000);
/// The log time between two commands, in milliseconds.
const STEP_MILLIS: u64 = 21;
/// Maximum number of steps that fire timers after the last command. Periodic timers never run out.
const LAST_TIMERS_MAX: usize = 200;

/// The context of the commands that are no steps, such as pages and deletions.
pub(super) const NO_STEP: ApplyContext = ApplyContext {
    index: Index(1 << 40),
    offset: 0,
    time: START,
};

/// A command of the user, or the firing of all due timers, with its results on the unsplit state.
pub(super) struct Step {
    /// The user's command, or `None` for the timers. A half may group its timers into other
    /// commands than the unsplit state.
    pub(super) command: Option<Request>,
    /// The keys of the command or of the timers.
    pub(super) keys: Vec<Key>,
    pub(super) at: ApplyContext,
    /// The response to the user's command.
    pub(super) response: Option<Bytes>,
    /// The earliest timer after the step.
    pub(super) timer: Option<Timer>,
}

impl Step {
    /// Applies the part of the step that belongs to `range`. Returns the response to the user's
    /// command, if that command was applied.
    pub(super) fn apply<S: Partition>(
        &self,
        instance: &mut Instance<S>,
        range: &KeyRange,
    ) -> Result<Option<Bytes>, Failure> {
        match &self.command {
            Some(command) if command.is_within(range) => {
                instance.apply(self.at, &command.bytes).map(Some)
            }
            Some(_) => Ok(None),
            None => instance.fire_timers(self.at, range).map(|_| None),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.command {
            Some(command) => write!(f, "command {} (keys {:?})", command.number, self.keys),
            None => write!(f, "a timer (keys {:?})", self.keys),
        }
    }
}

/// Consecutive steps, and the results of the unsplit state after them.
pub(super) struct Phase {
    pub(super) steps: Vec<Step>,
    /// The number of the user's commands that precede the next phase, including omitted commands.
    pub(super) commands: usize,
    /// The queries of each range of the script, with their answers.
    pub(super) answers: Vec<Vec<(Request, Bytes)>>,
    pub(super) timer: Option<Timer>,
    pub(super) events: Pending,
}

/// The phases after which a split happens: the first and the second half of the commands.
pub(super) const SPLIT_PHASES: [usize; 2] = [0, 1];

/// A run of the unsplit state.
pub(super) struct Script {
    /// The first half of the commands, the second half, and the timers that remain after them.
    pub(super) phases: [Phase; 3],
}

impl Script {
    /// Applies each command for which `includes` returns true. That function also gets the number
    /// of the command's phase. Runs the queries of `ranges` after each phase.
    pub(super) fn record<S: Partition>(
        promise: &'static str,
        subject: &Subject<'_, S>,
        ranges: &[KeyRange],
        includes: impl Fn(usize, &Request) -> bool,
    ) -> Result<Self, Broken> {
        let queries = ranges.iter().map(|range| subject.queries(range));
        let mut writer = Writer {
            promise,
            whole: start(promise, &subject.open)?,
            events: subject.events,
            queries: queries.collect::<Result<_, _>>()?,
            at: ApplyContext {
                index: Index::ZERO,
                offset: 0,
                time: START,
            },
            steps: Vec::new(),
        };
        let all = subject.commands.len();
        let (first, second) = subject.commands.split_at(all / 2);
        writer.apply_commands(first.iter().filter(|command| includes(0, command)))?;
        let first = writer.end_phase(first.len())?;
        writer.apply_commands(second.iter().filter(|command| includes(1, command)))?;
        let second = writer.end_phase(all)?;
        writer.fire_last_timers()?;
        Ok(Self {
            phases: [first, second, writer.end_phase(all)?],
        })
    }

    /// Applies all commands, and runs no query.
    pub(super) fn of_all_commands<S: Partition>(
        promise: &'static str,
        subject: &Subject<'_, S>,
    ) -> Result<Self, Broken> {
        Self::record(promise, subject, &[], |_, _| true)
    }

    /// Returns a new unsplit state that has applied the phases up to and including `last`.
    pub(super) fn replay<S: Partition>(
        &self,
        promise: &'static str,
        subject: &Subject<'_, S>,
        last: usize,
    ) -> Result<Instance<S>, Broken> {
        let mut whole = start(promise, &subject.open)?;
        for step in self.phases[..=last].iter().flat_map(|phase| &phase.steps) {
            attempt(promise, step, || step.apply(&mut whole, &KeyRange::all()))?;
        }
        Ok(whole)
    }
}

/// Applies commands to the unsplit state, and records the steps.
struct Writer<S> {
    promise: &'static str,
    whole: Instance<S>,
    events: Events<S>,
    /// The queries of each range.
    queries: Vec<Vec<Request>>,
    /// The context of the last command.
    at: ApplyContext,
    /// The steps of the current phase.
    steps: Vec<Step>,
}

impl<S: Partition> Writer<S> {
    fn next_timer(&self) -> Result<Option<Timer>, Broken> {
        attempt(self.promise, "`next_timer`", || self.whole.next_timer())
    }

    /// Applies `command`, or fires the due timers.
    fn append(&mut self, command: Option<&Request>) -> Result<(), Broken> {
        self.at.index = self.at.index.next();
        let mut step = Step {
            command: command.cloned(),
            keys: command.map_or_default(|command| command.keys.clone()),
            at: self.at,
            response: None,
            timer: None,
        };
        let all = KeyRange::all();
        if command.is_some() {
            step.response = attempt(self.promise, &step, || step.apply(&mut self.whole, &all))?;
        } else {
            step.keys = attempt(self.promise, "a timer", || {
                self.whole.fire_timers(step.at, &all)
            })?;
        }
        step.timer = self.next_timer()?;
        self.steps.push(step);
        Ok(())
    }

    /// Applies `commands`. The timers that are due fire after each command.
    fn apply_commands<'a>(
        &mut self,
        commands: impl Iterator<Item = &'a Request>,
    ) -> Result<(), Broken> {
        for command in commands {
            self.at.time.0 += STEP_MILLIS;
            self.append(Some(command))?;
            if self.next_timer()?.is_some_and(|it| it.due <= self.at.time) {
                self.append(None)?;
            }
        }
        Ok(())
    }

    /// Advances log time from timer to timer.
    fn fire_last_timers(&mut self) -> Result<(), Broken> {
        for _ in 0..LAST_TIMERS_MAX {
            let Some(timer) = self.next_timer()? else {
                break;
            };
            self.at.time = self.at.time.max(timer.due);
            self.append(None)?;
        }
        Ok(())
    }

    fn end_phase(&mut self, commands: usize) -> Result<Phase, Broken> {
        let answer = |query: &Request| {
            let what = format_args!("query {}", query.number);
            let answer = attempt(self.promise, what, || self.whole.query(&query.bytes))?;
            Ok((query.clone(), answer))
        };
        let answers = |queries: &Vec<Request>| queries.iter().map(answer).collect();
        Ok(Phase {
            answers: self.queries.iter().map(answers).collect::<Result<_, _>>()?,
            timer: self.next_timer()?,
            events: attempt(self.promise, "the outbox cannot be read", || {
                self.events.pending(&self.whole)
            })?,
            steps: std::mem::take(&mut self.steps),
            commands,
        })
    }
}
