//! [`keep_time`] and [`keep_history`]: what has to be done beside a node while nothing else happens.

use std::time::Duration;

use consensus_api::Index;
use node::{Node, ReadLevel};
use tokio::time::{Instant, sleep};

use crate::mutation::mutated;
use crate::{Command, LeaseClock, Store};

/// How long history is kept at least.
pub(crate) const HISTORY_KEPT: Duration = Duration::from_secs(5 * 60);
/// What this member has applied.
const HERE: ReadLevel = ReadLevel::AtLeast(Index::ZERO);

/// Lets time pass for leases, as long as the node runs. [`Coordination`](crate::Coordination) does it for its node. Without that, **some node
/// needs it**, best each, or leases do not end in time:
///
/// ```no_run
/// # use quorate_coordination::{Store, keep_time};
/// # async fn example(node: node::Node<Store>) {
/// tokio::spawn(keep_time(node.clone()));
/// # }
/// ```
///
/// The leader does it for all, and another member if it does not. Without leases it does nothing. It holds the node: end that with
/// [`Node::shutdown`], or abort this task. Propose [`Command::MEASURE`] before the first grant, or that lease counts log time at first.
pub async fn keep_time<D: 'static>(node: Node<Store, D>) {
    let (mut ticker, start) = (Ticker::default(), Instant::now());
    while node.status().stopped.is_none() {
        let clock = node.read_at(HERE, Store::lease_clock).await.unwrap_or_default();
        let leads = node.known_leader() == Some(node.id());
        match ticker.look(clock, start.elapsed(), leads) {
            // If it fails there is no leader, and then no time shall pass.
            Some(elapsed) => drop(node.propose(elapsed).await),
            None => sleep(Ticker::EVERY).await,
        }
    }
}

/// The decisions of [`keep_time`], without a clock or a node: for a state machine of your own that holds a [`Store`].
#[derive(Default, Debug)]
pub struct Ticker {
    /// What the clock of leases shows, and when this member first saw that.
    seen: Option<(u64, Duration)>,
}

impl Ticker {
    /// How often a member looks at the clock of leases. Time passes so often while the end of a lease is near, else twice a second.
    pub const EVERY: Duration = Duration::from_millis(100);

    /// Looks at [`Store::lease_clock`] on this member. `now` is its monotonic clock, read after the store. With an engine that has no
    /// leader, each member `leads`.
    ///
    /// If it returns a command, propose that, and look again when the request has ended. Otherwise look again after [`EVERY`](Self::EVERY).
    pub fn look(&mut self, clock: Option<LeaseClock>, now: Duration, leads: bool) -> Option<Command> {
        if mutated("lease/wait-begins-at-each-look") {
            self.seen = None;
        }
        // If the clock has moved, another member keeps time.
        let (seen, LeaseClock { now_ms, tick }) = (self.seen.take(), clock?);
        let (since_ms, since) = seen.filter(|(seen_ms, _)| *seen_ms == now_ms).unwrap_or((now_ms, now));
        let waited = now.saturating_sub(since);
        if waited < tick * if leads { 1 } else { 2 } {
            self.seen = Some((since_ms, since));
            return None;
        }
        Some(Command::Elapsed { since_ms, waited_ms: u64::try_from(waited.as_millis()).unwrap_or(u64::MAX) })
    }
}

/// Compacts the history, so that it takes no more memory than the changes of `kept` to twice as long do.
pub(crate) async fn keep_history<D: 'static>(node: Node<Store, D>, kept: Duration) {
    let revisions = |store: &Store| (store.contents().revision(), store.contents().compacted());
    let mut before = None;
    while node.status().stopped.is_none() {
        sleep(kept).await;
        let Ok((newest, compacted)) = node.read_at(HERE, revisions).await else { continue };
        if let Some(before) = before.replace(newest).filter(|before| *before > compacted) {
            // If another member did it just now, this one is refused. If it fails, the next one does it.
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
    fn a_follower_measures_time_only_while_the_clock_of_leases_stands_still() {
        let (mut ticker, at) = (Ticker::default(), Duration::from_millis);
        let clock = |now_ms| Some(LeaseClock { now_ms, tick: at(500) });
        for (clock, now) in
            [(None, 0), (None, 2_000), (clock(7), 2_500), (clock(7), 3_000), (clock(9), 3_500)]
        {
            assert_eq!(ticker.look(clock, at(now), false), None, "{now}");
        }
        assert_eq!(
            ticker.look(clock(9), at(4_500), false),
            Some(Command::Elapsed { since_ms: 9, waited_ms: 1_000 })
        );
        assert_eq!(ticker.look(clock(9), at(9_000), true), None, "the wait for a leader does not count");
        assert_eq!(
            ticker.look(clock(9), at(9_500), true),
            Some(Command::Elapsed { since_ms: 9, waited_ms: 500 })
        );
    }

    #[tokio::test]
    async fn the_history_does_not_grow_for_ever() {
        let [node] = quorate::local::cluster(Store::default).unwrap();
        let kept = keep_history(node.clone(), Duration::from_millis(20));
        let written = async {
            while node.read(|store| store.contents().compacted()).await.unwrap() < Revision(5) {
                let put = Transaction::new().then(Put::new("a", "1"));
                node.propose(Command::Transaction(put)).await.unwrap().unwrap();
            }
        };
        let compacted = async {
            tokio::select! {
                () = kept => panic!("the node runs"),
                () = written => {}
            }
        };
        timeout(Duration::from_secs(60), compacted).await.expect("it is compacted");
    }
}
