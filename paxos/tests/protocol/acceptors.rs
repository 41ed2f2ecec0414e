//! Acceptor rules that hold for both engines: which responses are sent, and what must be durable
//! first.

/// Declares the tests in a module, for the engine of its parent module.
macro_rules! acceptor_tests {
    () => {
        use quorate_consensus_api::{Engine as _, Generation, Index};

        use super::{
            ACCEPT, Body, Cluster, ClusterExt, PREPARE, ballot, is_accepted, is_nack, is_promise,
        };

        fn nacks(cluster: &mut Cluster) -> Vec<Generation> {
            let promised = |body| {
                if let Body::Nack { promised } = body {
                    promised
                } else {
                    Generation::ZERO
                }
            };
            cluster
                .take(is_nack)
                .iter()
                .map(|packet| promised(packet.message.body))
                .collect()
        }

        /// atlasdb #1508; omnipaxos_storage before 0.2.4: a promise is not sent before it is durable.
        #[test]
        fn promise_is_sent_only_once_durable() {
            let mut cluster = Cluster::new(3);
            cluster.inject(2, 1, ballot(1, 2), PREPARE, &[]);
            assert!(cluster.packets.is_empty());
            cluster.restart(1);
            assert_eq!(cluster.engine(1).promised(), Generation::ZERO);
            cluster.inject(2, 1, ballot(1, 2), PREPARE, &[]);
            cluster.complete_writes(1);
            assert_eq!(cluster.take(is_promise).len(), 1);
            cluster.restart(1);
            assert_eq!(cluster.engine(1).promised(), ballot(1, 2));
            let old = cluster.placed(1, ballot(0, 3));
            cluster.inject(3, 1, ballot(0, 3), ACCEPT, &[old]);
            assert_eq!(
                nacks(&mut cluster),
                [ballot(1, 2)],
                "the promise outlives the crash"
            );
        }

        /// A promise or an acceptance that waits for the disk is not sent once a higher ballot has been
        /// promised.
        #[test]
        fn held_response_after_higher_promise_is_dropped() {
            let mut cluster = Cluster::new(3);
            let entry = cluster.placed(1, ballot(1, 2));
            cluster.inject(2, 1, ballot(1, 2), ACCEPT, &[entry]);
            cluster.inject(3, 1, ballot(2, 3), PREPARE, &[]);
            cluster.complete_writes(1);
            assert!(
                cluster.take(is_accepted).is_empty(),
                "a response to the lower ballot was sent after the higher promise"
            );
            let promises = cluster.take(is_promise);
            assert_eq!((promises.len(), promises[0].to), (1, 3));
        }

        /// phxpaxos documents it for `iSyncInterval > 0`; libpaxos with `lmdb_sync=0`; CorfuDB #2482.
        #[test]
        fn acceptance_is_sent_only_once_durable_and_survives_restart() {
            let mut cluster = Cluster::new(3);
            let entry = cluster.placed(1, ballot(1, 2));
            cluster.inject(2, 1, ballot(1, 2), ACCEPT, std::slice::from_ref(&entry));
            assert!(cluster.packets.is_empty());
            cluster.complete_writes(1);
            assert_eq!(cluster.take(is_accepted).len(), 1);
            cluster.restart(1);
            assert_eq!(cluster.held(1, 1), Some(&entry));
            assert_eq!(
                cluster.engine(1).promised(),
                ballot(1, 2),
                "accepting a ballot promises it"
            );
        }

        /// caspaxos-kv PR #11: an acceptor must order ballots of the same round by node id.
        #[test]
        fn lower_ballot_of_same_round_is_rejected() {
            let mut cluster = Cluster::new(3);
            cluster.inject(3, 1, ballot(1, 3), PREPARE, &[]);
            cluster.complete_writes(1);
            cluster.drop_all();
            cluster.inject(2, 1, ballot(1, 2), PREPARE, &[]);
            assert_eq!(nacks(&mut cluster), [ballot(1, 3)]);
            let entry = cluster.placed(1, ballot(1, 2));
            cluster.inject(2, 1, ballot(1, 2), ACCEPT, &[entry]);
            assert_eq!(
                (nacks(&mut cluster), cluster.last(1)),
                (vec![ballot(1, 3)], 0)
            );
        }

        /// scylladb #6139: accepting an older ballot than the one promised let two writes win.
        #[test]
        fn ballot_below_promise_is_rejected_without_effect() {
            let mut cluster = Cluster::new(3);
            cluster.inject(3, 1, ballot(5, 3), PREPARE, &[]);
            cluster.complete_writes(1);
            cluster.drop_all();
            let entry = cluster.placed(1, ballot(3, 2));
            cluster.inject(2, 1, ballot(3, 2), ACCEPT, &[entry]);
            assert_eq!(
                (nacks(&mut cluster), cluster.last(1)),
                (vec![ballot(5, 3)], 0)
            );
            cluster.inject(2, 1, ballot(4, 2), PREPARE, &[]);
            assert_eq!(
                nacks(&mut cluster),
                [ballot(5, 3)],
                "the rejection names the ballot to exceed"
            );
        }

        /// frankenpaxos' CASPaxos acceptor does not raise its round on an accept, so it can accept a lower
        /// ballot after a higher ballot.
        #[test]
        fn accept_at_higher_ballot_raises_promise() {
            let mut cluster = Cluster::new(3);
            let entry = cluster.placed(1, ballot(7, 2));
            cluster.inject(2, 1, ballot(7, 2), ACCEPT, &[entry]);
            let lower = cluster.placed(1, ballot(6, 3));
            cluster.inject(3, 1, ballot(6, 3), ACCEPT, &[lower]);
            assert_eq!(nacks(&mut cluster), [ballot(7, 2)]);
            assert_eq!(cluster.engine(1).accepted_at(Index(1)), Some(ballot(7, 2)));
        }

        /// A node detects that its disk was rolled back, and stops (atlasdb #1504 ran into this with wiped
        /// nodes).
        #[test]
        fn node_seeing_unknown_own_ballot_stops() {
            let mut cluster = Cluster::new(3);
            cluster.inject(
                2,
                1,
                ballot(0, 1),
                Body::Nack {
                    promised: ballot(1, 1),
                },
                &[],
            );
            let cause = cluster.member(1).fatal.clone().expect("the engine stops");
            assert!(cause.contains("has no record of it"), "{cause}");
            assert_eq!(cluster.engine(1).standing().generation, Generation::ZERO);
        }
    };
}

pub(crate) use acceptor_tests;
