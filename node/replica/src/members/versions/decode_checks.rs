//! [`DecodeChecks`]: asks the members that run another executable whether they can decode a batch
//! of commands, before this node proposes that batch.
//!
//! This is for commands whose schema does not tell that, such as JSON and protobuf. It costs a round
//! trip for each batch, and nothing while all members run the same executable. A member that is
//! unreachable or silent is skipped, as long as the remaining voters are a quorum.
//!
//! A member may also decode a command and ignore a part of it, such as a new field. So it returns
//! the command as it encodes it, and the proposer checks that this is still the same command.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Error, Membership, NodeId, Time, Wire};

use crate::context::Context;
use crate::message::attachment::Attachment;
use crate::message::peer_message::{NodeMessage, ProbeId};
use crate::panics::caught;
use crate::requests::proposals::Proposals;
use crate::service_schema::ProgramSchema;

/// The position of a command in a query, and how the answering member encodes that command. `None`
/// if the member cannot decode it. An answer omits the commands whose encoding stays the same.
type Difference = (u32, Option<Bytes>);

/// Size of an encoded [`Difference`] without its command.
const DIFFERENCE_BYTES: usize = 9;

/// The members with another executable, and the query in flight.
#[derive(Default, Debug)]
pub(crate) struct DecodeChecks {
    /// The members with another executable. The value says whether a query waits for its answer.
    others: BTreeMap<NodeId, bool>,
    query: Option<Query>,
    last_number: u64,
}

/// The question whether the members can decode the commands of one batch.
#[derive(Debug)]
struct Query {
    id: ProbeId,
    /// The order number of the batch.
    batch: u64,
    commands: Vec<Bytes>,
    answered: BTreeSet<NodeId>,
    /// The time at which the query is sent again. From then on it waits only for a quorum.
    repeat_at: Time,
}

impl DecodeChecks {
    /// Records whether `node` runs another executable.
    pub(super) fn record_executable(&mut self, node: NodeId, differs: bool) {
        if differs {
            self.others.insert(node, true);
        } else {
            self.others.remove(&node);
        }
    }

    pub(super) fn peer_unreachable(&mut self, node: NodeId) {
        self.others.entry(node).and_modify(|it| *it = false);
    }

    /// Returns whether any of `members` runs another executable.
    pub(super) fn is_needed(&self, members: &Membership) -> bool {
        self.others.keys().any(|node| members.contains(*node))
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.query.as_ref().map_or(Time::MAX, |it| it.repeat_at)
    }

    /// Clears the batch whose query has ended, and begins the query for the next batch.
    /// `is_reachable` tells whether a member is known to run.
    pub(crate) fn advance<P>(
        &mut self,
        is_reachable: &dyn Fn(NodeId) -> bool,
        members: &Membership,
        proposals: &mut Proposals<P>,
        cx: &mut Context,
    ) {
        while let Some((batch, commands)) = proposals.next_unchecked() {
            if self.query.as_ref().is_none_or(|query| query.batch != batch) {
                let commands: Vec<_> = commands.collect();
                if commands.is_empty() {
                    proposals.mark_checked(batch);
                    continue;
                }
                self.begin_query(batch, commands, members, cx);
            }
            if !self.poll_query(is_reachable, members, cx) {
                return;
            }
            proposals.mark_checked(batch);
        }
        self.query = None;
    }

    fn begin_query(
        &mut self,
        batch: u64,
        commands: Vec<Bytes>,
        members: &Membership,
        cx: &mut Context,
    ) {
        self.last_number += 1;
        let id = ProbeId {
            incarnation: cx.identity.incarnation,
            number: self.last_number,
        };
        self.query = Some(Query {
            id,
            batch,
            commands,
            answered: BTreeSet::new(),
            repeat_at: Time::MAX,
        });
        self.send_query(members, cx);
    }

    /// Sends the query to the members that have not answered it.
    fn send_query(&mut self, members: &Membership, cx: &mut Context) {
        let Some(query) = &mut self.query else { return };
        query.repeat_at = cx.now + cx.config.election_timeout_min;
        let commands = encode(&query.commands);
        for node in self.others.keys() {
            if members.contains(*node) && !query.answered.contains(node) {
                let message = NodeMessage::DecodeQuery(query.id);
                cx.send_with(*node, &message, commands.clone().into(), None);
            }
        }
    }

