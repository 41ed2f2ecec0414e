//! [`Hosting`]: what a host gives a node that is one of its groups.

use std::any::TypeId;
use std::sync::{Arc, Mutex};

use consensus_api::{ClusterName, Membership, Payload, PayloadSchema};

use crate::host::post::Claim;
use crate::lock::lock;
use replica::NodeConfig;

/// So many different values of a kind are shared. Groups with yet others have their own.
const SHARED_MAX: usize = 64;

pub(crate) struct Hosting {
    pub(crate) claim: Claim,
    pub(crate) interned: Arc<Interned>,
    /// Set in a simulation: the source of all randomness.
    pub(crate) simulation_seed: Option<u64>,
}

impl Hosting {
    /// See [`RecoveredGroups::is_substitute`](consensus_api::RecoveredGroups::is_substitute).
    pub(crate) fn is_substitute(&self) -> bool {
        self.claim.0.exchange.settings.is_substitute
    }
}

/// What most groups have alike, kept once.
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

    /// Its name, and its initial members.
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

/// A clone of the known value that equals `new`.
fn intern<T: Clone + PartialEq>(known: &Mutex<Vec<T>>, new: T) -> T {
    let mut known = lock(known);
    known.iter().find(|known| **known == new).cloned().unwrap_or_else(|| {
        known.truncate(SHARED_MAX);
        known.push(new.clone());
        new
    })
}
