//! Decides which voter should lead: [`placement`] moves leadership to the preferred voter, and
//! [`succession`] moves it away from an impaired leader. Both choose from one [`ranking`].

pub(crate) mod placement;
pub(crate) mod ranking;
pub(crate) mod succession;

use quorate_consensus_api::{Generation, Membership, Time};

use crate::context::Context;
use crate::log::LogState;

/// Returns the likely reason why this node has just lost the leadership of generation `led`.
pub(crate) fn why_leadership_ended<M>(
    now: Time,
    led: Generation,
    transfer_deadline: Time,
    effective: &Membership,
    log: &LogState<M>,
    cx: &Context,
) -> &'static str {
    let disk_timeout = cx.config.election_timeout_min / 2;
    let has_newer_generation = cx.engine_status.generation > led;
    if !effective.is_voter(cx.identity.node) {
        "it lost its vote"
    } else if has_newer_generation && log.disk_space.is_full() {
        "its disk is full, and it transferred leadership"
    } else if has_newer_generation && now <= transfer_deadline {
        "it transferred leadership"
    } else if has_newer_generation {
        "it saw a higher term or ballot"
    } else if log.is_disk_silent(now, disk_timeout) {
        "its disk does not answer"
    } else {
        "it lost contact with a quorum"
    }
}
