//! [`ClusterVersion`]: the version that all members support, agreed through the log.
//!
//! A change in replicated behaviour must take effect at one log index, and only once every member
//! supports it. So members exchange the versions that they run. Once all of them run a version
//! above the agreed version, the lowest is proposed. The new version takes effect from the next
//! entry on, and never decreases.

use std::fmt;
use std::time::Duration;

use quorate_consensus_api::{Error, Incompatibility, NodeId, wire};
use quorate_text::program_name;

use crate::origin::age::ClusterAge;

/// The highest level of quorate's own replicated behaviour in this build. A change of that
/// behaviour must raise the level, and must depend on the agreed version
/// ([`Applier::cluster_version`](crate::Applier::cluster_version)).
const CORE: u32 = KEYS;

/// The first level at which a cluster has an ID, and session IDs have a random part.
const CLUSTER_IDS: u32 = 1;
/// The first level at which commands may have idempotency keys.
const KEYS: u32 = 2;

/// A version that a member runs, or that all members have agreed on.
///
/// The *agreed version*, or *cluster version*, is the version that all members support, as the log
/// records it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
#[non_exhaustive]
pub struct ClusterVersion {
    /// The level of quorate's own replicated behaviour, apart from the state machine. A new
    /// cluster reaches the level of its members within moments of its bootstrap.
    pub core: u32,
    /// The version of the state machine: see
    /// [`StateMachine::machine_version`](quorate_consensus_api::StateMachine::machine_version).
    pub machine: u32,
}

impl ClusterVersion {
    /// Returns the version that this build runs with version `machine` of the state machine.
    pub(crate) const fn with_machine(machine: u32) -> Self {
        Self {
            core: CORE,
            machine,
        }
    }

    /// The version that every accepted member supports, because release 0.1.3 does. No member holds
    /// it back. It includes idempotency keys, and membership changes of a leaderless engine.
    pub(crate) const BASELINE: Self = Self {
        core: KEYS,
        machine: 0,
    };

    /// Returns whether this version supports idempotency keys.
    pub(crate) const fn has_keys(self) -> bool {
        self.core >= KEYS
    }

    /// The version of a cluster that got its ID at its bootstrap, before any agreement.
    pub(crate) const BOOTSTRAPPED: Self = Self {
        core: CLUSTER_IDS,
        machine: 0,
    };

    /// Returns whether this version supports cluster IDs.
    pub(crate) const fn has_cluster_ids(self) -> bool {
        self.core >= CLUSTER_IDS
    }

    /// Returns whether a member with this version supports everything that `other` requires.
    pub(crate) const fn covers(self, other: Self) -> bool {
        self.core >= other.core && self.machine >= other.machine
    }

    /// Returns the minimum of each component.
    pub(crate) fn lowest(self, other: Self) -> Self {
        Self {
            core: self.core.min(other.core),
            machine: self.machine.min(other.machine),
        }
    }

    /// Returns the maximum of each component.
    pub(crate) fn highest(self, other: Self) -> Self {
        Self {
            core: self.core.max(other.core),
            machine: self.machine.max(other.machine),
        }
    }

    /// Fails if a member with this version does not support `agreed`. `what` names the source of
    /// `agreed` in the error.
    pub(crate) fn check(self, agreed: Self, what: &str) -> Result<(), Incompatibility> {
        if self.covers(agreed) {
            return Ok(());
        }
        let recorded_in = what.to_owned();
        Err(if self.machine < agreed.machine {
            Incompatibility::OldStateMachine {
                agreed: agreed.machine,
                own: self.machine,
                recorded_in,
            }
        } else {
            Incompatibility::OldQuorate {
                agreed: agreed.core,
                own: self.core,
                recorded_in,
            }
        })
    }
}

wire!(ClusterVersion { core, machine });

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "version {} of the state machine on level {} of quorate",
            self.machine, self.core
        )
    }
}

/// The progress of a rolling upgrade, as one member sees it.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct Upgrade {
    /// The version that all members have agreed on.
    pub agreed: ClusterVersion,
    /// The version that this member runs. It is higher than `agreed` until the other members are
    /// upgraded.
    pub own: ClusterVersion,
    /// The members that run an older version than this member. The version is `None` if the member
    /// is unreachable or refused. A member with `manual_finalize` does not poll the others, so it
    /// lists only the members that have reported an older version.
    pub behind: Vec<(NodeId, Option<ClusterVersion>)>,
    /// Whether `own` takes effect only once the operator finalizes the upgrade, because a member
    /// has [`manual_finalize`](crate::NodeConfig#structfield.manual_finalize).
    pub awaits_finalize: bool,
    /// The request timeout, once it has passed without an agreement although no member is known to
    /// be behind.
    pub(crate) waited: Option<Duration>,
    pub(crate) has_agreed_schema: bool,
    /// `None` while this node has no data, and has not heard from a cluster.
    pub(crate) age: Option<ClusterAge>,
}

