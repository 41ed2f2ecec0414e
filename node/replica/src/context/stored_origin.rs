//! [`StoredOrigin`]: stores a cluster's origin and age in front of the engine's hard state.
//!
//! Every storage treats the hard state as opaque bytes, and writes it in order with the entries. So
//! no storage needs to know about cluster IDs, and no entry is durable before the ID of its
//! cluster.
//!
//! A node that learns that its disk was rolled back replaces its hard state, so that it never votes
//! on this disk again. [`hard_state`] has the formats.

use bytes::Bytes;
use quorate_consensus_api::{Batch, LogSummary, MessageError, NodeId, Op, StartError};

use crate::format::hard_state::{self, HardState};
use crate::origin::age::ClusterAge;
use crate::origin::continuation::ClusterContinuation;
use crate::origin::restoration::Restoration;
use crate::origin::{Origin, SharedOrigin};

/// The origin of a node, and the state of its write to the log.
#[derive(Default, Debug)]
pub struct StoredOrigin {
    /// The origin, once it is known.
    pub shared: SharedOrigin,
    /// The age that is in the log with the origin, or whose write is queued.
    age: Option<ClusterAge>,
    /// The engine's latest hard state, kept while a write of the origin may follow, because that
    /// write must include it.
    engine_state: Option<Box<Bytes>>,
}

impl StoredOrigin {
    /// Removes the origin from the hard state of a recovered log, and returns it. Fails if the log
    /// is [incomplete](is_incomplete).
    pub fn recover(summary: &mut LogSummary, node: NodeId) -> Result<Self, StartError> {
        if is_incomplete(summary) {
            let problem = "a restore into it has failed or was interrupted; repeat the restore";
            return Err(StartError::Log {
                node,
                problem: problem.to_owned(),
            });
        }
        let cut_short = |_| StartError::Log {
            node,
            problem: "the cluster ID in its hard state is cut short".to_owned(),
        };
        let mut stored = match take_origin(summary).map_err(cut_short)? {
            Some((origin, age)) => Self {
                shared: SharedOrigin::new(origin.into()),
                age: Some(age),
                engine_state: None,
            },
            None => Self::default(),
        };
        stored.keep_engine_state(summary.hard_state.as_ref());
        Ok(stored)
    }

    /// Returns the age in the log, or `None` if the origin is not written yet.
    pub const fn age(&self) -> Option<ClusterAge> {
        self.age
    }

    /// Returns whether the origin will never be written again.
    fn is_final(&self) -> bool {
        self.age > Some(ClusterAge::Mixed)
    }

    fn keep_engine_state(&mut self, state: Option<&Bytes>) {
        self.engine_state = state.filter(|_| !self.is_final()).cloned().map(Box::new);
    }

    pub(crate) fn get(&self) -> Option<&Origin> {
        self.shared.get()
    }

    /// Returns the write that stores the origin, if the origin is known and not yet written with
    /// `age`. All earlier writes of the engine must have passed [`add_to`](Self::add_to).
    pub(crate) fn next_write(&mut self, age: ClusterAge) -> Option<Op> {
        if self.is_final() || self.age == Some(age) {
            return None;
        }
        let origin = *self.shared.get()?;
        self.age = Some(age);
        let engine = self.engine_state.take().map(|state| *state);
        self.keep_engine_state(engine.as_ref());
        Some(Op::HardState(hard_state::with_origin(&origin, age, engine)))
    }

    /// Returns the write that records the rollback of this disk. It keeps the origin, which an
    /// unsafe recovery needs.
    pub(crate) fn rollback_write(&self) -> Op {
        Op::HardState(hard_state::rolled_back(self.get()))
    }

    /// Adds the origin to each hard state of the engine in `batch`.
    pub(crate) fn add_to(&mut self, batch: Batch) -> Batch {
        let add = |op| match op {
            Op::HardState(state) if hard_state::is_from_engine(&state) => {
                self.keep_engine_state(Some(&state));
                Op::HardState(match self.get().zip(self.age) {
                    Some((origin, age)) => hard_state::with_origin(origin, age, Some(state)),
                    None => state,
                })
            }
            op => op,
        };
        batch.into_ops().map(add).collect()
    }
}

impl ClusterContinuation {
    /// Returns the continuation of a log, unless the log has stored its origin.
    pub fn in_log(summary: &LogSummary) -> Option<Self> {
        hard_state::continuation(summary.hard_state.as_ref()?)
    }

    /// Returns the hard state of the new log.
    pub fn hard_state(&self) -> Bytes {
        hard_state::with_continuation(self)
    }
}

impl Restoration {
    /// Returns the restoration of a log, unless the log has stored its origin.
    pub(crate) fn in_log(summary: &LogSummary) -> Option<Self> {
        hard_state::restoration(summary.hard_state.as_ref()?)
    }

    /// Returns the hard state of the new log.
    pub fn hard_state(&self) -> Bytes {
        hard_state::with_restoration(self)
    }
}

/// Returns whether a restore, a recovery or a change of engine has begun to write this log, and has
/// not completed it.
pub fn is_incomplete(summary: &LogSummary) -> bool {
    summary.hard_state.as_deref() == Some(hard_state::INCOMPLETE)
}

