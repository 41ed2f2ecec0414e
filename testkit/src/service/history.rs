//! [`History`]: the commands, responses and states of all replicas. Each record is compared with
//! the earlier records of its log position.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug, Display};

use bytes::Bytes;
use quorate_consensus_api::{
    ApplyContext, ChangePosition, Incompatibility, LogTime, NodeId, StartError, StateMachine,
    StopCause,
};

use crate::encodings::is_same_payload;
use crate::hosts::Findings;

/// Number of characters that a message shows on each side of the first difference between two
/// states.
const EXCERPT_CHARS: usize = 150;
/// Maximum number of consecutive timers with the same time. The clients send fewer commands in a
/// run.
const TIMER_REPEATS_MAX: u64 = 1000;

/// The result of the user's function that observes a state.
pub(super) trait Observation: Any + Debug + Send {
    fn equals(&self, other: &dyn Observation) -> bool;
}

impl<V: PartialEq + Debug + Send + 'static> Observation for V {
    fn equals(&self, other: &dyn Observation) -> bool {
        (other as &dyn Any).downcast_ref() == Some(self)
    }
}

/// The proposer of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    /// A client. The number identifies the request, and its retries.
    Request(u64),
    /// A timer that is due at this log time.
    Timer(LogTime),
    /// The deliverer of the outbox.
    Outbox,
    /// `StateMachine::members_changed`.
    Members,
    /// A split, which inserts a page or deletes a range.
    Split,
}

/// A replica whose records are compared.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replica {
    /// `None` for the fresh state machine that replays all commands at the end.
    pub(super) node: Option<NodeId>,
    pub(super) runs_earlier_program: bool,
}

impl Display for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) if self.runs_earlier_program => write!(f, "node {node} (earlier program)"),
            Some(node) => write!(f, "node {node}"),
            None => f.write_str("a replay of all commands on a fresh state machine"),
        }
    }
}

/// A command that a replica has applied.
#[derive(Clone, Debug)]
pub(super) struct Applied {
    pub(super) replica: Replica,
    pub(super) at: ApplyContext,
    /// The agreed version of the state machine.
    pub(super) version: u32,
    pub(super) source: Source,
    pub(super) command: Bytes,
    pub(super) response: Bytes,
}

/// The records of a run, and its first violation.
#[derive(Default)]
pub(super) struct History {
    pub(super) commands: BTreeMap<ChangePosition, Applied>,
    /// The position of each applied request.
    requests: BTreeMap<u64, ChangePosition>,
    /// The requests whose error says that they were not applied.
    rejected: BTreeSet<u64>,
    /// The state after a position, separately for the earlier program.
    states: BTreeMap<(ChangePosition, bool), (Replica, Box<dyn Observation>)>,
    /// The positions after which a restored state was recorded.
    pub(super) restored: BTreeSet<ChangePosition>,
    /// The last timer that has fired, and the number of its consecutive firings.
    last_timer: Option<(Source, u64)>,
    /// The sequence numbers of all events that were in an outbox.
    pub(super) events: BTreeSet<u64>,
    /// The members whose program in memory has received a database. They stop, and restart with the
    /// new program.
    pub(super) outdated: BTreeSet<NodeId>,
    pub(super) findings: Findings<()>,
}

impl History {
    pub(super) fn count(&mut self, what: &'static str) {
        self.findings.count(what);
    }

    /// Records a violation, unless there is an earlier violation.
    pub(super) fn violate(&mut self, what: impl Display) {
        self.findings.violate((), what);
    }

