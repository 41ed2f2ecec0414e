//! A tablet's side of a bulk load. From the beginning of a load to its end, the tablet serves no
//! read and no transaction.

use quorate_partitions::KeyRange;
use serde::{Deserialize, Serialize};

use crate::mutation::mutated;
use crate::protocol::{Limits, LoadAction, Refusal, Reply};
use crate::tablet::Tablet;
use crate::time::HybridTime;

/// The current or the last bulk load of a tablet.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Load {
    id: u64,
    /// The timestamp of all loaded versions.
    time: HybridTime,
    /// If true, the tablet serves again, and ignores late commands of the load.
    is_finished: bool,
}

impl Tablet {
    pub(super) fn is_loading(&self) -> bool {
        self.load.is_some_and(|load| !load.is_finished)
    }

    /// Applies an action of the bulk load `id`. Every action can be repeated.
    pub(super) fn apply_load(
        &mut self,
        id: u64,
        action: LoadAction,
        limits: Limits,
    ) -> Result<Reply, Reply> {
        // `None` if this load has not begun here, or was aborted.
        let this_load = self.load.filter(|load| load.id == id);
        match (action, this_load) {
            (LoadAction::Check, None) => self.check_loadable()?,
            (LoadAction::Begin(timestamp), None) => self.begin_load(id, timestamp, limits)?,
            (LoadAction::BeginAndExpire(timestamp), load) => {
                if load.is_none() {
                    self.begin_load(id, timestamp, limits)?;
                }
                // The data has the effects of the transactions up to `timestamp`, but their
                // outcomes are lost.
                if !mutated("load/names-not-expired") {
                    self.outcomes.expire_names(timestamp.min(self.clock.last()));
                }
            }
            (LoadAction::Count, Some(load)) => {
                return Ok(Reply::Loaded(
                    (!load.is_finished).then(|| self.versions.key_count() as u64),
                ));
            }
            (
                LoadAction::Write(_)
                | LoadAction::Finish
                | LoadAction::Count
                | LoadAction::FinishWith(_),
                None,
            ) => {
                return Err(Reply::Refused(Refusal::NoSuchLoad));
            }
            (
                LoadAction::CheckAbort | LoadAction::Abort,
                Some(Load {
                    is_finished: true, ..
                }),
            ) => {
                return Err(Reply::Refused(Refusal::LoadFinished));
            }
            // Checks that pass, and repeated or late commands, change nothing.
            (LoadAction::CheckAbort, _)
            | (LoadAction::Abort, None)
            | (LoadAction::Check | LoadAction::Begin(_), Some(_))
            | (
                _,
                Some(Load {
                    is_finished: true, ..
                }),
            ) => {}
            (LoadAction::Write(entries), Some(Load { time, .. })) => {
                self.check_alarms()?;
                for (key, value) in entries {
                    self.versions.load(key, value, time);
                }
            }
            (LoadAction::FinishWith(count), Some(_))
                if count != self.versions.key_count() as u64 =>
            {
                return Err(Reply::Refused(Refusal::LoadChanged));
            }
            (LoadAction::Finish | LoadAction::FinishWith(_), Some(load)) => {
                self.load = Some(Load {
                    is_finished: true,
                    ..load
                });
            }
            (LoadAction::Abort, Some(Load { time, .. })) => {
                self.versions.reset(time, &mut self.holds);
                self.load = None;
            }
        }
        Ok(Reply::Done)
    }

    /// Checks that the tablet has no keys, no locks and no load in progress.
    fn check_loadable(&self) -> Result<(), Reply> {
        if self.is_loading() {
            return Err(Reply::Refused(Refusal::OtherLoad));
        }
        if self.live_keys(&KeyRange::all()).next().is_some()
            || !self.lock_records(None, 1).is_empty()
        {
            return Err(Reply::Refused(Refusal::NotEmpty));
        }
        Ok(())
    }

    /// Stops serving, and chooses the timestamp of the loaded versions. The tablet must be empty.
    fn begin_load(&mut self, id: u64, timestamp: HybridTime, limits: Limits) -> Result<(), Reply> {
        self.check_loadable()?;
        // Reads at closed timestamps have seen an empty tablet, so the loaded versions need a later
        // timestamp.
        let time = timestamp.max(self.clock.last().next());
        self.observe(timestamp, limits)?;
        self.clock.advance(time);
        self.versions.reset(time, &mut self.holds);
        self.load = Some(Load {
            id,
            time,
            is_finished: false,
        });
        Ok(())
    }
}
