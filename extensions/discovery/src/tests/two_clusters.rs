//! Test of an unassigned machine that receives gossip from two clusters with the same name.

use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::agent::{Agent, Location};
use crate::bootstrap::{InitialMembers, Message};
use crate::datagram::{Datagram, JoinOutcome, JoinRequest};
use crate::gossip::GossipMessage;
use crate::machine::MachineId;
use crate::policy::Policy;
use crate::profile::Profile;
use crate::records::Record;
use crate::seeds::Seeds;
use crate::state_file::State;
use crate::tests::network::endpoint;
use crate::version_vector::Version;

/// Returns the record of node 1 of `cluster`.
fn member(cluster: u64) -> Record {
    let endpoint = endpoint(cluster as usize);
    Record {
        machine: MachineId(cluster),
        version: Version {
            start: 1,
            change: 1,
        },
        endpoint,
        address: endpoint.to_string(),
        started_at: 0,
        node: Some(1),
        cluster: Some(cluster),
        has_left: false,
    }
}

#[test]
fn machine_with_cluster_id_ignores_members_of_other_cluster() {
    let me = MachineId(9);
    let ours = member(1);
    let other = member(2);
    let at = Location {
        endpoint: endpoint(9),
        address: endpoint(9).to_string(),
        started_at: 0,
    };
    let policy = Policy {
        voters: 1,
        replace_after: None,
        follows_moves: true,
        rejoins_if_empty: false,
    };
    let state = State {
        machine: me,
        start: 1,
        ..State::default()
    };
    let mut agent = Agent::new(
        state,
        at,
        Seeds::new(1),
        Profile::new(1, 1),
        policy,
        StdRng::seed_from_u64(0),
    );
    let records = GossipMessage::Records(vec![ours.clone(), other]);
    agent.receive(Duration::ZERO, ours.endpoint, Datagram::Gossip(records));
    let initial = InitialMembers {
        cluster: 1,
        members: vec![(ours.machine, ours.address.clone())],
    };
    let decided = Datagram::Bootstrap {
        from: ours.machine,
        to: me,
        message: Message::Decided(initial),
    };
    agent.receive(Duration::ZERO, ours.endpoint, decided);

    (0..7).for_each(|step| agent.advance(Duration::from_millis(250) * step));
    let joins = agent
        .take_outbox()
        .into_iter()
        .filter(|(_, datagram)| matches!(datagram, Datagram::Join(_)));
    assert_eq!(
        joins.map(|(to, _)| to).collect::<Vec<_>>(),
        [ours.endpoint; 7]
    );
    let added = Datagram::Joined {
        machine: me,
        outcome: JoinOutcome::Added {
            node: 2,
            peers: Vec::new(),
        },
    };
    agent.receive(Duration::from_millis(1500), ours.endpoint, added);
    assert_eq!(agent.assignment().unwrap().peers[0].1, ours.address);

    for machine in [MachineId(2), MachineId(3)] {
        let request = JoinRequest {
            machine,
            node: None,
            address: String::new(),
            last_node: 0,
            rejoins: None,
        };
        agent.receive(
            Duration::from_millis(1500),
            endpoint(2),
            Datagram::Join(request),
        );
    }
    assert!(
        agent
            .take_requests()
            .iter()
            .map(|(_, request)| request.machine)
            .eq([MachineId(3)])
    );
}
