//! The applier's part in cluster identity. It digests the initial state, checks the cluster ID of
//! snapshots and of a persistent state machine, and derives session IDs.

use std::io;

use bytes::BytesMut;
use quorate_consensus_api::{
    ApplyContext, ClusterId, Entry, Failure, Generation, Index, LogTime, Membership, SessionId,
    Snapshot, Wire,
};
use quorate_mutation::mutated;
use sha2::{Digest, Sha256};

use crate::applier::command_gap::put_commands_end;
use crate::applier::snapshot_extension::put_schema;
use crate::applier::{AnyApplier, catch_panic};
use crate::cluster_version::ClusterVersion;
use crate::format::snapshot_header::SnapshotHeader;
use crate::format::unique_session::SessionIdKind;
use crate::origin::continuation::ClusterContinuation;
use crate::origin::initial_state::{Digesting, InitialState};
use crate::origin::{Origin, SharedOrigin};

/// Bit that is set in the offset of a unique session ID. No command offset in an entry has this
/// bit.
const UNIQUE_BIT: u32 = 1 << 31;

/// The index of the snapshot that holds the initial state passed to the builder.
const INITIAL_STATE_INDEX: Index = Index(1);

/// A writer that records whether all bytes are zeros. Such a snapshot is *blank*: its numbers are 0
/// and its lists are empty.
struct OnlyZeros(bool);

impl io::Write for OnlyZeros {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 &= bytes.iter().all(|byte| *byte == 0);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AnyApplier {
    /// Returns the ID of the cluster, if it is known.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.origin.get().map(|origin| origin.id)
    }

