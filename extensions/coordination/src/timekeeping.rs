//! Background tasks that run alongside a node: [`keep_time`] advances the lease clock, and
//! [`compact_periodically`] compacts the history.
//!
//! The lease clock cannot use the node's timers, for three reasons:
//!
//! * A timer is due in log time, which may jump when wall clocks differ. A lease would then end
//!   early.
//! * Log time advances while there is no leader, and the lease clock must stand still then.
//! * A store that measures time records no log time, so a due time cannot be derived from a
//!   snapshot.
//!
//! The store's timer only ends the leases that have already expired by the lease clock.

use std::time::Duration;

use quorate_consensus_api::Index;
use quorate_node::{Node, ReadLevel};
use tokio::time::{Instant, sleep};

use crate::mutation::mutated;
use crate::{Command, LeaseClock, Store};

/// Minimum time for which history is retained.
pub(crate) const HISTORY_RETENTION: Duration = Duration::from_mins(5);
/// Read level for this member's applied state, without contacting other members.
const LOCAL_READ: ReadLevel = ReadLevel::AtLeast(Index::ZERO);

/// Advances the lease clock until the node stops. [`Coordination`](crate::Coordination) runs this
/// task for its node. Without `Coordination`, **at least one node must run it**, and preferably
/// every node. Otherwise leases do not expire on time.
///
/// ```no_run
/// # use quorate_coordination::{Store, keep_time};
/// # async fn example(node: quorate_node::Node<Store>) {
/// tokio::spawn(keep_time(node.clone()));
/// # }
/// ```
///
/// The leader advances the clock for the whole cluster, and a follower takes over if the leader
/// does not. Nothing is proposed while there are no leases. The task keeps the node alive: call
/// [`Node::shutdown`], or abort the task. Propose [`Command::MEASURE`] before the first grant, or
/// the first lease initially counts log time.
pub async fn keep_time<D: 'static>(node: Node<Store, D>) {
    let mut ticker = Ticker::default();
    let start = Instant::now();
    while node.status().stopped.is_none() {
        let clock = node
            .read_at(LOCAL_READ, Store::lease_clock)
            .await
            .unwrap_or_default();
        let leads = node.known_leader() == Some(node.id());
        match ticker.look(clock, start.elapsed(), leads) {
            // A failure means that there is no leader, and the lease clock must then stand still.
            Some(elapsed) => drop(node.propose(elapsed).await),
            None => sleep(Ticker::EVERY).await,
        }
    }
}

/// The logic of [`keep_time`] without a clock or a node, for custom state machines that contain a
/// [`Store`].
#[derive(Default, Debug)]
pub struct Ticker {
    /// The last reading of the lease clock, and the local time at which this member first saw that
    /// reading.
    seen: Option<(u64, Duration)>,
    /// The command that the last poll returned.
    proposed: Option<ProposedTick>,
}

/// A [`Command::Elapsed`], and the local time at which its wait ended.
#[derive(Clone, Copy, Debug)]
struct ProposedTick {
    since_ms: u64,
    waited_ms: u64,
    at: Duration,
}

impl ProposedTick {
    /// Returns the part of the command's latency that counts towards the next wait.
    ///
    /// A lease that was renewed while the command was in flight loses both the command's advance
    /// and this time. Its margin is one step, so the sum must not exceed one step.
    fn counted_latency(self, clock: LeaseClock, now: Duration) -> Duration {
        let advance_ms = clock.now_ms.saturating_sub(self.since_ms);
        if advance_ms == 0 || advance_ms > self.waited_ms {
            return Duration::ZERO;
        }
        now.saturating_sub(self.at)
            .min((clock.tick * 2).saturating_sub(Duration::from_millis(advance_ms)))
    }
}

impl Ticker {
    /// Polling interval. The lease clock advances at this interval while a lease is about to
    /// expire, and every 500 ms otherwise.
    pub const EVERY: Duration = Duration::from_millis(100);

