//! [`PackedReplica`]: what is left of an idle replica without its buffers, queues and cache.
//!
//! Every field is named when a part is taken apart, so the compiler asks what becomes of a new one.

use std::sync::Arc;

use consensus_api::{Effects, Engine, Generation, Identity, Index, Time, WriteSeq};

use crate::options::Options;
use crate::origin::hard_state::StoredOrigin;
use crate::replica::apply::PackedApply;
use crate::replica::context::Context;
use crate::replica::log::LogState;
use crate::replica::members::PackedMembers;
use crate::replica::members::steady::WatchedMembers;
use crate::replica::notes::Notes;
use crate::replica::outputs::Outputs;
use crate::replica::requests::PackedRequests;
use crate::replica::rest::Activity;
use crate::replica::rollback::RollbackGuard;
use crate::replica::snapshot_transfer::SnapshotTransfers;
use crate::replica::{Buffers, Replica};

pub(crate) struct PackedReplica<E> {
    engine: E,
    identity: Identity,
    origin: StoredOrigin,
    options: Arc<Options>,
    activity: Activity,
    is_hosted: bool,
    is_thrifty: bool,
    led: Option<Generation>,
    notes: Option<Box<Notes>>,
    written: WriteSeq,
    commit: Index,
    compacted: Index,
    apply: PackedApply,
    requests: PackedRequests,
    members: PackedMembers,
    rollback: RollbackGuard,
}

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Whether it is idle, and the driver has carried out all its outputs.
    pub(crate) fn may_pack(&mut self) -> bool {
        self.is_idle() && self.effects.is_empty() && self.cx.frames.is_empty() && self.outputs().is_empty()
    }

    pub(crate) fn pack(mut self) -> PackedReplica<E> {
        assert!(self.may_pack(), "only a replica with nothing under way is packed");
        let Self {
            cx,
            engine,
            effects,
            log,
            apply,
            requests,
            members,
            rollback,
            transfers: _,
            defers_commit_notice: _,
            stopped: _,
            buffers: _,
            out: _,
        } = self;
        let Context { identity, origin, options, activity, is_hosted, is_thrifty, led, notes, .. } = cx;
        PackedReplica {
            engine,
            identity,
            origin,
            options,
            activity,
            is_hosted,
            is_thrifty,
            led,
            notes: (notes.count > 0).then(|| Box::new(notes)),
            written: effects.newest_write(),
            commit: log.commit,
            compacted: log.compacted,
            apply: apply.pack(),
            requests: requests.pack(),
            members: members.into_inner().pack(),
            rollback,
        }
    }
}

impl<E: Engine> PackedReplica<E> {
    pub(crate) const fn engine(&self) -> &E {
        &self.engine
    }

    /// The replica as it was.
    pub(crate) fn unpack<P, R>(self, now: Time) -> Replica<E, P, R> {
        let Self {
            engine,
            identity,
            origin,
            options,
            activity,
            is_hosted,
            is_thrifty,
            led,
            notes,
            written,
            commit,
            compacted,
            apply,
            requests,
            members,
            rollback,
        } = self;
        Replica {
            effects: Effects::after(written),
            log: LogState::new(&options, (commit, compacted), written),
            apply: apply.unpack(&options),
            requests: requests.unpack(&identity, &options),
            transfers: SnapshotTransfers::new(options.timing.election_timeout_min),
            members: WatchedMembers::new(members.unpack(&options)),
            rollback,
            defers_commit_notice: false,
            stopped: None,
            buffers: Buffers::default(),
            out: Outputs::default(),
            cx: Context {
                activity,
                is_hosted,
                is_thrifty,
                led,
                notes: notes.map(|notes| *notes).unwrap_or_default(),
                ..Context::new((identity, origin), options, (E::CAPABILITIES, engine.standing()), now)
            },
            engine,
        }
    }
}
