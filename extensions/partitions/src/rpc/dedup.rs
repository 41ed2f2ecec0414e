//! [`DedupTable`]: the commands that this incarnation of a host has received from other hosts. *Patterns of Distributed Systems*,
//! "Idempotent Receiver".
//!
//! Rejections are cached like any response: a rejected command must not execute when its frame arrives again. Eviction is safe, because
//! an evicted call is ignored: at worst, its caller gets an unknown outcome.

use std::collections::BTreeMap;

use consensus_api::{Frame, NodeId};

use crate::mutation::mutated;
use crate::rpc::message::{CallId, Incarnation};

/// Maximum number of commands recorded for one caller.
pub(super) const CALLS_MAX: usize = 1 << 16;
/// Maximum bytes of responses cached for one caller.
pub(super) const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// The received commands of each calling host, with their cached responses.
#[derive(Default)]
pub(crate) struct DedupTable {
    callers: BTreeMap<NodeId, Caller>,
}

#[derive(Default)]
struct Caller {
    incarnation: Incarnation,
    /// Calls with lower numbers are ignored.
    floor: u64,
    /// The admitted calls by number, each with its response if that is cached.
    admitted: BTreeMap<u64, Option<Frame>>,
    response_bytes: usize,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    New,
    Cached(Frame),
    /// The call is still in flight, or its record or response is not cached.
    Ignored,
}

impl DedupTable {
    /// Records a call. Returns [`Admission::New`] at most once for each call.
    pub(crate) fn admit(&mut self, from: NodeId, id: CallId, floor: u64) -> Admission {
        let caller = self.callers.entry(from).or_default();
        if id.incarnation > caller.incarnation {
            *caller = Caller { incarnation: id.incarnation, ..Caller::default() };
        }
        if mutated("rpc/duplicates-executed") {
            return Admission::New;
        }
        if id.incarnation < caller.incarnation || id.number < caller.floor {
            return Admission::Ignored;
        }
        if let Some(response) = caller.admitted.get(&id.number) {
            return response.clone().map_or(Admission::Ignored, Admission::Cached);
        }
        caller.admitted.insert(id.number, None);
        caller.evict_below(floor);
        Admission::New
    }

    /// Caches the response to an admitted call, if it fits into `RESPONSE_BYTES_MAX`.
    pub(crate) fn cache_response(&mut self, from: NodeId, id: CallId, response: &Frame) {
        let Some(caller) = self.callers.get_mut(&from).filter(|caller| caller.incarnation == id.incarnation)
        else {
            return;
        };
        if let Some(cached @ None) = caller.admitted.get_mut(&id.number)
            && caller.response_bytes + response.len() <= RESPONSE_BYTES_MAX
        {
            caller.response_bytes += response.len();
            *cached = Some(response.clone());
        }
    }
}

impl Caller {
    fn evict_below(&mut self, floor: u64) {
        self.floor = self.floor.max(floor);
        while let (count, Some(oldest)) = (self.admitted.len(), self.admitted.first_entry())
            && (*oldest.key() < self.floor || count > CALLS_MAX)
        {
            self.floor = self.floor.max(oldest.key().saturating_add(1));
            self.response_bytes -= oldest.remove().map_or(0, |response| response.len());
        }
    }
}