/// Returns whether `summary` records that its disk was rolled back.
pub fn is_rolled_back(summary: &LogSummary) -> bool {
    summary
        .hard_state
        .as_deref()
        .is_some_and(hard_state::is_rolled_back)
}

/// Splits the origin off the hard state in `summary`, and leaves the engine's hard state there.
fn take_origin(summary: &mut LogSummary) -> Result<Option<(Origin, ClusterAge)>, MessageError> {
    let Some(state) = summary.hard_state.take() else {
        return Ok(None);
    };
    let HardState {
        origin,
        age,
        engine,
    } = HardState::decode(state)?;
    summary.hard_state = engine;
    Ok(origin.map(|origin| (origin, age)))
}

/// Returns a log summary as the engine sees it, without the cluster ID in the hard state. Returns
/// `None` if the hard state is truncated. For simulators.
pub fn outline_of_engine(summary: &LogSummary) -> Option<LogSummary> {
    let mut summary = summary.clone();
    take_origin(&mut summary).ok()?;
    Some(summary)
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::ClusterId;

    use super::*;
    use crate::origin::initial_state::InitialState;

    const ORIGIN: Origin = Origin {
        id: ClusterId([7; 16]),
        initial: Some(InitialState::BLANK),
    };

    fn write(stored: &mut StoredOrigin, summary: &mut LogSummary, op: Op) {
        stored
            .add_to([op].into_iter().collect())
            .ops()
            .iter()
            .for_each(|op| summary.replay(op));
    }

    fn recovered(summary: &LogSummary) -> (Option<Origin>, Option<Bytes>) {
        let mut summary = summary.clone();
        (
            StoredOrigin::recover(&mut summary, NodeId(1))
                .unwrap()
                .get()
                .copied(),
            summary.hard_state,
        )
    }

    #[test]
    fn origin_written_between_two_votes_keeps_each_vote() {
        let mut stored = StoredOrigin::default();
        let mut summary = LogSummary::default();
        write(&mut stored, &mut summary, Op::HardState("first".into()));
        assert_eq!(
            summary.hard_state,
            Some("first".into()),
            "a log without an origin has only the state of the engine"
        );
        stored.shared.set(ORIGIN).unwrap();
        let op = stored.next_write(ClusterAge::New).unwrap();
        write(&mut stored, &mut summary, op);
        assert_eq!(recovered(&summary), (Some(ORIGIN), Some("first".into())));
        assert_eq!(stored.next_write(ClusterAge::New), None);
        write(&mut stored, &mut summary, Op::HardState("second".into()));
        assert_eq!(recovered(&summary), (Some(ORIGIN), Some("second".into())));
    }

    #[test]
    fn end_of_upgrade_keeps_latest_vote_also_after_restart() {
        for votes_again in [false, true] {
            let mut summary = LogSummary::default();
            let old = hard_state::with_origin(&ORIGIN, ClusterAge::Mixed, Some("first".into()));
            summary.replay(&Op::HardState(old));
            let mut stored = StoredOrigin::recover(&mut summary.clone(), NodeId(1)).unwrap();
            assert_eq!(stored.next_write(ClusterAge::Mixed), None);
            let vote = if votes_again { "second" } else { "first" };
            if votes_again {
                write(&mut stored, &mut summary, Op::HardState(vote.into()));
            }
            let op = stored.next_write(ClusterAge::Upgraded).unwrap();
            write(&mut stored, &mut summary, op);
            assert_eq!(recovered(&summary), (Some(ORIGIN), Some(vote.into())));
            let mut stored = StoredOrigin::recover(&mut summary, NodeId(1)).unwrap();
            assert_eq!(stored.age(), Some(ClusterAge::Upgraded));
            assert_eq!(stored.next_write(ClusterAge::Mixed), None);
        }
    }

    #[test]
    fn rollback_matches_documented_bytes_and_keeps_origin() {
        let mut stored = StoredOrigin::default();
        let mut summary = LogSummary::default();
        let op = stored.rollback_write();
        write(&mut stored, &mut summary, op);
        assert_eq!(summary.hard_state.as_deref(), Some(&b"\xffrolled\x01"[..]));
        assert_eq!(recovered(&summary), (None, None));
        stored.shared.set(ORIGIN).unwrap();
        stored.next_write(ClusterAge::New);
        let op = stored.rollback_write();
        write(&mut stored, &mut summary, op);
        assert!(is_rolled_back(&summary));
        assert_eq!(recovered(&summary), (Some(ORIGIN), None));
    }

    #[test]
    fn recover_truncated_hard_state_fails() {
        let complete = hard_state::with_origin(&ORIGIN, ClusterAge::Mixed, None);
        // With fewer than the eight bytes of the prefix, the state counts as that of the engine.
        for len in 8..complete.len() {
            let mut summary = LogSummary::default();
            summary.replay(&Op::HardState(complete.slice(..len)));
            assert!(
                StoredOrigin::recover(&mut summary, NodeId(1)).is_err(),
                "{len}"
            );
        }
    }
}
