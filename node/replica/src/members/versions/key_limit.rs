//! The part of [`Versions`] that decides whether a command carries this node's limit of
//! idempotency keys. A member of release 0.1.3 would stop at such a command.

use quorate_consensus_api::Membership;

use crate::context::Context;
use crate::format::request_header::{IMPLIED_KEYS_MAX, KeyFill};
use crate::members::versions::{VersionReport, Versions};
use crate::origin::age::ClusterAge;

impl Versions {
    /// Returns the limit for a command with a key, or `None` for the limit of release 0.1.3.
    pub(crate) fn key_limit(
        &self,
        fill: KeyFill,
        members: &Membership,
        cx: &Context,
    ) -> Option<u32> {
        let keys_max = cx.config.idempotency_keys_max;
        // A silent member may have rolled back.
        let is_upgraded = |member| match self.reports.get(&member) {
            Some(VersionReport::Runs(version, _)) => version.program.is_some(),
            _ => member == cx.identity.node,
        };
        let is_carried = match self.age()? {
            ClusterAge::New => true,
            ClusterAge::Mixed => false,
            // A member can roll back until the first command with a limit, so that waits until the
            // limit makes a difference.
            ClusterAge::Upgraded => match fill {
                KeyFill::Low if keys_max >= IMPLIED_KEYS_MAX => false,
                KeyFill::Low | KeyFill::Near => members.members().all(is_upgraded),
                KeyFill::Above => true,
            },
        };
        is_carried.then_some(keys_max)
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
    fn limit_is_carried_only_without_members_of_last_release() {
        let mut cx = context(1);
        let members = voters(&[1, 2, 3]);
        let mut versions = Versions::new(false);
        let version = versions.own;
        let running = |program| RunningVersion {
            version,
            schema: 0,
            core_max: version.core,
            program,
        };
        let upgraded = running(Some(ProgramDigests::default()));
        versions.set_age(ClusterAge::Upgraded);
        versions.record_report(NodeId(2), version, upgraded, false, &mut cx);
        assert_eq!(versions.key_limit(KeyFill::Near, &members, &cx), None);
        versions.record_report(NodeId(3), version, upgraded, false, &mut cx);
        for (age, fill, expected) in [
            (ClusterAge::New, KeyFill::Low, Some(2_400_000)),
            (ClusterAge::Mixed, KeyFill::Near, None),
            (ClusterAge::Upgraded, KeyFill::Low, None),
            (ClusterAge::Upgraded, KeyFill::Near, Some(2_400_000)),
        ] {
            versions.set_age(age);
            assert_eq!(versions.key_limit(fill, &members, &cx), expected, "{age:?}");
        }

        // Node 3 rolls back, and then loses its connection.
        versions.record_report(NodeId(3), version, running(None), false, &mut cx);
        assert_eq!(versions.key_limit(KeyFill::Near, &members, &cx), None);
        versions.peer_unreachable(cx.now, NodeId(3));
        assert_eq!(versions.key_limit(KeyFill::Near, &members, &cx), None);
        let limit = versions.key_limit(KeyFill::Above, &members, &cx);
        assert_eq!(
            limit,
            Some(2_400_000),
            "a silent member lowers no raised limit"
        );
    }
}