    /// Adopts the origin of the node's log. Fails if the snapshot or the state machine's persistent
    /// data belongs to another cluster.
    pub fn share_origin(&mut self, log_origin: &SharedOrigin) -> Result<(), Failure> {
        let snapshot_origin = std::mem::replace(&mut self.origin, log_origin.clone());
        if let Some(origin) = snapshot_origin.get() {
            self.accept_origin(*origin)?;
        }
        self.have_members_changed = true;
        match (self.cluster_id(), self.machine_cluster) {
            _ if self.disk.is_some() => self.check_database_cluster(),
            (Some(log), Some(state)) if log != state && self.persisted > Some(Index::ZERO) => {
                Err(Failure(format!(
                    "the state machine's data belongs to cluster ID {state}, and the log belongs to cluster ID {log}; give this node \
                 its own data, or an empty state machine, which the node fills from its snapshot and its log"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Sets the membership to the log's initial membership, if the state is still the initial
    /// state. A backup's snapshot has no store IDs, and the next snapshot must have them.
    pub(crate) fn set_initial_members(&mut self, members: &Membership) {
        if self.applied > Index::ZERO && self.generation == Generation::ZERO {
            self.membership = members.clone();
        }
    }

    /// Makes the next snapshot the first snapshot of the cluster on its new engine.
    pub fn continue_cluster(&mut self, continuation: &ClusterContinuation) {
        self.origin = SharedOrigin::new(continuation.origin().into());
        self.record_mut().leave_cluster();
    }

    /// Clears the cluster ID, also in a persistent state machine, before the state seeds a new
    /// cluster.
    pub fn leave_cluster(&mut self) -> Result<(), Failure> {
        self.origin = SharedOrigin::default();
        self.record_mut().leave_cluster();
        if self.disk.is_some() {
            self.generation = Generation::ZERO;
            return self.rewrite_records();
        }
        self.store_cluster_id()
    }

    /// Adopts the origin of a snapshot. Fails if the node already has another cluster ID.
    pub(super) fn accept_origin(&self, snapshot_origin: Origin) -> Result<(), Failure> {
        let log_id = self.origin.get_or_init(|| snapshot_origin).id;
        let snapshot_id = snapshot_origin.id;
        if log_id == snapshot_id {
            return Ok(());
        }
        Err(Failure(format!(
            "the snapshot belongs to cluster ID {snapshot_id}, and the log belongs to cluster ID {log_id}; restore this node's own snapshot, \
             or remove the node and add it again with an empty data directory"
        )))
    }

    /// Updates the version and the state machine's cluster ID, because the origin may have become
    /// known since the last entry.
    #[inline]
    pub(super) fn sync_with_origin(&mut self) -> Result<(), Failure> {
        if !self.version.has_cluster_ids() {
            self.version = self.version_with_origin();
        }
        if self.persisted.is_some() && self.origin.get().is_some() {
            self.store_cluster_id()
        } else {
            Ok(())
        }
    }

    /// Returns the agreed version, raised for a cluster that got its ID at its bootstrap. Such a
    /// cluster has no agreement entry for cluster IDs.
    pub(super) fn version_with_origin(&self) -> ClusterVersion {
        let is_from_bootstrap = self
            .origin
            .get()
            .is_some_and(|origin| origin.initial.is_some());
        if is_from_bootstrap {
            self.version.highest(ClusterVersion::BOOTSTRAPPED)
        } else {
            self.version
        }
    }

    /// Returns the header for a snapshot of the current state. It includes the origin only if all
    /// members support cluster IDs.
    pub(super) fn snapshot_header(&self) -> SnapshotHeader {
        let version = self.version_with_origin();
        let origin = if version.has_cluster_ids() {
            self.origin.get().copied()
        } else {
            None
        };
        let mut extension = BytesMut::new();
        self.control.put(&mut extension);
        self.skipped.encode(&mut extension);
        put_commands_end(self.commands_end, &mut extension);
        self.late.encode(&mut extension);
        put_schema(&self.schema, &mut extension);
        self.compared.encode(&mut extension);
        if let Some(point) = &self.restore_point {
            point.put(&mut extension);
        }
        let extension = extension.freeze();
        let is_on_disk = self.disk.is_some();
        SnapshotHeader {
            origin,
            extension,
            is_on_disk,
            ..SnapshotHeader::new(self.time, version)
        }
    }

    /// Stores the cluster ID in a persistent state machine, unless it is stored already.
    pub(super) fn store_cluster_id(&mut self) -> Result<(), Failure> {
        let id = self.cluster_id();
        if self.persisted.is_some() && id != self.machine_cluster {
            let machine = &mut self.machine;
            catch_panic(|| machine.set_cluster_id(id))?;
            self.machine_cluster = id;
        }
        Ok(())
    }

    /// Returns the ID of the session that `command` opens.
    ///
    /// A rebuilt cluster uses the same log positions again. The incarnation of the
    /// proposing process is random, so it distinguishes the sessions of two clusters. All members
    /// must derive the same ID, so this needs the agreed version.
    pub(super) fn session_id(&self, entry: &Entry, at: ApplyContext, command: &[u8]) -> SessionId {
        let mut is_unique = SessionIdKind::decode(command) == SessionIdKind::Unique
            && self.version.has_cluster_ids();
        is_unique &= !mutated("node/session-id-is-a-position");
        if !is_unique {
            return at.into();
        }
        let digest = Sha256::digest(entry.proposal.incarnation.0.to_le_bytes());
        let random = u32::from_le_bytes([digest[0], digest[1], digest[2], digest[3]]);
        SessionId {
            index: at.index,
            offset: random.wrapping_add(at.offset) | UNIQUE_BIT,
        }
    }

    /// Returns whether the state machine still has the state that was passed to the builder, with
    /// no entry applied.
    pub(crate) fn has_initial_state(&self) -> bool {
        self.applied == Index::ZERO && !self.is_ahead()
    }

    /// Returns whether the state machine has stored this cluster's ID. If so, an earlier start has
    /// checked its initial state.
    pub fn has_stored_cluster_id(&self) -> bool {
        self.machine_cluster.is_some() && self.machine_cluster == self.cluster_id()
    }

    /// Returns the digest of the state that was passed to the builder.
    pub(crate) fn initial_state(&self, keeps_snapshots: bool) -> Result<InitialState, Failure> {
        let index = if keeps_snapshots {
            INITIAL_STATE_INDEX
        } else {
            Index::ZERO
        };
        if let Some(database) = self.database() {
            let state = database.initial_digest().map(|content| InitialState {
                index,
                content,
                ..InitialState::BLANK
            });
            return Ok(state.unwrap_or(InitialState::BLANK));
        }
        let mut zeros = OnlyZeros(true);
        let written = catch_panic(|| Ok(self.machine.snapshot_at(0).write_to(&mut zeros)?));
        if written.is_ok() && zeros.0 {
            return Ok(InitialState::BLANK);
        }
        Ok(InitialState {
            index,
            content: self.content_digest()?,
            ..InitialState::BLANK
        })
    }

    /// Returns the digest of the state that was restored from a snapshot.
    pub(crate) fn restored_state(&self) -> InitialState {
        // If the state cannot be written, it matches only a restore of the same snapshot.
        let content = self.content_digest().unwrap_or(self.stored_digest);
        InitialState {
            index: self.applied,
            content,
            stored: self.stored_digest,
        }
    }

    /// Returns the digest of the log time, the keys, the sessions and the canonical encoding of the
    /// state.
    ///
    /// Equal databases have different files. So the index, the log time, the sessions and the end of
    /// the commands, which may lie within an entry, identify a state on disk. An imported state has no log time, and matches only the same snapshot.
    fn content_digest(&self) -> Result<[u8; 16], Failure> {
        let mut digest = Digesting::new(());
        io::Write::write_all(&mut digest, &self.time.0.to_le_bytes())?;
        let sessions = self.sessions.snapshot();
        self.keys.snapshot().write_with_sessions(
            &sessions,
            self.version,
            self.time,
            &mut digest,
        )?;
        if self.disk.is_none() {
            catch_panic(|| {
                Ok(self
                    .machine
                    .snapshot_at(self.version.machine)
                    .write_canonical(&mut digest)?)
            })?;
        } else if self.time == LogTime::ZERO {
            return Ok(self.stored_digest);
        } else {
            let mut end = Vec::new();
            put_commands_end(self.commands_end, &mut end);
            io::Write::write_all(&mut digest, &end)?;
        }
        Ok(digest.finish())
    }
}
