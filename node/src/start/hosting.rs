//! [`Hosting`]: what a host gives a node that is one of its groups.

use std::any::TypeId;
use std::sync::{Arc, Mutex};

use consensus_api::{Form, Payload};

use crate::groups::post::Claim;
use crate::options::Options;
use crate::panics::lock;

/// So many different options are shared. Groups with yet others have their own.
const OPTIONS_MAX: usize = 64;

pub(crate) struct Hosting {
    pub(crate) claim: Claim,
    pub(crate) interned: Arc<Interned>,
    /// Set in a simulation: the source of all randomness.
    pub(crate) simulation_seed: Option<u64>,
}

/// What most groups have alike, kept once.
#[derive(Default)]
pub(crate) struct Interned {
    options: Mutex<Vec<Arc<Options>>>,
    forms: Mutex<Vec<(TypeId, Arc<Form>)>>,
}

impl Interned {
    pub(crate) fn options(&self, options: &Options) -> Arc<Options> {
        let mut known = lock(&self.options);
        known.iter().find(|known| ***known == *options).cloned().unwrap_or_else(|| {
            let new = Arc::new(options.clone());
            known.truncate(OPTIONS_MAX);
            known.push(new.clone());
            new
        })
    }

    pub(crate) fn form<C: Payload + 'static>(&self) -> Arc<Form> {
        let (mut known, id) = (lock(&self.forms), TypeId::of::<C>());
        let found = known.iter().find(|(known, _)| *known == id).map(|(_, form)| form.clone());
        found.unwrap_or_else(|| {
            let new = Arc::new(C::form());
            known.push((id, new.clone()));
            new
        })
    }
}
