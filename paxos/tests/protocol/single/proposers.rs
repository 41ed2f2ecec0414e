//! Proposers: getting a value chosen, and competition for a slot.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_consensus_api::{Engine, Generation, Index, Outcome, ProposalId, Refusal};
use quorate_paxos::single::{Body, Won};

use super::{
    Cluster, ClusterExt, Packet, ballot, is_accept, is_accepted, is_chosen, is_fetch, is_nack,
    is_prepare, is_promise, log_of, partially_accepted, timing, value, voters,
};

/// Returns the slots in which `proposal` is chosen.
fn slots_of(cluster: &Cluster, proposal: ProposalId) -> Vec<u64> {
    let chosen = cluster
        .committed
        .iter()
        .filter(|(_, entry)| entry.proposal == proposal);
    chosen.map(|(slot, _)| slot.0).collect()
}

/// A promise covers all slots. Until another member starts a ballot, each further value takes one
/// round trip.
#[test]
fn winning_proposer_skips_phase_one_until_preempted() {
    let mut cluster = Cluster::connected(3);
    cluster.propose(1);
    assert_eq!(
        cluster
            .packets
            .iter()
            .filter(|packet| is_accept(packet))
            .count(),
        0
    );
    cluster.settle();
    for _ in 0..5 {
        cluster.propose(1);
        assert_eq!(
            cluster
                .packets
                .iter()
                .filter(|packet| is_prepare(packet))
                .count(),
            0
        );
        assert_eq!(
            cluster
                .packets
                .iter()
                .filter(|packet| is_accept(packet))
                .count(),
            2
        );
        cluster.settle();
    }
    assert_eq!(
        (cluster.commit(1), cluster.engine(1).promised()),
        (6, ballot(1, 1))
    );
    cluster.write(2);
    assert_eq!(
        (cluster.commit(1), cluster.engine(1).promised()),
        (7, ballot(2, 2))
    );
}

/// A member proposes one value at a time. It rejects further values, which the node proposes again
/// later.
#[test]
fn second_concurrent_proposal_is_rejected() {
    let mut cluster = Cluster::connected(3);
    let first = cluster.propose(1);
    let second = cluster.propose(1);
    assert!(!cluster.engine(1).takes_proposals());
    let outcomes = [
        (first, Outcome::Accepted(Generation::ZERO)),
        (second, Outcome::Refused(Refusal::NotLeader)),
    ];
    assert_eq!(cluster.member(1).proposals, outcomes);
    cluster.settle();
    assert!(cluster.engine(1).takes_proposals());
    assert_eq!(slots_of(&cluster, second), [0_u64; 0]);
}

/// frankenpaxos' CASPaxos leader takes the value of the *lowest* round, under a comment that says
/// the largest.
#[test]
fn value_of_higher_ballot_is_adopted_in_either_report_order() {
    for order in [[2, 3], [3, 2]] {
        let mut cluster = Cluster::new(5);
        let lower = cluster.placed(1, ballot(3, 2));
        let higher = cluster.placed(1, ballot(5, 3));
        cluster.add(2, log_of(std::slice::from_ref(&lower)));
        cluster.add(3, log_of(std::slice::from_ref(&higher)));
        cluster.exchange_status();
        cluster.propose(1);
        cluster.complete_writes(1);
        cluster.take(is_nack);
        // Node 1's first ballot is too low and is rejected. Its next ballot asks all members again.
        cluster.settle();
        let mut asked = false;
        while !asked {
            cluster.fire_timer(1);
            cluster.complete_writes(1);
            asked = cluster.packets.iter().any(is_prepare);
        }
        for id in order {
            cluster.deliver_only(|packet| packet.to == id && is_prepare(packet));
            cluster.complete_writes(id);
            cluster.deliver_only(|packet| packet.from == id && is_promise(packet));
        }
        cluster.settle();
        assert_eq!(cluster.held(1, 1).map(value), Some(value(&higher)));
        assert_eq!(
            cluster.commit(1),
            2,
            "node 1's own value goes into the next slot"
        );
    }
}

/// A competing proposer may have adopted this member's value. Proposing the value again in the next
/// slot would get it chosen twice.
#[test]
fn value_adopted_by_other_proposer_is_not_proposed_again() {
    let mut cluster = Cluster::connected(3);
    let proposal = partially_accepted(&mut cluster, &[3]);
    let competing_proposal = cluster.write(2);
    cluster.run(timing().election_timeout_max * 2);
    assert_eq!(
        (
            slots_of(&cluster, proposal),
            slots_of(&cluster, competing_proposal)
        ),
        (vec![1], vec![2])
    );
    assert!(
        cluster
            .ids()
            .iter()
            .all(|id| cluster.engine(*id).takes_proposals())
    );
}

