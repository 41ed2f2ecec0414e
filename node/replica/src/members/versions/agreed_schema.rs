//! The part of [`Versions`] that proposes this program's [schema](crate::service_schema), once all
//! members run a program with that schema.
//!
//! A new cluster stores the schema in its first agreement. Any other cluster repeats its agreed
//! version with the schema: after an upgrade, and after a rename or an appended variant. A follower
//! waits for its leader to do so, and proposes only if it alone lacks the schema. That happens after
//! a snapshot of release 0.1.3.

use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::{Index, Membership, Time};

use crate::cluster_version::ClusterVersion;
use crate::context::Context;
use crate::members::versions::{VersionReport, Versions, is_proposer};
use crate::service_schema::ProgramSchema;

/// The state of a proposal of this program's schema.
#[derive(Debug)]
pub(super) struct SchemaProposal {
    /// The last index of the log when the proposal became due. The entries up to it may hold a
    /// schema, or commands that this program cannot read, so they are applied first.
    awaited: Option<Index>,
    /// The time at which the proposal became due.
    due_since: Time,
    /// The earliest time of the next attempt.
    retry_at: Time,
}

impl Versions {
    /// Sets the schema of this node's program, and the encoded schema that is agreed.
    pub(crate) fn set_schemas(&mut self, own: Arc<ProgramSchema>, agreed: &Bytes) {
        self.schemas.set_own(own);
        self.agree_on_schema(agreed);
    }

    /// Records the encoded schema that the members have agreed on.
    pub(crate) fn agree_on_schema(&mut self, agreed: &Bytes) {
        let proposal = SchemaProposal {
            awaited: None,
            due_since: Time::ZERO,
            retry_at: Time::ZERO,
        };
        let is_ahead = self.schemas.own().is_ahead_of(agreed);
        self.schema_proposal = is_ahead.then(|| Box::new(proposal));
        if !self.schemas.has_agreement && !agreed.is_empty() {
            self.schemas.has_agreement = true;
            self.changes += 1;
        }
    }

    /// Returns whether this program has a schema that fits into an entry.
    pub(super) fn can_propose_schema(&self, cx: &Context) -> bool {
        (1..=cx.config.command_bytes_max).contains(&self.schemas.own().service.len())
    }

    /// Returns whether this node has to propose its schema while `agreed` is the agreed version.
    pub(super) fn is_schema_due(
        &self,
        agreed: ClusterVersion,
        members: &Membership,
        cx: &Context,
    ) -> bool {
        let own = self.schemas.own();
        let has_own_schema = |member| match self.reports.get(&member) {
            Some(VersionReport::Runs(version, _)) => {
                version.program.is_some_and(|it| it.service == own.digest)
            }
            _ => member == cx.identity.node,
        };
        self.schema_proposal.is_some()
            && agreed.covers(self.own)
            && self.can_propose_schema(cx)
            && members.members().all(has_own_schema)
    }

    /// Returns the encoded schema to propose now. `raised` is the version that this node is about
    /// to propose, if any.
    pub(crate) fn next_schema(
        &mut self,
        raised: Option<ClusterVersion>,
        applied: Index,
        members: &Membership,
        cx: &Context,
    ) -> Option<Bytes> {
        let is_due = self.is_schema_due(raised.unwrap_or(self.agreed), members, cx);
        let proposal = self.schema_proposal.as_mut()?;
        if !is_due {
            proposal.awaited = None;
            return None;
        }
        let is_ready = if raised.is_some() {
            self.is_cluster_new
        } else {
            if proposal.awaited.is_none() {
                proposal.due_since = cx.now;
            }
            let last = cx.engine_status.last;
            applied >= last.min(*proposal.awaited.get_or_insert(last))
        };
        let mut propose_at = proposal.retry_at;
        if !is_proposer(members, cx) {
            propose_at = propose_at.max(proposal.due_since + cx.config.request_timeout);
        }
        let proposes = is_ready && propose_at <= cx.now;
        if proposes {
            proposal.retry_at = cx.now + cx.config.request_timeout;
            propose_at = proposal.retry_at;
        }
        if propose_at > cx.now {
            self.deadline = self.deadline.min(propose_at);
        }
        proposes.then(|| self.schemas.own().service.clone())
    }
}
