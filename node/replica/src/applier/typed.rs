//! [`Applier`]: an [`AnyApplier`] that keeps the type of its state machine.

use std::io::Read;

use quorate_consensus_api::{
    ClusterId, Entry, Failure, Index, LogTime, Member, Membership, SnapshotMark, StateMachine,
};

use crate::applier::point_in_time::PointInTime;
use crate::applier::{AnyApplier, catch_panic};
use crate::cluster_version::ClusterVersion;
use crate::reply::{AnyReply, KeyedReply, Reply, ReplySink};

/// A state machine with its applied index and its client sessions. It applies entries, and takes
/// and restores snapshots. All calls are synchronous.
#[derive(Debug)]
pub struct Applier<S>(AnyApplier<S>);

/// The responses to the commands of an entry.
type Replies<S> = Vec<Reply<<S as StateMachine>::Response>>;

impl<S: StateMachine> Applier<S> {
    /// Returns an applier with applied index 0.
    pub fn new(machine: S, members: Membership) -> Self {
        Self(AnyApplier::new(machine, members))
    }

    /// Records the initial members of a bootstrapped cluster. If the cluster has an initial state,
    /// the applied index moves to the snapshot of that state.
    ///
    /// # Errors
    /// [`Failure`] if the state is restored, and its state machine fails or panics.
    pub fn bootstrapped(&mut self, members: Membership) -> Result<(), Failure> {
        self.erased_mut().bootstrapped(members)
    }

    /// Returns the state machine.
    pub const fn machine(&self) -> &S {
        &self.0.machine
    }

    /// Returns the state machine, and drops the rest of the applier.
    pub fn into_machine(self) -> S {
        self.0.machine
    }

    /// Returns the applied index.
    pub const fn applied(&self) -> Index {
        self.0.applied
    }

    /// Returns the log time of the last applied entry.
    pub const fn log_time(&self) -> LogTime {
        self.0.time
    }

    /// Returns the agreed cluster version as of the last applied entry.
    pub const fn cluster_version(&self) -> ClusterVersion {
        self.0.version
    }

    /// Returns the ID of the cluster, if it is known.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.erased().cluster_id()
    }

    /// Returns the members with their labels as of the last applied entry, sorted by ID.
    pub fn members(&self) -> Vec<Member> {
        self.erased().members()
    }

    /// Applies the next entry, and calls `reply` with the response to each command.
    ///
    /// # Errors
    /// [`Failure`] if the state machine fails or panics, or if a command cannot be decoded. The
    /// entry then counts as not applied, and the caller must not apply further entries.
    pub fn apply(
        &mut self,
        entry: &Entry,
        mut reply: impl FnMut(Reply<S::Response>),
    ) -> Result<(), Failure> {
        let mut send = |erased: AnyReply<'_>| reply(typed_reply(erased));
        self.erased_mut()
            .apply(entry, &mut ReplySink::new(&mut send))
    }

    /// Takes a snapshot of the current state.
    ///
    /// # Errors
    /// [`Failure`] if the state machine panics, or is ahead of the entries that were replayed since
    /// startup.
    pub fn snapshot(&self) -> Result<PointInTime<S::Snapshot>, Failure> {
        let version = self.erased().snapshot_version()?;
        let state = catch_panic(|| Ok(self.0.machine.snapshot_at(version)))?;
        Ok(self.erased().snapshot_of(state))
    }

    /// Restores a snapshot. A persistent state machine that has already reached the snapshot's
    /// index keeps its state.
    ///
    /// # Errors
    /// [`Failure`] if the bytes are not a snapshot of this state machine.
    pub fn restore(&mut self, mark: SnapshotMark, from: &mut dyn Read) -> Result<(), Failure> {
        self.erased_mut().restore(mark, from)
    }
}

impl<S: StateMachine> Applier<S> {
    /// Returns an applier like [`new`](Self::new). For a state on disk, the applier continues after
    /// the last entry in the database.
    pub fn open(machine: S, members: Membership) -> Result<Self, Failure> {
        let mut applier = Self::new(machine, members);
        applier.erased_mut().open_database()?;
        Ok(applier)
    }

    /// Applies the next entries like [`AnyApplier::apply_all`].
    pub fn apply_all(&mut self, entries: &[Entry]) -> Result<Vec<Replies<S>>, Failure> {
        let typed = |replies: Vec<Reply<_>>| {
            replies
                .into_iter()
                .map(|reply| reply.lend(typed_reply))
                .collect::<Replies<S>>()
        };
        Ok(self
            .erased_mut()
            .apply_all(entries, &|_| true)?
            .into_iter()
            .map(typed)
            .collect())
    }

    /// Returns the applier without the type of its state machine.
    pub const fn erased(&self) -> &AnyApplier {
        &self.0
    }

    /// Returns the applier without the type of its state machine, mutably.
    pub const fn erased_mut(&mut self) -> &mut AnyApplier {
        &mut self.0
    }

    /// Converts the applier into an applier without the type of its state machine.
    pub fn into_erased(self) -> Box<AnyApplier> {
        Box::new(self.0)
    }
}

fn typed_reply<A: 'static>(reply: AnyReply<'_>) -> Reply<A> {
    match reply {
        Reply::Answer(response) => match response.try_take() {
            Some(response) => Reply::Answer(response),
            None => Reply::Session(response.take::<KeyedReply>().into_session_answer()),
        },
        Reply::Session(result) => Reply::Session(result),
    }
}