/// A lost attempt reveals nothing about the slot. The value moves to the next slot only once the
/// first slot is known to hold another value.
#[test]
fn preempted_proposer_learns_slot_before_using_next_slot() {
    let mut cluster = Cluster::connected(3);
    let own_proposal = cluster.propose(1);
    let competing_proposal = cluster.propose(2);
    cluster.complete_all_writes();
    // Node 2 has the higher ballot, and node 1 receives nothing about the outcome.
    for _ in 0..6 {
        cluster.deliver_only(|packet| packet.to != 1 && packet.from != 1);
        cluster.complete_writes(2);
        cluster.complete_writes(3);
    }
    assert_eq!(
        (cluster.commit(2), slots_of(&cluster, competing_proposal)),
        (1, vec![1])
    );
    cluster.drop_all();
    cluster.run_without(timing().election_timeout_max, &[1]);
    assert!(cluster.committed.keys().eq([&Index(1)]));
    assert_eq!(slots_of(&cluster, own_proposal), [0_u64; 0]);
    cluster.run(timing().heartbeat * 10);
    assert_eq!(
        (
            slots_of(&cluster, own_proposal),
            slots_of(&cluster, competing_proposal)
        ),
        (vec![2], vec![1])
    );
}

/// phxpaxos #145; libpaxos always gives every proposer the same first ballot. A ballot is not sent
/// before its owner's promise is durable, so a crash cannot make a member start the same ballot
/// twice.
#[test]
fn ballot_after_restart_is_not_reused() {
    let mut cluster = Cluster::connected(3);
    cluster.propose(1);
    assert!(
        !cluster.packets.iter().any(is_prepare),
        "the proposer's own promise is not durable yet"
    );
    cluster.complete_writes(1);
    cluster.deliver_round_where(is_prepare);
    let late = cluster.take(is_promise);
    assert_eq!(
        (late.len(), cluster.engine(1).promised()),
        (2, ballot(1, 1))
    );
    cluster.restart(1);
    cluster.exchange_status();
    cluster.propose(1);
    cluster.complete_writes(1);
    assert_eq!(cluster.engine(1).promised(), ballot(2, 1));
    cluster.drop_all();
    late.iter().for_each(|packet| cluster.deliver(packet));
    assert!(
        cluster.packets.is_empty(),
        "promises of the earlier ballot count for nothing"
    );
}

/// A quorum counts members, not messages.
#[test]
fn duplicate_responses_do_not_form_quorum() {
    let mut cluster = Cluster::connected(5);
    cluster.propose(1);
    cluster.complete_writes(1);
    let deliver_duplicates = |cluster: &mut Cluster, which: fn(&Packet) -> bool| {
        let responses = cluster.take(|packet| which(packet) && packet.from == 2);
        (0..4).for_each(|_| {
            responses
                .iter()
                .for_each(|response| cluster.deliver(response));
        });
    };
    cluster.deliver_round_where(|packet| packet.to == 2);
    deliver_duplicates(&mut cluster, is_promise);
    assert!(
        !cluster.packets.iter().any(is_accept),
        "two of five have promised"
    );
    cluster.settle_without(&[4, 5]);
    assert_eq!(cluster.commit(1), 1);
    cluster.propose(1);
    cluster.deliver_round_where(|packet| packet.to == 2);
    deliver_duplicates(&mut cluster, is_accepted);
    assert_eq!(cluster.commit(1), 1, "two of five have accepted");
}

/// A proposer crashes during phase 2. The other members finish its proposal, although they have
/// nothing to propose themselves.
#[test]
fn value_of_crashed_proposer_is_finished_by_other_members() {
    let mut cluster = Cluster::connected(3);
    let proposal = partially_accepted(&mut cluster, &[3]);
    cluster.crash(1);
    cluster.run(timing().election_timeout_max * 2);
    assert_eq!((cluster.commit(2), cluster.commit(3)), (1, 1));
    assert_eq!(slots_of(&cluster, proposal), [1]);
}

/// The only holder of a value crashes after its promise. The other members may then choose another
/// value at a higher ballot.
#[test]
fn fetch_from_crashed_holder_is_abandoned() {
    let mut cluster = Cluster::new(3);
    let entry = cluster.placed(1, ballot(1, 3));
    cluster.add(3, log_of(&[entry]));
    cluster.exchange_status();
    let own_proposal = cluster.propose(1);
    cluster.complete_writes(1);
    cluster.settle_without(&[2]);
    cluster.drop_all();
    // The first ballot was too low. Node 3 promises the next ballot, and crashes.
    while !cluster.packets.iter().any(is_promise) {
        cluster.fire_timer(1);
        cluster.complete_writes(1);
        cluster.deliver_only(|packet| packet.to == 3);
        cluster.complete_writes(3);
    }
    cluster.deliver_only(|packet| packet.to == 1);
    cluster.crash(3);
    cluster.drop_all();
    cluster.run(timing().election_timeout_max);
    assert_eq!(
        slots_of(&cluster, own_proposal),
        [1],
        "node 3 alone had accepted the other value"
    );
    cluster.restart(3);
    cluster.run(timing().heartbeat * 3);
    assert_eq!((cluster.commit(3), cluster.shape(3).as_str()), (1, "C"));
}

