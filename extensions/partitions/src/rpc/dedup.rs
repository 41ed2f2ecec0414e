//! [`ReceivedCommands`]: the commands that this incarnation of a host has received from other
//! hosts.
//!
//! Rejections are cached like any response: a rejected command must not execute when its frame
//! arrives again. Eviction is safe, because an evicted call is ignored: at worst, its caller gets
//! an unknown outcome.
//!
//! Each call of `mutated` guards a deliberate bug that only mutation tests enable.

use quorate_consensus_api::{Frame, NodeId};
use quorate_retry::{DedupTable, RecentRequests, RequestState};

use crate::mutation::mutated;
use crate::rpc::message::{CallId, Incarnation};

/// Maximum number of commands recorded for one caller.
pub(super) const CALLS_MAX: usize = 1 << 16;
/// Maximum bytes of responses cached for one caller.
pub(super) const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// Number of incarnations of one host that have a record. A late frame of an earlier incarnation
/// must not evict the current incarnation.
const INCARNATIONS_MAX: usize = 2;

/// The received commands of each calling host, with their cached responses.
///
/// Each incarnation of a caller has a record with a unique *token*, which every response carries. A
/// command must name the token, so no command executes again after its record is lost by an
/// eviction or a restart.
pub(crate) struct ReceivedCommands {
    callers: DedupTable<Caller, INCARNATIONS_MAX>,
    /// The latest token. Tokens have the type `Incarnation` because responses carry them as such.
    last_token: Incarnation,
}

/// The record of one incarnation of a calling host.
struct Caller {
    token: Incarnation,
    /// The recent calls by number, with the responses of those that have ended.
    calls: RecentRequests<Frame, CALLS_MAX, RESPONSE_BYTES_MAX>,
}

impl ReceivedCommands {
    /// Returns an empty table. Tokens count up from this host's random `incarnation`, so that a
    /// restarted host does not repeat them.
    pub(crate) fn new(incarnation: Incarnation) -> Self {
        Self {
            callers: DedupTable::default(),
            last_token: incarnation,
        }
    }

    /// Returns the token of a caller's incarnation, and creates its record if there is none.
    pub(crate) fn token(&mut self, from: NodeId, incarnation: Incarnation) -> Incarnation {
        let create = || {
            if !mutated("rpc/token-reused") {
                self.last_token = Incarnation::random(self.last_token.0.wrapping_add(1));
            }
            Caller {
                token: self.last_token,
                calls: RecentRequests::default(),
            }
        };
        self.callers
            .get_or_insert_with(
                from,
                quorate_consensus_api::Incarnation(incarnation.0),
                create,
            )
            .token
    }

    fn caller(&mut self, from: NodeId, incarnation: Incarnation) -> Option<&mut Caller> {
        self.callers
            .get_mut(from, quorate_consensus_api::Incarnation(incarnation.0))
    }

    /// Records a call that names the current [`token`](Self::token). Returns [`RequestState::New`]
    /// at most once for each call. `floor` is the lowest number for which the caller still waits.
    pub(crate) fn admit(&mut self, from: NodeId, id: CallId, floor: u64) -> RequestState<Frame> {
        if mutated("rpc/duplicates-executed") {
            return RequestState::New;
        }
        let Some(caller) = self.caller(from, id.incarnation) else {
            return RequestState::Forgotten;
        };
        let state = caller.calls.admit(id.number);
        if matches!(state, RequestState::New) {
            caller.calls.forget_below(floor);
        }
        state
    }

    /// Caches the response to an admitted call, if it fits into `RESPONSE_BYTES_MAX`.
    pub(crate) fn cache_response(&mut self, from: NodeId, id: CallId, response: &Frame) {
        if let Some(caller) = self.caller(from, id.incarnation) {
            caller
                .calls
                .end(id.number, response.clone(), response.len());
        }
    }
}
