//! Tests of the ordering, retries and timeouts of proposals.

use quorate_consensus_api::{EntryKind, NodeId};

use super::*;
use crate::fixtures::identity;

fn proposals() -> Proposals<&'static str> {
    Proposals::new(identity(), Duration::from_secs(1), 1024)
}

/// Proposes a command in an entry of its own.
fn propose(
    proposals: &mut Proposals<&'static str>,
    ticket: &'static str,
    generation: Generation,
) -> ProposalId {
    proposals.push(Time::ZERO, QueuedCommand::Command(Bytes::new()), ticket);
    proposals
        .next_entry(LogTime::ZERO, generation)
        .unwrap()
        .proposal
}

#[test]
fn batch_of_earlier_generation_blocks_until_resolved() {
    let [earlier, later] = [1, 2].map(|round| Generation::new(round, NodeId(1)));
    let mut proposals = proposals();
    let entries = ["first", "second"].map(|ticket| propose(&mut proposals, ticket, later));
    assert!(!proposals.has_earlier_in_flight(later));
    proposals.mark_accepted(entries[1].sequence, earlier);
    assert!(proposals.has_earlier_in_flight(later));
    proposals.take(Time::ZERO, entries[0]);
    assert!(proposals.has_earlier_in_flight(later));
    proposals.take(Time::ZERO, entries[1]);
    assert!(!proposals.has_earlier_in_flight(later));
}

#[test]
fn labels_and_agreement_precede_queued_commands() {
    for kind in [InternalProposal::Labels, InternalProposal::Agreement] {
        let mut proposals = proposals();
        proposals.push(Time::ZERO, QueuedCommand::Command(Bytes::new()), "queued");
        proposals.push_internal(Time::ZERO, kind, Bytes::new());
        let mut next_kind = || {
            proposals
                .next_entry(LogTime::ZERO, Generation::ZERO)
                .unwrap()
                .kind
        };
        assert_eq!(
            [next_kind(), next_kind()],
            [EntryKind::Sessions, EntryKind::Commands],
            "{kind:?}"
        );
    }
}

#[test]
fn retry_overtaken_by_later_batch_fails() {
    let mut proposals = proposals();
    let [first, second] =
        ["first", "second"].map(|ticket| propose(&mut proposals, ticket, Generation::ZERO));
    // The leader rejected the first entry, and accepted the second entry.
    proposals.retry_rejected(first.sequence);
    assert!(proposals.take(Time::ZERO, second).eq([Some("second")]));
    assert!(proposals.may_propose());
    assert!(
        proposals
            .next_entry(LogTime::ZERO, Generation::ZERO)
            .is_none()
    );
    assert!(
        matches!(proposals.failed[..], [("first", Error::NoLeader { .. })]),
        "{:?}",
        proposals.failed
    );
}

#[test]
fn retry_waits_for_later_batches_but_not_earlier() {
    let mut proposals = proposals();
    let sequences = ["lost", "second", "third"]
        .map(|ticket| propose(&mut proposals, ticket, Generation::ZERO).sequence);
    proposals.retry_rejected(sequences[1]);
    assert!(!proposals.may_propose(), "the third batch is in flight");
    proposals.retry_rejected(sequences[2]);
    for ticket in ["second", "third"] {
        assert!(proposals.may_propose(), "only the lost batch is in flight");
        let entry = proposals
            .next_entry(LogTime::ZERO, Generation::ZERO)
            .unwrap();
        assert!(
            proposals
                .take(Time::ZERO, entry.proposal)
                .eq([Some(ticket)])
        );
    }
    assert_eq!(proposals.failed.len(), 0);
}

const fn at(millis: u64) -> Time {
    Time(millis * 1_000_000)
}

fn three_queued_commands() -> Proposals<&'static str> {
    let mut proposals = proposals();
    for (asked, ticket) in [(0, "first"), (600, "second"), (600, "third")] {
        proposals.push(
            at(asked),
            QueuedCommand::Command(Bytes::from_static(ticket.as_bytes())),
            ticket,
        );
    }
    proposals
}

#[test]
fn batched_commands_time_out_individually() {
    let mut proposals = three_queued_commands();
    let entry = proposals
        .next_entry(LogTime::ZERO, Generation::ZERO)
        .unwrap();
    assert_eq!(entry.count, 3);
    proposals.expire(at(1_000));
    assert!(
        matches!(
            proposals.failed[..],
            [("first", Error::OutcomeUnknown { .. })]
        ),
        "{:?}",
        proposals.failed
    );
    assert_eq!(proposals.next_expiry(), at(1_600));
    let expected = [None, Some("second"), Some("third")];
    assert!(
        proposals.take(Time::ZERO, entry.proposal).eq(expected),
        "the first response goes to no other client"
    );
}

#[test]
fn retry_omits_timed_out_commands() {
    let mut proposals = three_queued_commands();
    let refused = proposals
        .next_entry(LogTime::ZERO, Generation::ZERO)
        .unwrap();
    proposals.expire(at(1_000));
    proposals.retry_rejected(refused.proposal.sequence);
    let entry = proposals
        .next_entry(LogTime::ZERO, Generation::ZERO)
        .unwrap();
    let commands: Vec<_> = entry.commands().map(Result::unwrap).collect();
    assert_eq!(commands, ["second", "third"]);
    assert!(
        proposals
            .take(Time::ZERO, entry.proposal)
            .eq([Some("second"), Some("third")])
    );
    assert_eq!(proposals.failed.len(), 1);
}

#[test]
fn refuse_where_in_retry_fails_only_selected_commands() {
    let mut proposals = three_queued_commands();
    let again = proposals
        .next_entry(LogTime::ZERO, Generation::ZERO)
        .unwrap()
        .proposal;
    proposals.retry_rejected(again.sequence);
    let error = Error::Refused {
        reason: "x".to_owned(),
    };
    proposals.refuse_where(|command| command == b"second", &error);
    assert_eq!(
        std::mem::take(&mut proposals.failed),
        [("second", error.clone())]
    );
    proposals.expire(at(1_000));
    assert!(
        matches!(proposals.failed[..], [("first", Error::NoLeader { .. })]),
        "a command keeps its own deadline: {:?}",
        proposals.failed
    );
    let entry = proposals
        .next_entry(LogTime::ZERO, Generation::ZERO)
        .unwrap();
    assert!(entry.commands().eq([Ok(Bytes::from_static(b"third"))]));
    assert!(
        proposals
            .take(Time::ZERO, entry.proposal)
            .eq([Some("third")])
    );
    proposals.refuse_where(|_| true, &error);
    assert!(proposals.is_empty());
}
