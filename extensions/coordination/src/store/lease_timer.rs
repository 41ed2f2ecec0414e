//! [`LeaseTimer`]: ends each lease as soon as its TTL has passed on a member's monotonic clock.
//!
//! The store's replicated [lease clock](crate::LeaseClock) alone ends a lease after 1.1 × TTL, and
//! loses time during elections and stalls. A `LeaseTimer` measures each lease separately instead,
//! from the moment at which its member first sees the last renewal. That moment is after the holder
//! sent the renewal, so the lease never ends early. Every member measures, so a new leader
//! continues without a loss. [`Command::Expire`] spares a lease that was renewed in the meantime,
//! so the command may be delayed or repeated.
//!
//! Holders cannot renew while the cluster stalls. After a stall, no lease ends for [`GRACE`]. A
//! stall that is longer than an election does not count at all.
//!
//! | name | clock |
//! |---|---|
//! | `now` | the member's monotonic clock |
//! | `counted_now`, deadlines | `now` without the stalls that do not count |
//! | `clock_ms` | the lease clock, which each log entry advances by at most `STEP_MAX_MS` |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::command::Command;
use crate::lease_id::LeaseId;
use crate::revision::Revision;
use crate::store::Store;
use crate::store::leases::{Leases, STEP_MAX_MS};

/// Time after the TTL at which the leader ends a lease. It covers the delivery of the renewal's
/// response, and some clock drift.
const LEADER_DELAY: Duration = Duration::from_millis(100);
/// Time after the TTL at which a follower ends a lease. A leader that has restarted knows the time
/// of a renewal less precisely.
const FOLLOWER_DELAY: Duration = Duration::from_millis(400);
/// Time without progress from which the cluster counts as stalled. A working cluster advances the
/// lease clock twice as often.
const STALL: Duration = Duration::from_millis(1200);
/// The longest stall that counts towards a TTL.
const COUNTED_STALL_MAX: Duration = Duration::from_secs(5);
/// Time that holders have for renewing after a stall.
const GRACE: Duration = Duration::from_secs(2);
/// Maximum number of leases in a [`Command::Expire`].
const LEASES_PER_COMMAND_MAX: usize = 500;
/// Number of obsolete deadlines that are tolerated, in addition to one for each lease.
const OBSOLETE_MIN: usize = 1024;

/// Ends leases within a second of their TTL, for servers whose clients expect etcd's timing. Run it
/// on every member, beside a [`Ticker`](crate::Ticker).
///
/// The timer leaves no margin for a clock that runs fast, which the guard [`Lease`](crate::Lease)
/// relies on. So [`Coordination`](crate::Coordination) does not use the timer. All members must be
/// able to decode [`Command::Expire`].
#[derive(Default, Debug)]
pub struct LeaseTimer {
    /// The end of each renewal's TTL, by serial number. The member's store numbers all grants and
    /// renewals in the order in which it applies them.
    deadlines: BTreeMap<u64, Duration>,
    /// The entries of `deadlines`, ordered by time.
    queue: BTreeSet<(Duration, u64)>,
    /// The lowest serial number that has no deadline yet.
    unmeasured_from: u64,
    /// The last progress, and the local time at which this member first saw that progress.
    progress: Option<(Progress, Duration)>,
    /// Total duration of the stalls that do not count.
    uncounted: Duration,
    /// The local time before which no lease ends.
    grace_until: Duration,
}

/// The values that show that the cluster applies commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Progress {
    clock_ms: u64,
    revision: Revision,
    next_serial: u64,
}

impl LeaseTimer {
    /// Polls the timer with this member's store. `now` is the member's monotonic clock, read after
    /// the store. With a leaderless engine, pass `true` for `leads` on every member.
    ///
    /// If a command is returned, propose it and poll again once it is applied. Otherwise poll again
    /// after [`Ticker::EVERY`](crate::Ticker::EVERY).
    pub fn poll(&mut self, store: &Store, now: Duration, leads: bool) -> Option<Command> {
        let leases = &store.leases;
        if leases.len() == 0 || !leases.is_monotonic() {
            *self = Self::default();
            return None;
        }
        self.record_progress(store, now);
        let counted_now = now.saturating_sub(self.uncounted);
        self.record_renewals(leases, counted_now);
        if self.is_stalled(now) || now < self.grace_until {
            return None;
        }
        let due_until =
            counted_now.checked_sub(if leads { LEADER_DELAY } else { FOLLOWER_DELAY })?;
        let expired = self.due(leases, due_until);
        (!expired.is_empty()).then_some(Command::Expire {
            read_at_ms: leases.clock_ms,
            leases: expired,
        })
    }

