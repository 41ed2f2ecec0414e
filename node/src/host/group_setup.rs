//! [`GroupSetup`]: the resources that a host passes to the node of a group.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use quorate_consensus_api::internal::Lineage;
use quorate_consensus_api::{ClusterName, GroupId, Membership};
use quorate_lock::lock;
use quorate_replica::NodeConfig;
use quorate_replica::internal::{ComparisonBudget, ProgramSchema};

use crate::handle::shared::ServiceType;
use crate::host::conditions::HostConditions;
use crate::host::group_transport::GroupRegistration;
use crate::metrics::SlowLineLimit;

/// Number of distinct values of each kind that stay interned. A further value replaces the most
/// recent value.
const INTERNED_MAX: usize = 64;

/// The resources that a host passes to the builder of a group's node.
pub(crate) struct GroupSetup {
    pub(crate) registration: GroupRegistration,
    pub(crate) interned: Arc<Interned>,
    pub(crate) slow_lines: Arc<SlowLineLimit>,
    pub(crate) comparisons: Arc<ComparisonBudget>,
    pub(crate) conditions: Arc<HostConditions>,
    /// The seed of all randomness, in a simulation.
    pub(crate) simulation_seed: Option<u64>,
    /// Whether the log replaces the log of group 0. Such a log begins a new cluster on purpose.
    pub(crate) has_replacement_log: bool,
    /// The lineage of the cluster that the replacement log continues.
    pub(crate) lineage: Option<Lineage>,
    /// The highest version of the state machine on which the replica may agree.
    pub(crate) allowed_version: Option<u32>,
}

impl GroupSetup {
    pub(crate) fn group(&self) -> GroupId {
        self.registration.transport.group
    }

    /// Returns whether the host's storage replaces a damaged storage. See
    /// [`RecoveredGroups::is_substitute`](quorate_consensus_api::RecoveredGroups::is_substitute).
    pub(crate) fn is_substitute(&self) -> bool {
        self.registration.transport.shared.settings.is_substitute && !self.has_replacement_log
    }
}

/// Values that are equal for most groups, stored once.
#[derive(Default)]
pub(crate) struct Interned {
    config: Mutex<Vec<Arc<NodeConfig>>>,
    clusters: Mutex<Vec<(ClusterName, Membership)>>,
    schemas: Mutex<BTreeMap<(TypeId, u32), Arc<ProgramSchema>>>,
}

impl Interned {
    pub(crate) fn config(&self, config: &NodeConfig) -> Arc<NodeConfig> {
        intern(&self.config, Arc::new(config.clone()))
    }

    /// Interns a cluster name with its initial members.
    pub(crate) fn cluster(&self, cluster: (ClusterName, Membership)) -> (ClusterName, Membership) {
        intern(&self.clusters, cluster)
    }

    /// Returns the shared schema of `service`, whose state machine has `version`.
    pub(crate) fn schema(&self, service: &ServiceType, version: u32) -> Arc<ProgramSchema> {
        let mut known = lock(&self.schemas);
        let schema = known.entry((service.machine_type, version));
        let compute = || Arc::new((service.program_schema)(version));
        schema.or_insert_with(compute).clone()
    }
}

/// Returns a clone of the known value that equals `new`, and adds `new` if there is none.
fn intern<T: Clone + PartialEq>(known: &Mutex<Vec<T>>, new: T) -> T {
    let mut known = lock(known);
    if let Some(equal) = known.iter().find(|value| **value == new) {
        return equal.clone();
    }
    known.truncate(INTERNED_MAX);
    known.push(new.clone());
    new
}