    /// Records that `replica` has stopped or cannot start. That is a violation, unless its earlier
    /// program has received a database.
    pub(super) fn record_stop(
        &mut self,
        replica: Replica,
        error: &(dyn std::error::Error + 'static),
    ) {
        if replica.runs_earlier_program
            && incompatibility_in(error) == Some(&Incompatibility::NeedsDiskState)
        {
            self.outdated.extend(replica.node);
            self.count("databases sent to a program in memory");
        } else {
            self.violate(format!("{replica}: {error}"));
        }
    }

    /// Records a command of the state machine `S`.
    pub(super) fn record_command<S: StateMachine>(&mut self, applied: Applied) {
        let position = ChangePosition::from(applied.at);
        let Some(first) = self.commands.get(&position) else {
            return self.record_first(position, applied);
        };
        let one = first.replica;
        let other = applied.replica;
        let input = |it: &Applied| (it.source, it.at.time, it.version);
        if input(first) != input(&applied)
            || !is_same_payload::<S::Command>(&applied.command, &first.command)
        {
            self.violate(format!(
                "replicas apply different commands at {position}: {first:?} and {applied:?}"
            ));
        } else if !is_same_payload::<S::Response>(&applied.response, &first.response) {
            self.violate(format!(
                "the responses to the command at {position} differ: {one} has {:?}, and {other} has {:?}; the encoded command is {:?}",
                first.response, applied.response, first.command
            ));
        }
    }

    fn record_first(&mut self, position: ChangePosition, applied: Applied) {
        let replica = applied.replica;
        match applied.source {
            Source::Request(request) => {
                if let Some(first) = self.requests.insert(request, position) {
                    self.violate(format_args!(
                        "a request is applied twice: at {first}, and by {replica} at {position}"
                    ));
                }
                if self.rejected.contains(&request) {
                    self.violate(format_args!("a rejected request is applied at {position}"));
                }
                self.count("commands applied");
            }
            Source::Timer(due) if applied.at.time < due => {
                self.violate(format_args!("a timer fires early at {position}"));
            }
            Source::Timer(_) => self.record_timer(position, applied.source),
            Source::Members => self.count("member lists applied"),
            Source::Outbox | Source::Split => {}
        }
        if applied.version > 0 {
            self.count("commands at a version above 0");
        }
        self.commands.insert(position, applied);
    }

    fn record_timer(&mut self, position: ChangePosition, timer: Source) {
        let (last, repeats) = self.last_timer.get_or_insert((timer, 0));
        (*last, *repeats) = (timer, if *last == timer { *repeats + 1 } else { 1 });
        if *repeats > TIMER_REPEATS_MAX {
            self.violate(format_args!(
                "a timer with the same time fires {TIMER_REPEATS_MAX} times up to {position}; its command must remove or postpone it"
            ));
        }
        self.count("timers fired");
    }

    /// Records the state of `replica` after the command at `position`.
    pub(super) fn record_state(
        &mut self,
        replica: Replica,
        position: ChangePosition,
        state: Box<dyn Observation>,
    ) {
        let key = (position, replica.runs_earlier_program);
        match self.states.get(&key) {
            None => drop(self.states.insert(key, (replica, state))),
            Some((_, first)) if (**first).equals(&*state) => self.count("states compared"),
            Some((other, first)) => {
                let [first, second] = excerpts([format!("{first:?}"), format!("{state:?}")]);
                self.violate(format!("the states after the command at {position} differ: {other} has {first}, and {replica} has {second}"));
            }
        }
    }

    /// Checks the response that a client got. `None` is a response that the session could not
    /// cache.
    pub(super) fn record_response<S: StateMachine>(
        &mut self,
        request: u64,
        response: Option<&Bytes>,
    ) {
        match self
            .requests
            .get(&request)
            .and_then(|position| self.commands.get_key_value(position))
        {
            None => {
                self.violate("a client gets a response to a request that no replica has applied");
            }
            Some((position, applied))
                if response
                    .is_some_and(|it| !is_same_payload::<S::Response>(it, &applied.response)) =>
            {
                self.violate(format!(
                    "a client gets another response than the command at {position} had"
                ));
            }
            Some(_) => self.count("responses checked"),
        }
    }

    /// Returns the encoded command of `request`, if a replica has applied the request.
    pub(super) fn command_of(&self, request: u64) -> Option<Bytes> {
        let applied = self.commands.get(self.requests.get(&request)?)?;
        Some(applied.command.clone())
    }

    /// Records that a request has failed with an error that excludes any effect.
    pub(super) fn record_rejection(&mut self, request: u64) {
        self.rejected.insert(request);
        if let Some(position) = self.requests.get(&request).copied() {
            self.violate(format_args!("a rejected request is applied at {position}"));
        }
    }

    /// Checks that the change stream of `replica` continues at `from` with the next applied
    /// command.
    pub(super) fn record_change(
        &mut self,
        replica: Replica,
        from: ChangePosition,
        change: (ChangePosition, Source),
    ) {
        let mut applied = self
            .commands
            .range(from..)
            .map(|(position, applied)| (*position, applied.source));
        match applied.find(|(_, source)| *source != Source::Members) {
            expected if expected == Some(change) => self.count("changes checked"),
            expected => self.violate(format_args!(
                "the change stream of {replica} differs from the applied commands: it has {change:?} in place of {expected:?}"
            )),
        }
    }
}

/// Shortens two texts to the surroundings of their first difference.
fn excerpts(texts: [String; 2]) -> [String; 2] {
    let common = texts[0]
        .chars()
        .zip(texts[1].chars())
        .take_while(|(one, other)| one == other)
        .count();
    let skipped = common.saturating_sub(EXCERPT_CHARS);
    texts.map(|text| {
        let mut rest = text.chars().skip(skipped);
        let shown: String = rest.by_ref().take(2 * EXCERPT_CHARS).collect();
        let ellipsis = |is_cut| if is_cut { "…" } else { "" };
        format!(
            "{}{shown}{}",
            ellipsis(skipped > 0),
            ellipsis(rest.next().is_some())
        )
    })
}

/// Returns the incompatibility because of which a node has stopped or cannot start.
fn incompatibility_in<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> Option<&'a Incompatibility> {
    if let Some(StartError::Incompatible { cause, .. }) = error.downcast_ref() {
        return Some(cause);
    }
    match error.downcast_ref() {
        Some(quorate_consensus_api::Error::Stopped {
            cause: StopCause::Incompatible(cause),
        }) => Some(cause),
        _ => None,
    }
}
