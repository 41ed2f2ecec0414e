//! Unit tests of the autopilot's decisions.

use super::*;
use crate::machine::MachineId;
use crate::profile::Profile;

const AFTER: Duration = Duration::from_secs(60);
const POLICY: Policy = Policy {
    voters: 3,
    replace_after: Some(AFTER),
    follows_moves: true,
    rejoins_if_empty: false,
};

fn address(host: u64) -> String {
    format!("10.0.0.{host}:7000")
}

fn machine(node: u64, host: u64, suspected_for: Option<Duration>) -> Machine {
    let id = MachineId(node);
    let endpoint = ([10, 0, 0, 1], 1).into();
    let address = address(host);
    let node = Some(NodeId(node));
    Machine {
        id,
        address,
        node,
        suspected_for,
        has_left: false,
        endpoint,
        started_at: 0,
        cluster: None,
        profile: Some(Profile::new(3, 3).into()),
    }
}

/// Returns voters 1 to 3 and learner 4. The nodes in `disconnected` have no connection.
fn members(disconnected: &[u64]) -> Vec<ObservedMember> {
    let member = |node| ObservedMember {
        node: NodeId(node),
        is_voter: node <= 3,
        returns: false,
        is_local: node == 1,
        address: address(node),
        dialled: address(node),
        has_store: true,
        is_connected: !disconnected.contains(&node),
        is_caught_up: true,
    };
    (1..=4).map(member).collect()
}

/// Returns an autopilot that has observed the same state every second for `time`.
fn observed(
    time: Duration,
    policy: Policy,
    members: &[ObservedMember],
    machines: &[Machine],
) -> Autopilot {
    let mut autopilot = Autopilot::new(policy);
    for second in 0..=time.as_secs() {
        autopilot.observe(
            Duration::from_secs(second),
            members.to_vec(),
            machines.to_vec(),
        );
    }
    autopilot
}

/// Returns the next step. Gossip reports `machines`, and the learner while it is connected.
fn step(members: &[ObservedMember], machines: &[Machine]) -> Option<MembershipStep> {
    let mut machines = machines.to_vec();
    machines.extend(members[3].is_connected.then(|| machine(4, 4, None)));
    observed(AFTER, POLICY, members, &machines)
        .next_step()
        .map(|(step, _)| step)
}

#[test]
fn hints_list_gossiped_addresses_of_disconnected_members() {
    let machines = [
        machine(1, 7, None),
        machine(2, 8, None),
        machine(3, 9, Some(AFTER)),
        machine(5, 5, None),
    ];
    let autopilot = observed(Duration::ZERO, POLICY, &members(&[2, 3]), &machines);
    assert!(autopilot.hints().eq([(NodeId(2), &*address(8))]));
}

#[test]
fn connected_member_without_gossip_is_reported() {
    let machines = [
        machine(1, 1, None),
        machine(2, 2, Some(AFTER)),
        machine(4, 4, Some(BACKOFF)),
    ];
    let causes = |disconnected| {
        let conditions =
            observed(Duration::ZERO, POLICY, &members(disconnected), &machines).conditions();
        conditions
            .into_iter()
            .map(|condition| condition.cause)
            .collect::<Vec<_>>()
    };
    let expected = "TCP connects, but gossip (UDP) gets no response from node 2 at 10.0.0.2:7000, node 3 at 10.0.0.3:7000";
    assert_eq!(causes(&[]), [expected]);
    assert_eq!(causes(&[2, 3]), [""; 0]);
}

#[test]
fn dead_voter_is_replaced_only_if_enabled_and_majority_connected() {
    let (dead, replaced) = (
        [machine(3, 3, Some(AFTER))],
        MembershipStep::Replace {
            dead: NodeId(3),
            by: NodeId(4),
        },
    );
    assert_eq!(step(&members(&[3]), &dead), Some(replaced.clone()));
    assert_eq!(
        step(&members(&[3]), &[]),
        Some(replaced),
        "gossip has dropped the record"
    );
    let never = Policy {
        replace_after: None,
        ..POLICY
    };
    assert_eq!(
        observed(AFTER, never, &members(&[3]), &dead).next_step(),
        None
    );
    assert_eq!(
        observed(AFTER / 2, POLICY, &members(&[3]), &dead).next_step(),
        None,
        "the member has not been disconnected for long enough"
    );
    assert_eq!(
        step(&members(&[3]), &[machine(3, 3, Some(AFTER / 2))]),
        None
    );
    assert_eq!(
        step(&members(&[3]), &[machine(3, 3, None)]),
        None,
        "gossip reports the member as alive"
    );
    assert_eq!(step(&members(&[]), &dead), None, "the member is connected");
    assert_eq!(
        step(&members(&[2, 3]), &dead),
        None,
        "the majority looks dead"
    );
    let mut lags = members(&[3]);
    lags[3].is_caught_up = false;
    assert_eq!(
        step(&lags, &dead),
        None,
        "no learner has caught up to replace the dead voter"
    );
    assert_eq!(
        step(&members(&[4]), &[]),
        Some(MembershipStep::Remove { dead: NodeId(4) })
    );
}

