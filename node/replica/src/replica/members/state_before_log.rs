//! [`StateBeforeLog`]: ensures that a replica applies entry 1 only to the cluster's initial state.
//!
//! A cluster with an initial state has no entry 1, because its log begins after a snapshot. Entry 1
//! exists in two cases:
//!
//! * The initial state was blank, or the storage keeps no snapshots. The origin has the digest of
//!   the state, and each replica compares its own digest with it.
//! * The cluster was bootstrapped with a member of a version before 0.1.2, and may have an initial
//!   state. A member sends entry 1 only to initial members. When another member needs that entry,
//!   the sender takes a snapshot and compacts the entry away.
//!
//! The *origin* is the cluster ID, with the digest of the cluster's initial state. A *store* is a
//! node's disk, identified by a random ID.

use consensus_api::internal::mutation::mutated;
use consensus_api::{Incompatibility, Index, LogSummary, Membership, NodeId, SnapshotMark};

use crate::message::peer_message::PeerMessage;
use crate::message::state_checksum::StateChecksum;
use crate::origin::initial_state::InitialState;
use crate::replica::context::Context;

/// This node's knowledge of the state that precedes entry 1.
#[derive(Debug, Default)]
pub(crate) struct StateBeforeLog {
    /// The digest and the checksum of the state that was passed to the builder, unless a snapshot
    /// or persistent data has replaced it.
    local_state: Option<LocalState>,
    /// The initial members with their stores, if the log still contains them.
    initial_members: Membership,
    /// Whether the state is stored as a snapshot at index 0, as versions before 0.1.2 store it.
    pub(crate) is_saved: bool,
}

/// The values by which members compare the state that was passed to the builder.
#[derive(Clone, Copy, Debug)]
struct LocalState {
    digest: [u8; 16],
    /// The checksum that version 0.1.1 compares, if it could be computed.
    checksum: Option<StateChecksum>,
}

impl StateBeforeLog {
    pub(crate) fn recover(snapshot: Option<&SnapshotMark>, log: &LogSummary) -> Self {
        let is_unchanged = log.compacted == Index::ZERO && log.memberships().is_empty();
        let first_mark = log
            .snapshot
            .as_ref()
            .filter(|mark| mark.index == Index::ZERO || is_unchanged);
        let initial_members = first_mark
            .map(|mark| mark.membership.clone())
            .unwrap_or_default();
        Self {
            local_state: None,
            initial_members,
            is_saved: snapshot.is_some_and(|mark| mark.index == Index::ZERO),
        }
    }

    pub(crate) fn set_initial(&mut self, state: &InitialState, checksum: Option<StateChecksum>) {
        self.local_state = Some(LocalState {
            digest: state.content,
            checksum,
        });
    }

    pub(crate) fn checksum(&self) -> Option<StateChecksum> {
        self.local_state?.checksum
    }

    pub(crate) fn set_initial_members(&mut self, members: Membership) {
        self.initial_members = members;
    }

    /// Returns whether `member`, with its current store, is an initial member.
    pub(crate) fn is_initial(&self, member: NodeId, effective: &Membership) -> bool {
        self.initial_members.contains(member)
            && self.initial_members.store(member) == effective.store(member)
    }

    /// Fails unless this node may apply entry 1 to its state.
    #[cold]
    pub(crate) fn check(&self, cx: &Context) -> Result<(), Incompatibility> {
        let Some(initial) = cx.origin.get().and_then(|origin| origin.initial) else {
            return Ok(());
        };
        let Some(local_state) = self.local_state else {
            return Ok(());
        };
        // An initial member may have been upgraded to a program that can write its state.
        let is_unknown =
            initial == InitialState::UNWRITABLE && self.initial_members.contains(cx.identity.node);
        let mut is_same = local_state.digest == initial.content || is_unknown;
        is_same |= mutated("node/any-given-state");
        if is_same {
            return Ok(());
        }
        if initial == InitialState::BLANK {
            return Err(Incompatibility::UnexpectedInitialState);
        }
        Err(Incompatibility::OtherInitialState)
    }

    /// Sends the checksum that version 0.1.1 compares, unless all members are known to run a later
    /// version.
    pub(crate) fn send_checksum(&self, to: NodeId, cx: &mut Context) {
        let is_wanted =
            cx.origin.get().is_none() && self.initial_members.contains(cx.identity.node);
        if is_wanted && let Some(checksum) = self.checksum() {
            cx.send(to, PeerMessage::StateChecksum(checksum));
        }
    }

    /// Handles the checksum of another member's initial state, in a cluster without an ID. Warns if
    /// only this node has an initial state.
    pub(crate) fn checksum_received(&self, from: NodeId, other: StateChecksum, cx: &mut Context) {
        if !self.is_saved && other.is_blank() && self.checksum().is_some_and(|own| !own.is_blank())
        {
            cx.warn(format!(
                "this node was given a state at this start, and node {from} was not: the cluster did not begin with it, so what is read \
                 here may be wrong; start it without one, and restore a backup by bootstrapping a new cluster with it"
            ));
        }
    }
}
