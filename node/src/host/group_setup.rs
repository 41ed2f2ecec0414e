//! [`GroupSetup`]: the resources that a host passes to the node of a group.

use std::any::TypeId;
use std::sync::{Arc, Mutex};

use consensus_api::{ClusterName, Membership, Payload, PayloadSchema};

use crate::host::group_transport::Claim;
use crate::lock::lock;
use replica::NodeConfig;

/// Number of distinct values of each kind that stay interned. A further value replaces the most recent value.
const SHARED_MAX: usize = 64;

/// The resources that a host passes to the builder of a group's node.
pub(crate) struct Hosting {
    pub(crate) claim: Claim,
    pub(crate) interned: Arc<Interned>,
    /// The seed of all randomness, in a simulation.
    pub(crate) simulation_seed: Option<u64>,
}

impl Hosting {
    /// See [`RecoveredGroups::is_substitute`](consensus_api::RecoveredGroups::is_substitute).
    pub(crate) fn is_substitute(&self) -> bool {
        self.claim.0.exchange.settings.is_substitute
    }
}

/// Values that are equal for most groups, stored once.
#[derive(Default)]
pub(crate) struct Interned {
    options: Mutex<Vec<Arc<NodeConfig>>>,
    clusters: Mutex<Vec<(ClusterName, Membership)>>,
    forms: Mutex<Vec<(TypeId, Arc<PayloadSchema>)>>,
}

impl Interned {
    pub(crate) fn options(&self, options: &NodeConfig) -> Arc<NodeConfig> {
        intern(&self.options, Arc::new(options.clone()))
    }

    /// Interns a cluster name with its initial members.
    pub(crate) fn cluster(&self, cluster: (ClusterName, Membership)) -> (ClusterName, Membership) {
        intern(&self.clusters, cluster)
    }

    pub(crate) fn form<C: Payload + 'static>(&self) -> Arc<PayloadSchema> {
        let (mut known, id) = (lock(&self.forms), TypeId::of::<C>());
        let found = known.iter().find(|(known, _)| *known == id).map(|(_, form)| form.clone());
        found.unwrap_or_else(|| {
            let new = Arc::new(C::form());
            known.push((id, new.clone()));
            new
        })
    }
}

/// Returns a clone of the known value that equals `new`, and adds `new` if there is none.
fn intern<T: Clone + PartialEq>(known: &Mutex<Vec<T>>, new: T) -> T {
    let mut known = lock(known);
    known.iter().find(|known| **known == new).cloned().unwrap_or_else(|| {
        known.truncate(SHARED_MAX);
        known.push(new.clone());
        new
    })
}
