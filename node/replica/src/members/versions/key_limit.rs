//! The part of [`Versions`] that decides whether a command carries this node's limit of
//! idempotency keys. A member of release 0.1.3 would stop at such a command.

use quorate_consensus_api::Membership;

use crate::context::Context;
use crate::format::request_header::IMPLIED_KEYS_MAX;
use crate::members::versions::Versions;
use crate::origin::age::ClusterAge;

impl Versions {
    /// Returns the limit for a command with a key, or `None` for the limit of release 0.1.3.
    pub(crate) fn key_limit(
        &self,
        has_many_keys: bool,
        members: &Membership,
        cx: &Context,
    ) -> Option<u32> {
        let keys_max = cx.config.idempotency_keys_max;
        let is_carried = match self.age()? {
            ClusterAge::New => true,
            ClusterAge::Mixed => false,
            // A member can roll back until the first command with a limit, so that waits until the
            // limit makes a difference.
            ClusterAge::Upgraded => {
                (has_many_keys || keys_max < IMPLIED_KEYS_MAX)
                    && !members.members().any(|it| self.runs_last_release(it))
            }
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
    use crate::message::running_version::RunningVersion;

    #[test]
    fn limit_is_carried_only_without_members_of_last_release() {
        let mut cx = context(1);
        let members = voters(&[1, 2, 3]);
        let mut versions = Versions::new(false);
        assert_eq!(versions.key_limit(true, &members, &cx), None);
        for (age, has_many_keys, expected) in [
            (ClusterAge::New, false, Some(2_400_000)),
            (ClusterAge::Mixed, true, None),
            (ClusterAge::Upgraded, false, None),
            (ClusterAge::Upgraded, true, Some(2_400_000)),
        ] {
            versions.set_age(age);
            assert_eq!(
                versions.key_limit(has_many_keys, &members, &cx),
                expected,
                "{age:?}"
            );
        }
        let version = versions.own;
        let rolled_back = RunningVersion {
            version,
            schema: 0,
            core_max: version.core,
            program: None,
        };
        versions.record_report(NodeId(3), version, rolled_back, false, &mut cx);
        assert_eq!(versions.key_limit(true, &members, &cx), None);
    }
}
