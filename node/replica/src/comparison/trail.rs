//! [`Trails`]: the comparison after each entry, for
//! [`strict_checks`](crate::NodeConfig#structfield.strict_checks).
//!
//! Each replica sends the [`Outcome`] of each entry to all members. A replica stops as soon as
//! it has two outcomes that differ, whichever of them is right. The outcomes are messages instead
//! of entries, so that a test sees the same log as a service. A lost message is not sent again.

use std::collections::BTreeMap;

use bytes::BytesMut;
use quorate_consensus_api::internal::{Optional, Text};
use quorate_consensus_api::{Index, Membership, NodeId, Wire, wire};

use crate::comparison::step::StateDigest;
use crate::context::Context;
use crate::message::attachment::Attachment;
use crate::message::peer_message::{NodeMessage, PeerMessage};

/// Number of entries whose outcomes are kept for a replica that is behind.
const ENTRIES_MAX: usize = 4096;
/// Number of outcomes in a message.
const MESSAGE_OUTCOMES_MAX: usize = 64;

const NONDETERMINISM: &str = "`apply` must not depend on a clock, on randomness, on the order of a \
                              `HashMap` or `HashSet`, or on anything outside of the state";

/// What an entry has caused on one replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// The index of the entry.
    pub index: Index,
    /// The number of commands in the entry.
    pub commands: u32,
    /// See [`Answer::program`](super::step::Answer::program).
    pub program: u32,
    /// The digests of the first responses. The last digest also covers all further responses.
    pub responses: Vec<u64>,
    /// The digest of the state after the entry, unless that would take too long.
    pub state: Option<StateDigest>,
    /// The last entry after which the replica has restored its own snapshot, or 0.
    pub restored_after: Index,
    /// The reason why the replica cannot restore its snapshot.
    pub failure: Option<String>,
}

wire!(Outcome { index, commands, program, responses, state, restored_after, failure as Optional<Text> });

impl Outcome {
    /// The maximum length of [`responses`](Self::responses).
    pub const RESPONSES_MAX: usize = 64;

    /// Describes how this outcome differs from `other`, if it does.
    fn difference(&self, other: &Self) -> Option<String> {
        let index = self.index;
        let mut responses = self.responses.iter().zip(&other.responses);
        if let Some(offset) = responses.position(|(own, other)| own != other) {
            let more = if offset + 1 == Self::RESPONSES_MAX {
                " or to a later command of that entry"
            } else {
                ""
            };
            return Some(format!(
                "different responses to command {index}.{offset}{more}"
            ));
        }
        let (own, other) = self.state.zip(other.state)?;
        // The bytes of hand-written snapshots may differ between equal states.
        let (own_content, other_content) = own.content.zip(other.content)?;
        let what = match own_content == other_content {
            _ if own.exact == other.exact => return None,
            true => "a list in different orders",
            false => "different states",
        };
        Some(match self.commands {
            0 => format!("{what} after entry {index}"),
            1 => format!("{what} after command {index}.0"),
            count => format!(
                "{what} after the commands {index}.0 to {index}.{}",
                count - 1
            ),
        })
    }
}

/// The recent outcomes of all replicas.
#[derive(Default, Debug)]
pub(crate) struct Trails {
    /// The first known outcome of each entry. Each later outcome is compared with it.
    first: BTreeMap<Index, (NodeId, Outcome)>,
}

impl Trails {
    /// Sends this replica's `outcomes` to all members. Returns the stop cause, if replicas differ.
    pub(crate) fn applied(
        &mut self,
        outcomes: Vec<Outcome>,
        effective: &Membership,
        cx: &mut Context,
    ) -> Option<String> {
        let me = cx.identity.node;
        for chunk in outcomes.chunks(MESSAGE_OUTCOMES_MAX) {
            let mut list = BytesMut::new();
            chunk.to_vec().put(&mut list);
            let list = list.freeze();
            for member in effective.members().filter(|member| *member != me) {
                let message: NodeMessage = PeerMessage::Outcomes;
                cx.send_with(member, &message, list.clone().into(), None);
            }
        }
        self.compare(me, outcomes)
    }

    /// Handles the outcomes of a peer. Returns the stop cause, if replicas differ.
    pub(crate) fn received(&mut self, from: NodeId, attachment: Attachment) -> Option<String> {
        let outcomes = Wire::take(&mut attachment.into_bytes()).ok()?;
        self.compare(from, outcomes)
    }

    fn compare(&mut self, node: NodeId, outcomes: Vec<Outcome>) -> Option<String> {
        outcomes.into_iter().find_map(|it| self.check(node, it))
    }

    /// Compares `outcome` with the first outcome of its entry.
    fn check(&mut self, node: NodeId, outcome: Outcome) -> Option<String> {
        if let Some(cause) = &outcome.failure {
            return Some(format!(
                "node {node} cannot restore its own snapshot of entry {}: {cause}",
                outcome.index
            ));
        }
        let Some((first_node, first)) = self.first.get(&outcome.index) else {
            self.first.insert(outcome.index, (node, outcome));
            if self.first.len() > ENTRIES_MAX {
                self.first.pop_first();
            }
            return None;
        };
        let difference = outcome.difference(first);
        let difference = difference.filter(|_| outcome.program == first.program)?;
        let (restorer, restored_after) = [
            (node, outcome.restored_after),
            (*first_node, first.restored_after),
        ]
        .into_iter()
        .max_by_key(|(_, index)| *index)?;
        let snapshot = if restored_after > Index::ZERO {
            format!(
                ". Node {restorer} has restored its snapshot after entry {restored_after}, so also check that the \
                 snapshot has every field that `apply` reads, and that none has `#[serde(skip)]`"
            )
        } else {
            String::new()
        };
        let (low, high) = (node.min(*first_node), node.max(*first_node));
        Some(format!(
            "the replicas have diverged: nodes {low} and {high} have {difference}; {NONDETERMINISM}{snapshot}"
        ))
    }
}