/// Lamport 2001, section 2.4: two proposers could preempt each other for ever. The round-robin
/// backoff prevents that.
#[test]
fn duelling_proposers_all_commit() {
    let mut slowest = Duration::ZERO;
    let duels = 300;
    for seed in 0..duels {
        let mut cluster = Cluster::with_members(voters(1..=3), seed);
        cluster.exchange_status();
        let all: BTreeSet<ProposalId> = [1, 2, 3].map(|id| cluster.propose(id)).into();
        // Symmetric timing: each message and each write takes 1 ms.
        let mut passed = Duration::ZERO;
        while cluster
            .committed
            .values()
            .filter(|entry| all.contains(&entry.proposal))
            .count()
            < 3
        {
            let before = cluster.packets.len();
            cluster.complete_all_writes();
            let packets: Vec<Packet> = cluster.packets.drain(..before).collect();
            packets.iter().for_each(|packet| cluster.deliver(packet));
            cluster.pass(Duration::from_millis(1));
            passed += Duration::from_millis(1);
            assert!(
                passed < Duration::from_secs(20),
                "seed {seed}: nothing is decided"
            );
        }
        slowest = slowest.max(passed);
    }
    assert!(
        slowest <= Duration::from_millis(50),
        "the slowest of {duels} duels of three took {slowest:?}"
    );
}

/// Without a reachable quorum, a proposal is rejected, so that it cannot be chosen much later.
#[test]
fn proposal_without_reachable_quorum_is_rejected() {
    let mut cluster = Cluster::connected(3);
    cluster.run_without(timing().election_timeout_min * 2, &[1]);
    let proposal = cluster.propose(1);
    assert_eq!(
        cluster.member(1).proposals,
        [(proposal, Outcome::Refused(Refusal::NotLeader))]
    );
    cluster.run(timing().heartbeat * 2);
    assert!(cluster.engine(1).takes_proposals());
}

#[test]
fn promise_for_other_slot_or_with_impossible_ballot_does_not_count() {
    let mut cluster = Cluster::connected(3);
    cluster.propose(1);
    cluster.complete_writes(1);
    cluster.drop_all();
    for (slot, accepted) in [(Index(2), Generation::ZERO), (Index(1), ballot(1, 1))] {
        let promise = Body::Promise {
            slot,
            accepted,
            last: slot,
        };
        cluster.inject(2, 1, ballot(1, 1), promise, &[]);
        assert!(cluster.packets.is_empty(), "{promise:?}");
    }
}

#[test]
fn proposer_holding_the_reported_value_does_not_fetch_it() {
    let mut cluster = Cluster::connected(3);
    let adopted = partially_accepted(&mut cluster, &[2]);
    cluster.propose(2);
    cluster.complete_writes(2);
    cluster.deliver_round_where(|packet| packet.to == 1);
    cluster.deliver_only(is_promise);
    assert!(cluster.take(is_fetch).is_empty());
    cluster.settle();
    assert_eq!(slots_of(&cluster, adopted), [1]);
}

#[test]
fn fetched_value_of_other_slot_or_ballot_is_not_proposed() {
    let mut cluster = Cluster::connected(3);
    partially_accepted(&mut cluster, &[]);
    cluster.propose(2);
    cluster.complete_writes(2);
    cluster.deliver_round_where(|packet| packet.to == 1);
    cluster.deliver_only(is_promise);
    let fetch = cluster.take(is_fetch).remove(0).message;
    for (slot, accepted) in [(2, ballot(1, 1)), (1, ballot(1, 3))] {
        let other = cluster.placed(slot, accepted);
        cluster.inject(1, 2, fetch.ballot, Body::Value { slot: Index(1) }, &[other]);
        assert_eq!(cluster.last(2), 0);
    }
}

#[test]
fn announcement_covers_all_consecutive_slots_of_its_ballot() {
    let mut cluster = Cluster::connected(3);
    cluster.write(2);
    cluster.write_many(1, 2);
    cluster.propose(1);
    cluster.deliver_round();
    cluster.deliver_round();
    let won = Won {
        first: Index(2),
        last: Index(4),
    };
    assert_eq!(
        cluster.take(is_chosen)[0].message.body,
        Body::Chosen { won }
    );
}
