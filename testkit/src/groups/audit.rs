//! [`Audited`]: a group storage with a model of each of its logs. A log is compared with its model
//! whenever it is opened.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Arguments;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_consensus_api::{
    Batch, Clock, DiskSpace, GroupId, GroupStorage, Identity, Index, LogReader, LogRemoval,
    LogStorage, Note, Recovered, RecoveredGroups, SnapshotStorage, StorageError, StoreId, Timer,
    WriteSeq,
};

use super::property::Property;
use super::state::ClusterState;
use crate::hosts::Process;
use crate::kernel::disk::{Writes, expect_ready, is_valid_recovery};
use crate::kernel::image::Image;
use crate::shared::Shared;

/// The models of all logs on one disk.
#[derive(Default)]
pub(super) struct LogModels {
    logs: BTreeMap<GroupId, LogModel>,
    /// The ids of the logs whose removal has completed.
    removed: BTreeSet<StoreId>,
}

/// What one replica's log is expected to contain.
#[derive(Default)]
struct LogModel {
    store: StoreId,
    writes: Writes,
    /// Whether a removal has begun, so that the log may be gone.
    is_being_removed: bool,
}

impl LogModels {
    /// Returns whether the group's log has reported the entry at `index` durable, or a snapshot
    /// that covers it.
    pub(super) fn holds(&self, group: GroupId, index: Index) -> bool {
        self.logs.get(&group).is_some_and(
            |LogModel {
                 writes: Writes { durable, .. },
                 ..
             }| {
                let mark = durable.outline().snapshot.as_ref();
                durable.entries().contains_key(&index)
                    || mark.is_some_and(|mark| mark.index >= index)
            },
        )
    }

    /// Returns the number of groups with a write in flight.
    fn groups_writing(&self) -> usize {
        self.logs
            .values()
            .filter(|log| log.writes.pending.iter().any(|(_, batch)| !batch.is_lazy()))
            .count()
    }

    /// Compares a newly opened log with its model, and resets the model to the log. Returns a
    /// description of any violation.
    fn compare(&mut self, group: GroupId, store: StoreId, found: Image) -> Option<String> {
        let writes = Writes {
            durable: found.clone(),
            ..Writes::default()
        };
        let known = self.logs.insert(
            group,
            LogModel {
                store,
                writes,
                is_being_removed: false,
            },
        );
        let LogModel {
            store: before,
            writes:
                Writes {
                    durable: expected,
                    pending,
                },
            is_being_removed,
        } = known.unwrap_or_default();
        let empty = Image::default();
        if self.removed.contains(&store) {
            return Some(format!("has the id {store} of a log that was removed"));
        }
        if store != before && (is_being_removed || expected.agrees_with(&empty)) {
            return (!found.agrees_with(&empty))
                .then(|| format!("is new, and holds {:?}", found.outline()));
        }
        if store != before {
            return Some(format!("had the id {before}, and has {store}"));
        }
        let acknowledged = expected.outline().clone();
        let is_valid = is_valid_recovery(
            &found,
            expected,
            pending.into_iter().map(|(_, batch)| batch),
        );
        (!is_valid).then(|| {
            format!(
                "acknowledged {acknowledged:?}, and holds {:?}",
                found.outline()
            )
        })
    }
}

/// The storage of one process, and the auditor that it reports to.
pub(super) struct Audited<S> {
    pub(super) storage: S,
    pub(super) auditor: Auditor,
}

/// The handles that one process needs to compare its logs with their models.
#[derive(Clone)]
pub(super) struct Auditor {
    pub(super) process: Process,
    pub(super) state: Shared<ClusterState>,
    pub(super) models: Shared<LogModels>,
}

impl Auditor {
    /// Logs a failure in this process. The failure is a violation unless the disk had a fault.
    pub(super) fn report_failure(&self, what: Arguments<'_>) {
        self.process.log(what);
        if !self.process.may_disk_fail() {
            self.state.lock().findings.violate(
                Property::Survival,
                format_args!("node {} {what}", self.process.id()),
            );
        }
    }

    fn report_violation(&self, group: GroupId, what: &str) {
        let what = format!("the log of node {} {what}", self.process.id());
        self.state
            .lock()
            .violate_all(group, [(Property::Disks, what)]);
    }
}

impl<S: GroupStorage> GroupStorage for Audited<S> {
    type Log = AuditedLog<S::Log>;

    fn engine(&self) -> Result<Option<String>, StorageError> {
        self.storage.engine()
    }