impl Upgrade {
    /// Returns whether the members have agreed on a schema. They do so only while none of them runs
    /// release 0.1.3.
    pub(crate) const fn has_agreed_schema(&self) -> bool {
        self.has_agreed_schema
    }

    /// Returns whether this node refuses members of release 0.1.3. Returns `None` while the node
    /// waits to join a cluster that it has not heard from, and whose members may all be that old.
    pub(crate) fn refuses_old_members(&self) -> Option<bool> {
        self.age.map(|age| age != ClusterAge::Mixed)
    }

    /// Returns whether the cluster is known to have had members of release 0.1.3.
    pub(crate) const fn accepts_old_clients(&self) -> bool {
        matches!(self.age, Some(ClusterAge::Mixed | ClusterAge::Upgraded))
    }

    /// Checks whether all members can apply a command that needs version `machine` of the state
    /// machine. Returns `None` while the agreement is pending.
    pub(crate) fn allows(&self, machine: u32) -> Option<Result<(), Error>> {
        if machine <= self.agreed.machine {
            return Some(Ok(()));
        }
        let needs = format!("the command needs version {machine} of the state machine");
        if machine > self.own.machine {
            let reason = format!("{needs}, and this node runs version {}", self.own.machine);
            return Some(Err(Error::Refused { reason }));
        }
        if self.awaits_finalize {
            let reason = format!(
                "{needs}, and version {} is agreed; upgrade all members, and then run `{} upgrade finalize`",
                self.agreed.machine,
                program_name()
            );
            return Some(Err(Error::Refused { reason }));
        }
        if let Some(blockers) = self.describe_blockers(machine) {
            return Some(Err(Error::Refused {
                reason: format!("{needs}: {blockers}"),
            }));
        }
        self.waited.map(|waited| {
            Err(Error::NoLeader {
                waited,
                removed: None,
            })
        })
    }

    /// Describes the members that block version `machine` of the state machine. Returns `None` if
    /// no such member is known yet.
    fn describe_blockers(&self, machine: u32) -> Option<String> {
        let parts = self
            .behind
            .iter()
            .filter_map(|(node, version)| match version {
                Some(version) if version.machine >= machine => None,
                Some(version) => Some(format!(
                    "node {node} runs version {}; upgrade it first",
                    version.machine
                )),
                None => Some(unreported_version(*node)),
            });
        let parts: Vec<_> = parts.collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }
}

/// Returns the error of a request that has waited in vain for the level of idempotency keys.
pub fn keys_not_agreed(upgrade: &Upgrade, waited: Duration) -> Error {
    let silent = upgrade
        .behind
        .iter()
        .filter(|(_, version)| version.is_none());
    let silent: Vec<_> = silent.map(|(node, _)| unreported_version(*node)).collect();
    if silent.is_empty() {
        return Error::NoLeader {
            waited,
            removed: None,
        };
    }
    let silent = silent.join("; ");
    Error::Refused {
        reason: format!("the first idempotency key needs all members: {silent}"),
    }
}

/// Describes a member whose version is unknown, and the remedy.
pub(crate) fn unreported_version(node: NodeId) -> String {
    format!("node {node} has not reported which version it runs; start it, or upgrade it first")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(core: u32, machine: u32) -> ClusterVersion {
        ClusterVersion { core, machine }
    }

    #[test]
    fn keys_not_agreed_names_silent_member() {
        let mut upgrade = Upgrade::default();
        let waited = Duration::from_secs(1);
        assert!(matches!(
            keys_not_agreed(&upgrade, waited),
            Error::NoLeader { .. }
        ));
        upgrade.behind.push((NodeId(3), None));
        let error = keys_not_agreed(&upgrade, waited).to_string();
        assert!(error.contains("all members: node 3 has not"), "{error}");
    }

    #[test]
    fn describe_blockers_older_member_is_named() {
        let behind = vec![
            (NodeId(1), Some(version(1, 2))),
            (NodeId(2), Some(version(1, 0))),
        ];
        let mut upgrade = Upgrade {
            behind,
            ..Upgrade::default()
        };
        assert_eq!(
            upgrade.describe_blockers(2).as_deref(),
            Some("node 2 runs version 0; upgrade it first")
        );
        upgrade.behind.truncate(1);
        assert_eq!(upgrade.describe_blockers(2), None);
    }
}