    /// Polls the ticker with this member's [`Store::lease_clock`]. `now` is the member's monotonic
    /// clock, read after the store. With a leaderless engine, pass `true` for `leads` on every
    /// member.
    ///
    /// If a command is returned, propose it and poll again when the request completes. Otherwise
    /// poll again after [`EVERY`](Self::EVERY).
    pub fn look(
        &mut self,
        clock: Option<LeaseClock>,
        now: Duration,
        leads: bool,
    ) -> Option<Command> {
        if mutated("lease/wait-begins-at-each-look") {
            self.seen = None;
        }
        // If the lease clock has advanced, another member is ticking, so restart the wait.
        let seen = self.seen.take();
        let proposed = self.proposed.take();
        let clock = clock?;
        let LeaseClock { now_ms, tick } = clock;
        let latency = match proposed {
            Some(proposed) => proposed.counted_latency(clock, now),
            None => Duration::ZERO,
        };
        let (since_ms, since) = match seen {
            Some((seen_ms, seen_at)) if seen_ms == now_ms => (seen_ms, seen_at),
            _ => (now_ms, now.saturating_sub(latency)),
        };
        let waited = now.saturating_sub(since);
        // A follower waits twice as long, so it ticks only if the leader does not.
        let interval = if leads { tick } else { tick * 2 };
        if waited < interval {
            self.seen = Some((since_ms, since));
            return None;
        }
        let waited_ms = u64::try_from(waited.as_millis()).unwrap_or(u64::MAX);
        self.proposed = Some(ProposedTick {
            since_ms,
            waited_ms,
            at: now,
        });
        Some(Command::Elapsed {
            since_ms,
            waited_ms,
        })
    }
}

/// Compacts the history periodically, retaining between one and two times `retention` of changes.
pub(crate) async fn compact_periodically<D: 'static>(node: Node<Store, D>, retention: Duration) {
    let revisions = |store: &Store| (store.contents().revision(), store.contents().compacted());
    // The store's revision at the previous iteration, which is at least `retention` old.
    let mut before = None;
    while node.status().stopped.is_none() {
        sleep(retention).await;
        let Ok((newest, compacted)) = node.read_at(LOCAL_READ, revisions).await else {
            continue;
        };
        if let Some(before) = before.replace(newest)
            && before > compacted
        {
            // The command is rejected if another member has just compacted. After a failure, the
            // next iteration compacts.
            let _ = node.propose(Command::Compact(before)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;
    use crate::{Put, Revision, Transaction};

    #[test]
    fn ticker_on_follower_ticks_only_if_lease_clock_stalls() {
        let mut ticker = Ticker::default();
        let at = Duration::from_millis;
        let clock = |now_ms| {
            Some(LeaseClock {
                now_ms,
                tick: at(500),
            })
        };
        for (clock, now) in [
            (None, 0),
            (None, 2_000),
            (clock(7), 2_500),
            (clock(7), 3_000),
            (clock(9), 3_500),
        ] {
            assert_eq!(ticker.look(clock, at(now), false), None, "{now}");
        }
        assert_eq!(
            ticker.look(clock(9), at(4_500), false),
            Some(Command::Elapsed {
                since_ms: 9,
                waited_ms: 1_000
            })
        );
        assert_eq!(
            ticker.look(clock(9), at(9_000), true),
            None,
            "the wait for a leader does not count"
        );
        assert_eq!(
            ticker.look(clock(9), at(9_500), true),
            Some(Command::Elapsed {
                since_ms: 9,
                waited_ms: 500
            })
        );
    }

    #[test]
    fn ticker_counts_latency_of_its_command_up_to_one_step() {
        for (latency_ms, waited_ms) in [(300, 600), (5_000, 500)] {
            let mut ticker = Ticker::default();
            let at = Duration::from_millis;
            let clock = |now_ms| {
                Some(LeaseClock {
                    now_ms,
                    tick: at(500),
                })
            };
            ticker.look(clock(0), at(0), true);
            ticker.look(clock(0), at(500), true).unwrap();
            let early = ticker.look(clock(500), at(500 + latency_ms), true);
            let next = early.or_else(|| ticker.look(clock(500), at(800 + latency_ms), true));
            assert_eq!(
                next,
                Some(Command::Elapsed {
                    since_ms: 500,
                    waited_ms
                })
            );
        }
    }

    #[tokio::test]
    async fn periodic_compaction_advances_compacted_revision() {
        let [node] = quorate::local::cluster(Store::default).unwrap();
        let compaction = compact_periodically(node.clone(), Duration::from_millis(20));
        let written = async {
            while node
                .read(|store| store.contents().compacted())
                .await
                .unwrap()
                < Revision(5)
            {
                let put = Transaction::new().then(Put::new("a", "1"));
                node.propose(Command::Transaction(put))
                    .await
                    .unwrap()
                    .unwrap();
            }
        };
        let compacted = async {
            tokio::select! {
                () = compaction => panic!("compaction ended while the node was running"),
                () = written => {}
            }
        };
        timeout(Duration::from_secs(60), compacted)
            .await
            .expect("the history was not compacted in time");
    }
}
