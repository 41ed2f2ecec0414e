//! [`Trace`]: the commands that the applier executes in an offline replay, with their responses.
//! Also the steps that only a rehearsal takes: it raises the version, and fires timers.

use std::fmt;
use std::sync::Mutex;

use bytes::Bytes;
use quorate_consensus_api::{ApplyContext, Entry, EntryKind, Failure, LogTime, ProposalId};
use quorate_lock::lock;

use crate::applier::{AnyApplier, OpenTransaction};
use crate::cluster_version::ClusterVersion;
use crate::format::agreement::Agreement;
use crate::reply::{AnyReply, AnyResponse, Reply, ReplySink};

/// A command with its context and its response.
type Executed = (ApplyContext, Bytes, Box<dyn AnyResponse>);

/// The commands that were executed for some entries.
#[derive(Default)]
pub struct Trace {
    /// The mutex keeps the applier `Sync`, although a response may not be.
    executed: Mutex<Vec<Executed>>,
    /// The command that has failed, if any.
    pub failed: Option<(ApplyContext, Bytes)>,
    /// Whether `executed` is filled.
    keeps_responses: bool,
}

impl Trace {
    /// Returns an empty trace. Unless it `keeps_responses`, it records only a failed command.
    pub fn new(keeps_responses: bool) -> Self {
        Self {
            keeps_responses,
            ..Self::default()
        }
    }

    /// Takes the commands that have a response, in log order.
    pub fn take_executed(&mut self) -> Vec<Executed> {
        std::mem::take(&mut *lock(&self.executed))
    }
}

impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trace").finish_non_exhaustive()
    }
}

impl AnyApplier {
    /// Applies the next entries like [`apply_all`](Self::apply_all), and adds their commands to
    /// `trace`.
    pub fn trace_all(&mut self, entries: &[Entry], trace: &mut Trace) -> Result<(), Failure> {
        self.trace = Some(Box::new(std::mem::take(trace)));
        let applied = self.apply_all(entries, &|_| false);
        *trace = *self.trace.take().unwrap_or_default();
        applied.map(drop)
    }

    /// Applies a part of the next entry like [`trace_all`](Self::trace_all). `part` has the entry's
    /// commands from `offset` on. The entry counts as applied after the part that `is_last`.
    pub fn trace_part(
        &mut self,
        part: Entry,
        offset: u32,
        is_last: bool,
        trace: &mut Trace,
    ) -> Result<(), Failure> {
        let before = self.applied;
        self.first_offset = offset;
        let applied = self.trace_all(&[part], trace);
        self.first_offset = 0;
        if !is_last {
            self.applied = before;
        }
        applied
    }

    /// Applies an entry of commands outside sessions, and traces them.
    #[cold]
    pub(super) fn trace_commands(
        &mut self,
        entry: &Entry,
        transaction: &mut OpenTransaction<'_>,
    ) -> Result<(), Failure> {
        let mut trace = self.trace.take().unwrap_or_default();
        let at = self.context_at(entry, 0);
        let contexts = (at.offset..).map(|offset| ApplyContext { offset, ..at });
        let mut unanswered = contexts.zip(entry.commands().map_while(Result::ok));
        let mut keep = |reply: AnyReply<'_>| {
            if let (Some((at, command)), Reply::Answer(response)) = (unanswered.next(), reply)
                && trace.keeps_responses
            {
                lock(&trace.executed).push((at, command, response.take_boxed()));
            }
        };
        let applied = self.apply_commands(entry, transaction, &mut ReplySink::new(&mut keep));
        if applied.is_err() {
            trace.failed = unanswered.next();
        }
        self.trace = Some(trace);
        applied
    }

    /// Applies the command of a session or of a timer, and traces it. Returns its response, unless
    /// that cannot be encoded.
    #[cold]
    pub(super) fn trace_command(
        &mut self,
        at: ApplyContext,
        command: Bytes,
        transaction: &mut OpenTransaction<'_>,
    ) -> Result<Option<Bytes>, Failure> {
        let executed = self
            .executor(transaction)
            .execute_traced(at, command.clone());
        let trace = self.trace.get_or_insert_default();
        let (encoded, response) =
            executed.inspect_err(|_| trace.failed = Some((at, command.clone())))?;
        if trace.keeps_responses {
            lock(&trace.executed).push((at, command, response));
        }
        Ok(encoded)
    }

    /// Raises the agreed version to the state machine's own version, as an agreement entry does.
    /// It takes no index, so later entries keep their positions.
    pub fn agree_on_own_version(&mut self) -> Result<(), Failure> {
        // A higher level of quorate would change the IDs of the sessions in later entries.
        let version = ClusterVersion {
            machine: self.supported_version.machine,
            ..self.version
        };
        let at = ApplyContext {
            index: self.applied.next(),
            offset: 0,
            time: self.time,
        };
        let agreement = Agreement {
            version,
            cluster_id: None,
            schema: Bytes::new(),
            is_cluster_new: false,
        };
        self.in_transaction(version, |applier, transaction| {
            applier.apply_agreement(at, agreement, transaction)
        })?;
        self.flush()
    }

    /// Returns the next entry of an idle cluster of this program: the entry of the earliest timer,
    /// if there is one. It advances the log time by at least 1 ms.
    pub fn next_timer_entry(&mut self) -> Result<Option<Entry>, Failure> {
        self.version = self.version.highest(ClusterVersion::BOOTSTRAPPED);
        let Some(timer) = self.next_timer()? else {
            return Ok(None);
        };
        let body = timer.entry_body(self.applied).ok_or_else(|| {
            Failure("the command of the state machine's timer cannot be encoded".to_owned())
        })?;
        let time = timer.due.max(LogTime(self.time.0.saturating_add(1)));
        let mut entry = Entry::new(EntryKind::Sessions, 1, ProposalId::default(), time, body);
        entry.index = self.applied.next();
        entry.generation = self.generation;
        Ok(Some(entry))
    }
}
