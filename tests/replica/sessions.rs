//! Sessions that expire while no client writes.

use std::time::Duration;

use bytes::Bytes;
use quorate::engine::{Engine, Time};
use quorate::machine::{Index, LogTime};
use quorate::storage::SessionOp;
use quorate_node::low_level::{Applier, ApplyWork};
use quorate_tests::sum::Sum;

use crate::replica::stepped::SteppedReplica;
use crate::replica::stepped::member;

/// A single-node cluster with a wall clock and a real [`Applier`].
struct SingleNode<E: Engine> {
    replica: SteppedReplica<E>,
    applier: Applier<Sum>,
    now: Time,
}

impl<E: Engine> SingleNode<E> {
    fn advance(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + Duration::from_millis(500);
            let wall = LogTime(1_793_491_200_000 + self.now.0 / 1_000_000);
            for _ in 0..4 {
                for work in self.replica.poll(self.now, wall, false).apply {
                    let ApplyWork::Entry { entry, .. } = work else {
                        continue;
                    };
                    self.applier.apply(&entry, drop).unwrap();
                    self.replica.applied(entry.index);
                }
            }
        }
    }

    /// Returns the last applied index, and the size of a snapshot in bytes.
    fn log_size(&self) -> (Index, usize) {
        let mut bytes = Vec::new();
        self.applier
            .snapshot()
            .unwrap()
            .write_to(&mut bytes)
            .unwrap();
        (self.applier.applied(), bytes.len())
    }
}

pub(crate) fn ended_sessions_are_dropped_without_writes<E: Engine>() {
    let replica = member::<E>(1, 1, None, Time::ZERO);
    let applier = Applier::new(Sum::default(), replica.engine().membership().clone());
    let mut alone = SingleNode {
        replica,
        applier,
        now: Time::ZERO,
    };
    alone.advance(Duration::from_secs(5));
    let before = alone.log_size();
    for idle_max_ms in [10_000, 20_000, 30_000] {
        let open = SessionOp::Open { idle_max_ms };
        alone
            .replica
            .propose_in_session(alone.now, open, Bytes::new(), 1);
    }
    alone.advance(Duration::from_secs(5));
    let opened = alone.log_size();
    assert!(opened.1 > before.1);
    alone.advance(Duration::from_secs(3600));
    let (last, bytes) = alone.log_size();
    assert_eq!(bytes, before.1);
    // Entries are appended after 1 minute, 2 minutes, 4 minutes, and so on.
    assert!(
        last.since(opened.0) <= 6,
        "an idle log grows from {} to {last}",
        opened.0
    );
}
