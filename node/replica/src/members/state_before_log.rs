//! [`StateBeforeLog`]: ensures that a replica applies entry 1 only to the cluster's initial state.
//!
//! A cluster with an initial state has no entry 1, because its log begins after a snapshot. Entry 1
//! exists in two cases:
//!
//! * The initial state was blank, or the storage keeps no snapshots. The origin has the digest of
//!   the state, and each replica compares its own digest with it.
//! * The cluster was bootstrapped without an origin, and may have an initial state. A member sends
//!   entry 1 only to initial members. When another member needs that entry, the sender takes a
//!   snapshot and compacts the entry away.

use quorate_consensus_api::{Incompatibility, Index, LogSummary, Membership, NodeId};
use quorate_mutation::mutated;

use crate::context::Context;
use crate::origin::initial_state::InitialState;

/// This node's knowledge of the state that precedes entry 1.
#[derive(Debug, Default)]
pub(crate) struct StateBeforeLog {
    /// The digest of the state that was passed to the builder, unless a snapshot or persistent data
    /// has replaced it.
    local_digest: Option<[u8; 16]>,
    /// The initial members with their stores, if the log still contains them.
    initial_members: Membership,
}

impl StateBeforeLog {
    pub(crate) fn recover(log: &LogSummary) -> Self {
        let is_unchanged = log.compacted == Index::ZERO && log.memberships().is_empty();
        let first_mark = log
            .snapshot
            .as_ref()
            .filter(|mark| mark.index == Index::ZERO || is_unchanged);
        let initial_members = first_mark.map_or_default(|mark| mark.membership.clone());
        Self {
            local_digest: None,
            initial_members,
        }
    }

    pub(crate) const fn set_initial(&mut self, state: &InitialState) {
        self.local_digest = Some(state.content);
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
        let Some(local_digest) = self.local_digest else {
            return Ok(());
        };
        // An initial member may have been upgraded to a program that can write its state.
        let is_unknown =
            initial == InitialState::UNWRITABLE && self.initial_members.contains(cx.identity.node);
        let mut is_same = local_digest == initial.content || is_unknown;
        is_same |= mutated("node/any-given-state");
        if is_same {
            return Ok(());
        }
        if initial == InitialState::BLANK {
            return Err(Incompatibility::UnexpectedInitialState);
        }
        Err(Incompatibility::OtherInitialState)
    }
}
