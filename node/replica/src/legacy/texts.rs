//! The typed causes behind released types and messages that can carry only a string.
//!
//! Members of earlier releases send these strings, and programs compare them, so they must never
//! change. Each cause is converted to its text and back here, and nowhere else.

use std::sync::Arc;

/// The text of [`StopCause::ShutDown`].
pub const SHUT_DOWN: &str = "it was shut down";
/// The text of [`StopCause::RuntimeGone`].
pub const RUNTIME_GONE: &str = "its runtime is gone";
/// The text of [`Incompatibility::NeedsDiskState`].
pub const NEEDS_DISK_STATE: &str = "the snapshot holds a database; start this member with the program that implements `DiskStateMachine`";

/// Why a node or a host has stopped. [`Status::stopped`](crate::Status::stopped) carries it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StopCause {
    /// Its owner has shut it down.
    ShutDown,
    /// Its task was dropped before it could report a cause, as when a process exits.
    RuntimeGone,
    /// One of its parts has failed with this message.
    Failure(Arc<str>),
}

impl StopCause {
    /// Decodes the cause that a replica or a status reports.
    pub fn from_text(text: &str) -> Self {
        match text {
            SHUT_DOWN => Self::ShutDown,
            RUNTIME_GONE => Self::RuntimeGone,
            message => Self::Failure(message.into()),
        }
    }

    /// Returns the cause as a replica or a status reports it.
    pub fn as_text(&self) -> &str {
        match self {
            Self::ShutDown => SHUT_DOWN,
            Self::RuntimeGone => RUNTIME_GONE,
            Self::Failure(message) => message,
        }
    }
}

/// A failure that means that the node was started with the wrong program or the wrong state. A
/// [`Failure`](consensus_api::Failure) carries it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Incompatibility<'a> {
    /// A state machine in memory has received the snapshot of a state on disk.
    NeedsDiskState,
    /// The node was given an initial state, but its cluster began with an empty state.
    UnexpectedInitialState,
    /// The node's state machine is older than the version on which the members have agreed.
    OldStateMachine {
        /// The agreed version.
        agreed: u32,
        /// The place that records the agreement, such as `entry 7`.
        source: &'a str,
        /// The version of this node.
        own: u32,
    },
}

impl<'a> Incompatibility<'a> {
    /// Returns the incompatibility that `message` reports. Other errors wrap the failure, so its
    /// text may be anywhere in `message`.
    pub fn find_in(message: &'a str) -> Option<Self> {
        for candidate in [Self::NeedsDiskState, Self::UnexpectedInitialState] {
            if message.contains(&candidate.to_text()) {
                return Some(candidate);
            }
        }
        let (_, rest) = message.split_once("all members have agreed on version ")?;
        let (agreed, rest) = rest.split_once(" of the state machine, as ")?;
        let (source, rest) = rest.split_once(" says, and this node runs version ")?;
        let (own, _) = rest.split_once(';')?;
        Some(Self::OldStateMachine {
            agreed: agreed.parse().ok()?,
            source,
            own: own.parse().ok()?,
        })
    }

    pub(crate) fn to_text(self) -> String {
        match self {
            Self::NeedsDiskState => NEEDS_DISK_STATE.to_owned(),
            Self::UnexpectedInitialState => {
                "this node was given a state, and its cluster began with an empty state; start it with an \
                 empty state machine, and restore a backup by bootstrapping a new cluster with it"
                    .to_owned()
            }
            Self::OldStateMachine { agreed, source, own } => format!(
                "all members have agreed on version {agreed} of the state machine, as {source} says, and \
                 this node runs version {own}; start it with version {agreed} or a later one"
            ),
        }
    }
}

/// The warning that the last snapshot has failed. [`Status::warnings`](crate::Status::notes) carries
/// it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SnapshotFailure<'a> {
    pub(crate) cause: &'a str,
}

impl<'a> SnapshotFailure<'a> {
    const PREFIX: &'static str =
        "a snapshot could not be taken, so the log keeps growing until one succeeds: ";

    /// Returns `None` for any other warning.
    pub(crate) fn from_text(warning: &'a str) -> Option<Self> {
        Some(Self {
            cause: warning.strip_prefix(Self::PREFIX)?,
        })
    }

    pub(crate) fn to_text(self) -> String {
        format!("{}{}", Self::PREFIX, self.cause)
    }
}