    /// Returns whether the query has ended, and repeats it if that is due.
    fn poll_query(
        &mut self,
        is_reachable: &dyn Fn(NodeId) -> bool,
        members: &Membership,
        cx: &mut Context,
    ) -> bool {
        let Some(query) = &self.query else {
            return true;
        };
        let is_late = query.repeat_at <= cx.now;
        let mut is_waiting = false;
        for (node, is_awaited) in &mut self.others {
            if members.contains(*node) && !query.answered.contains(node) {
                *is_awaited &= !is_late;
                is_waiting |= *is_awaited;
            }
        }
        let decodes = |node| {
            query.answered.contains(&node)
                || (is_reachable(node) && !self.others.contains_key(&node))
        };
        let has_ended = !is_waiting && members.quorum_holds(decodes);
        if is_late && !has_ended {
            self.send_query(members, cx);
        }
        has_ended
    }

    /// Refuses the commands that `from` cannot decode, or would read as other commands.
    pub(crate) fn answer_received<P>(
        &mut self,
        from: NodeId,
        id: ProbeId,
        answer: Attachment,
        own: &ProgramSchema,
        proposals: &mut Proposals<P>,
    ) {
        self.others.entry(from).and_modify(|it| *it = true);
        let Some(query) = self.query.as_mut().filter(|query| query.id == id) else {
            return;
        };
        let Ok(differences) = Vec::<Difference>::take(&mut answer.into_bytes()) else {
            return;
        };
        query.answered.insert(from);
        let refused = differences.into_iter().filter_map(|(at, reencoded)| {
            let command = query.commands.get(at as usize)?;
            // An encoding that this program cannot decode has more, and not less, than the command.
            let is_changed = |other| {
                let encodings = own.reencoded(other).zip(own.reencoded(command.clone()));
                encodings.is_some_and(|(other, own)| !is_equivalent(&other, &own))
            };
            reencoded.is_none_or(is_changed).then_some(&**command)
        });
        let refused: BTreeSet<&[u8]> = refused.collect();
        if !refused.is_empty() {
            let reason = format!(
                "node {from} does not know this command; upgrade it first, or stop it if its program has changed this command"
            );
            proposals.refuse_where(|it| refused.contains(it), &Error::Refused { reason });
        }
    }
}

impl ProgramSchema {
    /// Returns `command` as this program encodes it, or `None` if it does not decode.
    pub(crate) fn reencoded(&self, command: Bytes) -> Option<Bytes> {
        caught(|| (self.reencode)(command)).ok()?.ok()
    }

    /// Tells `from` which commands of its `query` this program cannot decode, or encodes differently.
    pub(crate) fn answer(&self, from: NodeId, id: ProbeId, query: Attachment, cx: &mut Context) {
        let Ok(commands) = Vec::<Bytes>::take(&mut query.into_bytes()) else {
            return;
        };
        let mut differences = Vec::<Difference>::new();
        // The answer must fit into a frame, as the commands did.
        let mut room = cx.config.command_bytes_max;
        for (at, command) in (0..).zip(commands) {
            match self.reencoded(command.clone()) {
                Some(other) if is_equivalent(&other, &command) => {}
                Some(other) if other.len() + DIFFERENCE_BYTES <= room => {
                    room -= other.len() + DIFFERENCE_BYTES;
                    differences.push((at, Some(other)));
                }
                // Without room, only the length tells whether a part of the command was ignored.
                Some(other) if other.len() > command.len() => {}
                _ => differences.push((at, None)),
            }
        }
        let answer = encode(&differences);
        cx.send_with(from, &NodeMessage::DecodeAnswer(id), answer.into(), None);
    }
}

/// Returns whether two encodings have the same bytes in any order. The order of a hash map differs
/// between two encodings of one value.
fn is_equivalent(first: &[u8], second: &[u8]) -> bool {
    let counts = |bytes: &[u8]| {
        let mut counts = [0_usize; 256];
        for byte in bytes {
            counts[usize::from(*byte)] += 1;
        }
        counts
    };
    first == second || counts(first) == counts(second)
}

fn encode(value: &impl Wire) -> Bytes {
    let mut out = BytesMut::new();
    value.put(&mut out);
    out.freeze()
}
