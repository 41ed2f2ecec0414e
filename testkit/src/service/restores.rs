//! Restores of the state before random positions and times, from the disks of the members.
//!
//! The restored state joins the recorded states. The final replay of all commands compares it with
//! the state at the same position.
//!
//! An *image* is a copy of the database's files at one time.

use std::error::Error;
use std::sync::Arc;

use quorate_consensus_api::{ApplyContext, ChangePosition, Index, NodeId, StateMachine};
use quorate_node::internal::{
    History as _, HistoryError, NewLog, OpenRecoveryInternals, Restore, Until, block_on,
};
use quorate_node::low_level::Applier;
use quorate_node::{EngineKind, MemoryLog, NewCluster, UnsafeRecovery};

use super::Program;
use super::drive::Drive;
use super::history::{History, Replica};
use super::probe::{Probe, Recorder};
use crate::Random;
use crate::shared::Shared;

/// The member's log, which a restore only reads.
type Source = UnsafeRecovery<EngineKind, MemoryLog>;

/// Restores past states of a service into a fresh state machine.
pub(super) struct Restorer<'a, S: StateMachine> {
    pub(super) program: &'a Program<S>,
    pub(super) engine: EngineKind,
    pub(super) history: &'a Shared<History>,
}

impl<S: StateMachine> Restorer<'_, S> {
    /// Restores a random end from what a power loss would leave on the `drive` of `node`.
    pub(super) fn restore_random(
        &self,
        cluster: &str,
        (node, drive): (NodeId, &Drive),
        rng: &mut Random,
    ) -> Result<(), Box<dyn Error>> {
        let Some(log) = drive.durable_log() else {
            return Ok(());
        };
        let source = block_on(Source::open_with_engine(self.engine, cluster, node, log))?;
        let base = source.history().base(Until::End)?;
        let Some((until, last)) = self.draw_end(base.index(), source.committed(), rng) else {
            return Ok(());
        };
        let copy = Drive::new(rng.stream("restored", 0))?;
        if base.needs_database() {
            drive.copy_flushed_database(&copy.directory())?;
        }
        let replica = Replica {
            node: None,
            runs_earlier_program: false,
        };
        let probe = Probe::open(Arc::new(Recorder {
            program: self.program.clone(),
            replica,
            drive: copy,
            history: self.history.clone(),
        }))?;
        let database = Applier::open(probe, base.membership().clone())?;
        if base.needs_database() && database.applied() < base.index() {
            // The image lacks a received copy that is not installed yet.
            return Ok(());
        }
        let is_reachable = until.includes(base.index(), base.time())
            && until.includes(database.applied(), database.log_time());
        let new = NewCluster {
            name: "restored".to_owned(),
            members: vec![node],
        };
        let new = NewLog::new(&new, node, self.engine.name)?;
        let restored = Restore::new(source.history(), until, new)
            .and_then(|restore| restore.replay(MemoryLog::new(), database.into_machine()));
        match restored {
            Ok(probe) if is_reachable => {
                let state = (self.program.observe)(&probe.machine);
                let mut history = self.history.lock();
                history.restored.insert(last);
                history.record_state(replica, last, state);
                history.count(match until {
                    Until::Position(position) if position.offset > 0 => "restores within an entry",
                    Until::Position(_) => "restores to an entry",
                    _ => "restores to a time",
                });
            }
            Err(HistoryError::Unreachable { .. }) if !is_reachable => {
                self.history.lock().count("restores refused");
            }
            Ok(_) => return Err(format!("{until} is restored from a later state").into()),
            Err(error) => return Err(format!("{until}: {error}").into()),
        }
        Ok(())
    }

    /// Draws the position or the time of a command in the entries from `first` to `committed`. Also
    /// returns the position of the last command before that end.
    fn draw_end(
        &self,
        first: Index,
        committed: Index,
        rng: &mut Random,
    ) -> Option<(Until, ChangePosition)> {
        let history = self.history.lock();
        let commands = history.commands.values();
        // Few entries have several commands.
        let offset_min = u32::from(rng.one_in(2));
        let is_candidate =
            |at: &ApplyContext| (first..=committed).contains(&at.index) && at.offset >= offset_min;
        let candidates: Vec<_> = commands
            .clone()
            .map(|it| it.at)
            .filter(is_candidate)
            .collect();
        let at = *rng.pick(&candidates)?;
        let (until, kept) = if rng.one_in(3) {
            let kept = commands.clone().filter(|it| it.at.time < at.time);
            (Until::LogTime(at.time), kept.count())
        } else {
            let position = ChangePosition::from(at);
            (position.into(), history.commands.range(..position).count())
        };
        let mut around = commands.skip(kept.checked_sub(1)?);
        let last = around.next()?;
        // A new version may change the state between two commands.
        (around.next()?.version == last.version).then_some((until, last.at.into()))
    }
}