/// The leader's refusal of a membership change that would lose the quorum, and that an operator can
/// force. The `reason` of an [`Error::Refused`](consensus_api::Error::Refused) carries it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ForcibleRefusal<'a> {
    /// The voters that are missing, and the safe remedies.
    pub problem: &'a str,
}

impl<'a> ForcibleRefusal<'a> {
    const SUFFIX: &'static str = "; an operator can force it";

    /// Returns `None` for the reason of a refusal that cannot be forced.
    pub fn from_text(reason: &'a str) -> Option<Self> {
        Some(Self {
            problem: reason.strip_suffix(Self::SUFFIX)?,
        })
    }

    pub(crate) fn to_text(self) -> String {
        format!("{}{}", self.problem, Self::SUFFIX)
    }
}

/// A cause that includes its remedy. The `cause` of a [`Problem`](crate::Problem) whose `remedy` is
/// empty carries it, also in the health reports that members exchange.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CauseWithRemedy<'a> {
    /// What is wrong.
    pub cause: &'a str,
    /// What the operator should do. It contains no semicolon.
    pub remedy: &'a str,
}

impl<'a> CauseWithRemedy<'a> {
    /// Returns `None` if `text` includes no remedy.
    pub fn from_text(text: &'a str) -> Option<Self> {
        let (cause, remedy) = text.rsplit_once("; ")?;
        Some(Self { cause, remedy })
    }

    pub(crate) fn to_text(self) -> String {
        format!("{}; {}", self.cause, self.remedy)
    }
}

/// Returns whether `message` is that of tokio's panic for code that blocks on a runtime thread. The
/// panic carries nothing but this text.
pub(crate) fn is_blocking_panic(message: &str) -> bool {
    message.contains("from within a runtime")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_cause_round_trips_through_released_text() {
        for (cause, text) in [
            (StopCause::ShutDown, "it was shut down"),
            (StopCause::RuntimeGone, "its runtime is gone"),
            (
                StopCause::Failure("the disk failed".into()),
                "the disk failed",
            ),
        ] {
            assert_eq!(cause.as_text(), text);
            assert_eq!(StopCause::from_text(text), cause);
        }
    }

    #[test]
    fn incompatibility_round_trips_through_released_text() {
        for (incompatibility, text) in [
            (
                Incompatibility::NeedsDiskState,
                "the snapshot holds a database; start this member with the program that implements \
                 `DiskStateMachine`",
            ),
            (
                Incompatibility::UnexpectedInitialState,
                "this node was given a state, and its cluster began with an empty state; start it with an empty \
                 state machine, and restore a backup by bootstrapping a new cluster with it",
            ),
            (
                Incompatibility::OldStateMachine {
                    agreed: 2,
                    source: "entry 7",
                    own: 1,
                },
                "all members have agreed on version 2 of the state machine, as entry 7 says, and this node runs \
                 version 1; start it with version 2 or a later one",
            ),
        ] {
            assert_eq!(incompatibility.to_text(), text);
            assert_eq!(
                Incompatibility::find_in(&format!("it stops: {text}; sorry")),
                Some(incompatibility)
            );
        }
        assert_eq!(Incompatibility::find_in("the disk failed"), None);
    }

    #[test]
    fn snapshot_failure_round_trips_through_released_text() {
        let failure = SnapshotFailure { cause: "no space" };
        let text =
            "a snapshot could not be taken, so the log keeps growing until one succeeds: no space";
        assert_eq!(failure.to_text(), text);
        assert_eq!(SnapshotFailure::from_text(text), Some(failure));
        assert_eq!(SnapshotFailure::from_text("no space"), None);
    }

    #[test]
    fn forcible_refusal_round_trips_through_released_text() {
        let refusal = ForcibleRefusal {
            problem: "node 2 does not answer",
        };
        let text = "node 2 does not answer; an operator can force it";
        assert_eq!(refusal.to_text(), text);
        assert_eq!(ForcibleRefusal::from_text(text), Some(refusal));
        assert_eq!(
            ForcibleRefusal::from_text("node 9 is no member; add it first"),
            None
        );
    }

    #[test]
    fn cause_with_remedy_round_trips_through_released_text() {
        let problem = CauseWithRemedy {
            cause: "it is down; its disk failed",
            remedy: "replace it",
        };
        let text = "it is down; its disk failed; replace it";
        assert_eq!(problem.to_text(), text);
        assert_eq!(CauseWithRemedy::from_text(text), Some(problem));
        assert_eq!(CauseWithRemedy::from_text("it is down"), None);
    }
}