    fn attach(&mut self, identity: &Identity) -> Result<RecoveredGroups, StorageError> {
        let recovered = self.storage.attach(identity)?;
        let models = self.auditor.models.lock();
        if models.groups_writing() > 1 {
            self.auditor
                .state
                .lock()
                .findings
                .count("crashes while several groups write");
        }
        for group in self
            .storage
            .groups()
            .into_iter()
            .filter(|group| !models.logs.contains_key(group))
        {
            self.auditor
                .report_violation(group, "exists, although it was removed or never created");
        }
        Ok(recovered)
    }

    fn groups(&self) -> Vec<GroupId> {
        self.storage.groups()
    }

    fn log(&mut self, group: GroupId) -> Result<Self::Log, StorageError> {
        // From now on the log may exist on the disk.
        self.auditor.models.lock().logs.entry(group).or_default();
        let timer = self.auditor.process.clock().timer();
        Ok(AuditedLog {
            log: self.storage.log(group)?,
            group,
            auditor: self.auditor.clone(),
            timer,
        })
    }

    fn remove(&mut self, group: GroupId) -> LogRemoval {
        let models = self.auditor.models.clone();
        let removal = self.storage.remove(group);
        models
            .lock()
            .logs
            .entry(group)
            .and_modify(|log| log.is_being_removed = true);
        Box::pin(async move {
            removal.await?;
            let mut models = models.lock();
            if models
                .logs
                .get(&group)
                .is_some_and(|log| log.is_being_removed)
            {
                let store = models.logs.remove(&group).map(|log| log.store);
                models.removed.extend(store);
            }
            Ok(())
        })
    }

    fn poll_work(
        &mut self,
        cx: &mut Context<'_>,
        overdue: &mut Vec<GroupId>,
    ) -> Result<(), StorageError> {
        let before = overdue.len();
        let result = self.storage.poll_work(cx, overdue);
        result.inspect_err(|error| {
            self.auditor
                .report_failure(format_args!("cannot write: {error}"));
        })?;
        if overdue.len() > before {
            self.auditor
                .state
                .lock()
                .findings
                .count("compactions requested by a storage");
        }
        Ok(())
    }
}

/// The log of one group, wrapped so that its model follows its writes.
pub(super) struct AuditedLog<L> {
    log: L,
    group: GroupId,
    auditor: Auditor,
    /// Wakes the log's task at the end of a stall.
    timer: Box<dyn Timer>,
}

impl<L: LogStorage> AuditedLog<L> {
    fn with_model(&self, change: impl FnOnce(&mut LogModel)) {
        self.auditor
            .models
            .lock()
            .logs
            .get_mut(&self.group)
            .map(change);
    }

    fn poll_stall(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Auditor { process, state, .. } = &self.auditor;
        let until = state
            .lock()
            .placement(self.group, process.id())
            .map(|placement| placement.stalled_until);
        let left = until.unwrap_or_default().saturating_sub(process.now());
        self.timer.poll_until(cx, process.clock().now() + left)
    }
}

impl<L: LogStorage> LogStorage for AuditedLog<L> {
    type Reader = L::Reader;

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        let mut recovered = self.log.attach(identity)?;
        let reader = self.log.reader();
        let entries = expect_ready(reader.read(Index(1)..Index(u64::MAX), usize::MAX));
        let found = Image::of(recovered.outline.clone(), entries?);
        let violation = self
            .auditor
            .models
            .lock()
            .compare(self.group, recovered.store, found);
        violation
            .into_iter()
            .for_each(|what| self.auditor.report_violation(self.group, &what));
        if let Some(group) = self.auditor.state.lock().groups.get_mut(&self.group) {
            let outline = &mut recovered.outline;
            if outline.lost_tail.is_some() && !group.accepts_torn {
                group.torn.insert(identity.node);
            } else {
                outline.is_tail_accepted = outline.lost_tail.is_some();
                group.torn.remove(&identity.node);
            }
        }
        Ok(recovered)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        self.with_model(|model| model.writes.pending.push_back((seq, batch.clone())));
        self.log.submit(seq, batch)
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        std::task::ready!(self.poll_stall(cx));
        self.log.poll_durable(cx).map_ok(|durable| {
            self.with_model(|model| model.writes.complete_through(durable));
            durable
        })
    }

    fn keep_note(&mut self, note: Note) {
        let Auditor { process, state, .. } = &self.auditor;
        if note == Note::TailRecovered
            && let Some(group) = state.lock().groups.get_mut(&self.group)
        {
            group.torn.remove(&process.id());
        }
        self.log.keep_note(note);
    }

    fn peer_states(&self) -> Bytes {
        self.log.peer_states()
    }

    fn room(&self) -> DiskSpace {
        self.log.room()
    }

    fn reader(&self) -> L::Reader {
        self.log.reader()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        self.log.snapshots()
    }
}
