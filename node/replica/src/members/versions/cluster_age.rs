//! The part of [`Versions`] that keeps the [`ClusterAge`], and notices that the last member of
//! release 0.1.3 was upgraded.

use quorate_consensus_api::{Membership, Role};

use crate::context::Context;
use crate::members::versions::{VersionReport, Versions};
use crate::origin::age::ClusterAge;

impl Versions {
    /// Returns the age of the cluster, if this node knows it.
    pub(crate) const fn age(&self) -> Option<ClusterAge> {
        match self.age {
            // The members agree on a schema only if none of them runs release 0.1.3.
            Some(ClusterAge::Mixed) if self.schemas.has_agreement => Some(ClusterAge::Upgraded),
            age => age,
        }
    }

    pub(crate) fn set_age(&mut self, age: ClusterAge) {
        self.changes += u64::from(self.age != Some(age));
        self.age = Some(age);
    }

    /// Returns whether the reports of the members end the upgrade of a mixed cluster that will
    /// never agree on a schema.
    pub(crate) fn is_upgraded_without_schema(&self, members: &Membership, cx: &Context) -> bool {
        let me = cx.identity.node;
        let is_upgraded = |member| match self.reports.get(&member) {
            Some(VersionReport::Runs(version, _)) => version.program.is_some(),
            _ => member == me,
        };
        self.age() == Some(ClusterAge::Mixed)
            && !self.can_propose_schema(cx)
            && self.agreed.covers(self.own)
            // A node that joins also replays the memberships from before its time.
            && members.contains(me)
            && (cx.has_leader() || cx.engine_status.role == Role::Peer)
            && members.members().all(is_upgraded)
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::NodeId;

    use super::*;
    use crate::context::tests::context;
    use crate::fixtures::voters;
    use crate::message::running_version::{ProgramDigests, RunningVersion};

    #[test]
    fn upgrade_without_schema_ends_once_no_member_reports_last_release() {
        let mut cx = context(2);
        let mut versions = Versions::new(false);
        let version = versions.own;
        versions.agree(version);
        versions.set_age(ClusterAge::Mixed);
        let current = Some(ProgramDigests::default());
        for (node, program, is_upgraded) in
            [(2, current, false), (3, None, false), (3, current, true)]
        {
            let running = RunningVersion {
                version,
                schema: 0,
                core_max: version.core,
                program,
            };
            versions.record_report(NodeId(node), version, running, false, &mut cx);
            let found = versions.is_upgraded_without_schema(&voters(&[1, 2, 3]), &cx);
            assert_eq!(found, is_upgraded, "{node}");
        }
        assert!(!versions.is_upgraded_without_schema(&voters(&[2, 3]), &cx));
    }
}
