//! Fuzz test with datagrams that are corrupted before encryption, as by a faulty machine. No
//! datagram may cause a panic.

use std::time::Duration;

use rand::RngExt as _;

use crate::datagram::Datagram;
use crate::tests::network::{Network, endpoint};

/// `QUORATE_FUZZ_ROUNDS` sets the number of rounds.
#[test]
fn corrupted_datagram_causes_no_panic() {
    let rounds = std::env::var("QUORATE_FUZZ_ROUNDS").map_or(40, |rounds| rounds.parse().unwrap());
    let mut decoded = 0;
    for seed in 0..rounds {
        let mut network = Network::new(seed, 3, Some(Duration::from_secs(10)));
        network.traffic = Some(Vec::new());
        (0..4).for_each(|at| network.start(at, None));
        network.run(Duration::from_secs(2));
        // The targets are machine 0, which has an assignment, and machine 4, which has none.
        network.start(4, None);
        let Network {
            mut rng,
            mut processes,
            traffic: Some(traffic),
            now,
            ..
        } = network
        else {
            unreachable!()
        };
        for tick in 0..1000 {
            let mut bytes =
                postcard::to_stdvec(&traffic[rng.random_range(0..traffic.len())]).unwrap();
            let at = rng.random_range(0..bytes.len());
            match rng.random_range(0..4) {
                0 => bytes[at] = rng.random(),
                1 => bytes[at] ^= 1 << rng.random_range(0..8),
                2 => bytes.truncate(at),
                // Replace a byte with the varint of `u64::MAX`.
                _ => drop(bytes.splice(at..=at, [0xff; 9].into_iter().chain([1]))),
            }
            let Ok(datagram) = postcard::from_bytes::<Datagram>(&bytes) else {
                continue;
            };
            decoded += 1;
            let process = processes.get_mut(&[0, 4][tick % 2]).unwrap();
            let now = process.clock(now + Duration::from_millis(10 * tick as u64));
            process.agent.receive(now, endpoint(1), datagram);
            process.agent.advance(now);
            process
                .autopilot
                .observe(now, Vec::new(), process.agent.gossip().machines());
            process
                .agent
                .take_requests()
                .iter()
                .for_each(|(_, request)| drop(process.autopilot.admit(request)));
            drop((process.agent.take_outbox(), process.agent.assignment()));
        }
    }
    assert!(decoded > 100 * rounds, "only {decoded} were decoded");
}
