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

/// Number of incarnations of one host that have a record. A late frame of an earlier incarnation must not evict the current incarnation.
const INCARNATIONS_MAX: usize = 2;

/// The received commands of each calling host, with their cached responses.
///
/// Each incarnation of a caller has a record with a unique *token*, which every response carries. A command must name the token, so no
/// command executes again after its record is lost by an eviction or a restart.
pub(crate) struct DedupTable {
    /// The records of each host, the most recently used first.
    callers: BTreeMap<NodeId, Vec<Caller>>,
    last_token: Incarnation,
}

#[derive(Default)]
struct Caller {
    incarnation: Incarnation,
    token: Incarnation,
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
    /// Returns an empty table, whose tokens follow this random incarnation.
    pub(crate) const fn new(incarnation: Incarnation) -> Self {
        Self { callers: BTreeMap::new(), last_token: incarnation }
    }

    /// Returns the token of a caller's incarnation, and creates its record if there is none.
    pub(crate) fn token(&mut self, from: NodeId, incarnation: Incarnation) -> Incarnation {
        let callers = self.callers.entry(from).or_default();
        if let Some(position) = callers.iter().position(|caller| caller.incarnation == incarnation) {
            callers[..=position].rotate_right(1);
        } else {
            if !mutated("rpc/token-reused") {
                self.last_token = Incarnation::random(self.last_token.0.wrapping_add(1));
            }
            callers.truncate(INCARNATIONS_MAX - 1);
            callers.insert(0, Caller { incarnation, token: self.last_token, ..Caller::default() });
        }
        callers[0].token
    }

    fn caller(&mut self, from: NodeId, incarnation: Incarnation) -> Option<&mut Caller> {
        self.callers.get_mut(&from)?.iter_mut().find(|caller| caller.incarnation == incarnation)
    }

    /// Records a call that names the current [`token`](Self::token). Returns [`Admission::New`] at most once for each call.
    pub(crate) fn admit(&mut self, from: NodeId, id: CallId, floor: u64) -> Admission {
        if mutated("rpc/duplicates-executed") {
            return Admission::New;
        }
        let caller = self.caller(from, id.incarnation).filter(|caller| id.number >= caller.floor);
        let Some(caller) = caller else { return Admission::Ignored };
        if let Some(response) = caller.admitted.get(&id.number) {
            return response.clone().map_or(Admission::Ignored, Admission::Cached);
        }
        caller.admitted.insert(id.number, None);
        caller.evict_below(floor);
        Admission::New
    }

    /// Caches the response to an admitted call, if it fits into `RESPONSE_BYTES_MAX`.
    pub(crate) fn cache_response(&mut self, from: NodeId, id: CallId, response: &Frame) {
        let Some(caller) = self.caller(from, id.incarnation) else { return };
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