    /// Returns the remaining TTL of `lease` in `store`, or `None` if the timer does not know that
    /// time.
    pub fn remaining(&self, store: &Store, lease: LeaseId, now: Duration) -> Option<Duration> {
        let deadline = self.deadlines.get(&store.leases.get(lease)?.serial)?;
        (!self.is_stalled(now)).then(|| deadline.saturating_sub(now.saturating_sub(self.uncounted)))
    }

    /// Returns true if this member has seen no progress for longer than `STALL`.
    fn is_stalled(&self, now: Duration) -> bool {
        self.progress
            .is_some_and(|(_, seen_at)| now.saturating_sub(seen_at) > STALL)
    }

    /// Records whether the cluster has applied commands since the last poll, and accounts for a
    /// stall that has ended.
    fn record_progress(&mut self, store: &Store, now: Duration) {
        let clock_ms = store.leases.clock_ms;
        let next_serial = store.leases.next_serial;
        let current = Progress {
            clock_ms,
            revision: store.contents.revision(),
            next_serial,
        };
        if let Some((last, seen_at)) = self.progress {
            if last == current {
                return;
            }
            let gap = now.saturating_sub(seen_at);
            if gap > STALL {
                self.grace_until = now + GRACE;
            }
            if gap > COUNTED_STALL_MAX {
                self.uncounted += gap;
            }
            // A lease clock that has outrun the local clock shows that the member is catching up
            // with its log. So the renewals that it has seen are older than they seemed.
            let advance_ms = clock_ms.saturating_sub(last.clock_ms + 2 * STEP_MAX_MS);
            if Duration::from_millis(advance_ms) > gap {
                self.measure_all_again();
            }
        }
        self.progress = Some((current, now));
    }

    /// Makes the next call of `record_renewals` visit all renewals, which can only bring their
    /// deadlines forward.
    fn measure_all_again(&mut self) {
        self.unmeasured_from = 0;
    }

    /// Sets a deadline for each grant and renewal since the last poll.
    fn record_renewals(&mut self, leases: &Leases, counted_now: Duration) {
        for (serial, lease) in leases.renewals_from(self.unmeasured_from) {
            // The lease clock never gains more than one step on real time.
            let age_ms = leases
                .clock_ms
                .saturating_sub(leases.renewed_at_ms(lease) + STEP_MAX_MS);
            let measured = counted_now
                + Duration::from_millis((lease.ttl_seconds * 1000).saturating_sub(age_ms));
            let deadline = self.deadlines.entry(serial).or_insert(measured);
            self.queue.remove(&(*deadline, serial));
            *deadline = measured.min(*deadline);
            self.queue.insert((*deadline, serial));
        }
        self.unmeasured_from = leases.next_serial;
        if self.deadlines.len() > 2 * leases.len() + OBSOLETE_MIN {
            self.deadlines
                .retain(|serial, _| leases.by_serial(*serial).is_some());
            self.queue
                .retain(|(_, serial)| self.deadlines.contains_key(serial));
        }
    }

    /// Returns the leases whose deadline is at or before `until`. Forgets the deadlines of renewals
    /// that were superseded.
    fn due(&mut self, leases: &Leases, until: Duration) -> Vec<LeaseId> {
        let mut due = Vec::new();
        let mut obsolete = Vec::new();
        for &(deadline, serial) in self.queue.range(..=(until, u64::MAX)) {
            match leases.by_serial(serial) {
                Some(_) if due.len() == LEASES_PER_COMMAND_MAX => break,
                // Until the lease clock has advanced, the command could not tell this renewal from
                // a later renewal.
                Some(lease) if !leases.is_renewed_before(lease, leases.clock_ms) => {}
                Some(lease) => due.push(lease),
                None => obsolete.push((deadline, serial)),
            }
        }
        for (deadline, serial) in obsolete {
            self.queue.remove(&(deadline, serial));
            self.deadlines.remove(&serial);
        }
        due
    }
}
