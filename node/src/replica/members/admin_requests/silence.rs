//! Whether enough of the future voters answer: a change that leaves too few would be the last one.
//!
//! With node 2 down, a cluster of three continues, but node 3 must not be removed: of nodes 1 and 2 one is no majority, and nothing could
//! be decided any more, not even to add node 3 again. The leader knows which voters answer.

use consensus_api::{Engine, Membership, NodeId};

use crate::message::admin_request::AdminOutcome;
use crate::replica::members::names;

/// Why these members are refused, if too few of their voters answer. New members count as answering: they vote only after catching up.
pub(crate) fn too_few_answer(engine: &impl Engine, next: &Membership) -> Option<AdminOutcome> {
    let (current, voters) = (engine.membership(), next.voters());
    if voters.is_empty() || voters == current.voters() {
        return None;
    }
    let stays = |voter: &NodeId| current.is_voter(*voter);
    let silent: Vec<NodeId> =
        voters.iter().copied().filter(stays).filter(|voter| engine.hears(*voter) != Some(true)).collect();
    if voters.len() - silent.len() > voters.len() / 2 {
        return None;
    }
    if silent.iter().any(|voter| engine.hears(*voter).is_none()) {
        return Some(AdminOutcome::NotTaken); // this node was elected, or woken, only a moment ago
    }
    let (named, one) = (names(&silent), silent.len() == 1);
    let (node, does, it) = if one { ("node", "does", "it") } else { ("nodes", "do", "them") };
    Some(AdminOutcome::Refused(format!(
        "{node} {named} {does} not answer, and without {it} the voters that this leaves ({}) have no majority: nothing could \
         be decided any more; start {node} {named} first, or remove {it} instead; an operator can force it",
        names(voters)
    )))
}