#[test]
fn leader_paused_restarts_disconnection_timers() {
    let mut autopilot = observed(Duration::ZERO, POLICY, &members(&[3]), &[]);
    autopilot.observe(2 * AFTER, members(&[3]), Vec::new());
    assert_eq!(autopilot.next_step(), None);
}

#[test]
fn failed_step_does_not_block_other_steps() {
    let mut members = members(&[]);
    members[2].is_voter = false;
    let machines = [3, 4].map(|node| machine(node, node, None));
    let mut autopilot = observed(Duration::ZERO, POLICY, &members, &machines);
    let [first, second] = [3, 4].map(|node| MembershipStep::Promote { node: NodeId(node) });
    autopilot.record_failure(Duration::ZERO, first.clone());
    assert_eq!(autopilot.next_step().unwrap().0, second);
    autopilot.observe(BACKOFF, members, machines.to_vec());
    assert_eq!(autopilot.next_step().unwrap().0, first);
}

#[test]
fn admit_is_idempotent_and_displaces_no_live_member() {
    let request = |host| JoinRequest {
        machine: MachineId(99),
        node: None,
        address: address(host),
        last_node: 5,
        rejoins: None,
    };
    let admit = |members: &[ObservedMember], host| {
        observed(AFTER, POLICY, members, &[]).admit(&request(host))
    };
    let added = MembershipStep::Add {
        node: NodeId(6),
        address: address(9),
    };
    assert!(matches!(admit(&members(&[]), 9), Admission::After(step, _) if step == added));
    let mut never_started = members(&[4]);
    never_started[3].has_store = false;
    assert_eq!(admit(&never_started, 4), Admission::Member(NodeId(4)));
    assert!(
        matches!(admit(&members(&[]), 3), Admission::Wait(reason) if reason.contains("address of node 3"))
    );
    assert!(matches!(
        admit(&members(&[3]), 3),
        Admission::After(MembershipStep::Remove { dead: NodeId(3) }, _)
    ));
}

#[test]
fn learner_that_returns_or_has_no_known_profile_is_not_promoted() {
    let mut members = members(&[3]);
    members[2].is_voter = false;
    let step = |members: &[ObservedMember], profile| {
        let machine = Machine {
            profile,
            ..machine(4, 4, None)
        };
        observed(Duration::ZERO, POLICY, members, &[machine]).next_step()
    };
    let profile = machine(4, 4, None).profile;
    assert!(step(&members, profile.clone()).is_some());
    assert_eq!(step(&members, None), None);
    members[3].returns = true;
    assert_eq!(step(&members, profile), None);
}

#[test]
fn empty_machine_takes_id_of_member_only_once_that_is_silent() {
    let request = JoinRequest {
        machine: MachineId(99),
        node: None,
        address: address(3),
        last_node: 5,
        rejoins: Some(true),
    };
    let admit = |disconnected, suspected_for| {
        let machines = [machine(3, 9, suspected_for)];
        observed(Duration::ZERO, POLICY, &members(disconnected), &machines).admit(&request)
    };
    assert_eq!(admit(&[3], Some(BACKOFF)), Admission::Member(NodeId(3)));
    assert!(matches!(admit(&[3], None), Admission::Wait(_)));
    assert!(matches!(admit(&[], Some(BACKOFF)), Admission::Wait(_)));

    // The cluster has failed before its membership recorded the addresses.
    let mut members = members(&[3]);
    members[2].address.clear();
    let machines = [machine(3, 9, Some(BACKOFF))];
    let admission = observed(Duration::ZERO, POLICY, &members, &machines).admit(&request);
    assert_eq!(admission, Admission::Member(NodeId(3)));
}

#[test]
fn addresses_include_those_that_the_membership_lacks() {
    let mut members = members(&[]);
    members[0].dialled.clear();
    for member in &mut members[..3] {
        member.address.clear();
    }
    let machines = [machine(1, 1, None), machine(2, 9, None)];
    let addresses = observed(Duration::ZERO, POLICY, &members, &machines).addresses();
    assert_eq!(addresses, [1, 2, 3, 4].map(|node| (node, address(node))));
}
