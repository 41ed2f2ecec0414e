//! [`Surplus`]: thrifty replication (Moraru, Andersen, Kaminsky 2013, "There Is More Consensus in Egalitarian Parliaments"). The
//! followers that a quorum does not need get their messages in batches.
//!
//! While quorums answer in quick succession, each entry costs every follower a wake-up, a sync and an answer, and the leader two system
//! calls; a round of reads costs the same but for the sync. So the leader sends at once only to the quickest followers. To the engine,
//! an entry that waits for the others looks like one that is being read from disk: it asks again when it is told so, and then for all
//! that came meanwhile. Messages are only delayed, as any network may do, so safety depends on nothing here.
//!
//! The groups of a host share packets and syncs. But each entry costs each follower two turns of its task, so they are thrifty while
//! their host is busy. Their batches leave with the heartbeats, which wake all members anyway.

use std::cmp::Reverse;
use std::time::Duration;

use consensus_api::{Engine, EntryRange, Event, Index, NodeId, Time, Timing};

use crate::replica::Replica;
use crate::replica::outputs::OutgoingFrame;

/// A larger entry is worth a frame of its own, and its memory is shared instead of copied.
const ENTRY_BYTES_MAX: usize = 32 << 10;
/// So many bytes wait at most.
const BATCH_BYTES_MAX: usize = 64 << 10;
/// No spell begins within this time of a follower's request.
const SUSPENSION: Duration = Duration::from_millis(100);
/// After a spell in which the quickest followers were never enough, the pause doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(16);

/// When a leader is thrifty, and how much.
#[derive(Clone, Copy, Debug)]
struct Pace {
    /// So many answers of a quorum within `run_time` begin a spell of thrift.
    run_quorums: u32,
    run_time: Duration,
    /// After a spell all followers get each message at once again, which shows who is the quickest now.
    spell: Duration,
    /// How long a message waits at most.
    delay_max: Duration,
}

impl Pace {
    /// Of a node by itself.
    const ALONE: Self = Self {
        run_quorums: 16,
        run_time: Duration::from_millis(64),
        spell: Duration::from_millis(500),
        delay_max: Duration::from_millis(8),
    };

    /// Of a group on a busy host. The next heartbeat comes before the longest delay is over, so that a batch sets no timer.
    fn hosted(timing: Timing) -> Self {
        let delay_max = timing.heartbeat.max(timing.election_timeout_min / 4);
        Self { run_quorums: 2, run_time: timing.heartbeat, spell: delay_max * 16, delay_max }
    }
}

/// What a quorum has answered.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Answered {
    #[default]
    Entries,
    Reads,
}

/// The followers that get their messages in batches, and what waits for them.
#[derive(Default, Debug)]
pub(crate) struct Surplus {
    followers: Vec<NodeId>,
    spell_ends: Time,
    /// Quorums count towards a run from then on.
    counts_from: Time,
    /// When the run began, and its quorums.
    run: (Time, u32),
    /// What the last quorum answered.
    answered: Answered,
    /// The sender of the message that the engine is handling.
    pub(crate) sender: Option<NodeId>,
    /// The last write of this node's log was durable at once, as in memory. Followers with such a log have no syncs to save.
    is_log_instant: bool,
    /// Follows a spell that fails. Zero once the quickest followers were enough.
    pause: Duration,
    batch: Option<Batch>,
    /// The followers for which the engine has requested entries of the batch.
    waiting: Vec<NodeId>,
    /// Its messages without entries.
    frames: Vec<OutgoingFrame>,
    /// Entries up to here have waited already.
    released: Index,
    /// A batch has left since the host last asked.
    has_sent: bool,
}

/// What is known of the messages that wait.
#[derive(Clone, Copy, Debug)]
struct Batch {
    began: Time,
    due: Time,
    bytes: usize,
    /// The first entry among them.
    first: Option<Index>,
    /// Whether a quorum has answered since they began to wait.
    has_quorum: bool,
}

impl Surplus {
    /// When the messages that wait are sent.
    pub(crate) fn deadline(&self) -> Time {
        self.batch.map_or(Time::MAX, |batch| batch.due)
    }

    /// Whether no message waits.
    pub(crate) const fn is_idle(&self) -> bool {
        self.batch.is_none()
    }

    /// So many bytes more are part of the batch, if there is one.
    pub(crate) fn grow(&mut self, now: Time, bytes: usize) {
        if let Some(batch) = &mut self.batch {
            batch.bytes += bytes;
            if batch.bytes >= BATCH_BYTES_MAX {
                batch.due = now;
            }
        }
    }

    /// All followers get their messages at once, for a while: one has clients, who wait until it has applied, or is unreachable.
    pub(crate) fn suspend(&mut self, now: Time) {
        (self.spell_ends, self.counts_from) = (now, now + self.pause.max(SUSPENSION));
        self.hurry(now);
    }

    fn hurry(&mut self, now: Time) {
        if let Some(batch) = &mut self.batch {
            batch.due = now;
        }
    }

    /// Counts the answer of a quorum. Returns whether it completes a run.
    fn completes_run(&mut self, (now, pace): (Time, Pace), answered: Answered) -> bool {
        self.answered = answered;
        if let Some(batch) = &mut self.batch {
            batch.has_quorum = true;
        }
        if now < self.counts_from || answered == Answered::Entries && self.is_log_instant {
            return false;
        }
        let (began, quorums) = self.run;
        self.run = if now.since(began) <= pace.run_time { (began, quorums + 1) } else { (now, 1) };
        self.run.1 >= pace.run_quorums
    }

    /// Begins a spell. These followers are not needed.
    fn begin_spell(&mut self, (now, pace): (Time, Pace), followers: Vec<NodeId>) {
        self.followers = followers;
        self.hurry(now); // what waits may be for a follower that is now among the quickest
        self.spell_ends = now + pace.spell;
        // By then the last batch is acknowledged, so that all followers compete on equal terms.
        (self.counts_from, self.run) = (self.spell_ends + 2 * pace.delay_max, (now, 0));
    }

    #[inline]
    fn includes(&self, now: Time, follower: NodeId) -> bool {
        now < self.spell_ends && self.followers.contains(&follower)
    }

    fn batch(&mut self, (now, pace): (Time, Pace)) -> &mut Batch {
        self.batch.get_or_insert(Batch {
            began: now,
            due: now + pace.delay_max,
            bytes: 0,
            first: None,
            has_quorum: false,
        })
    }

    /// Lets the newest entry wait for a follower that has all before it. Returns whether it does.
    fn hold_entry(
        &mut self,
        (now, pace): (Time, Pace),
        follower: NodeId,
        index: Index,
        bytes: usize,
    ) -> bool {
        if index <= self.released || bytes > ENTRY_BYTES_MAX {
            return false;
        }
        if let first @ None = &mut self.batch((now, pace)).first {
            *first = Some(index);
            self.grow(now, bytes);
        }
        if !self.waiting.contains(&follower) {
            self.waiting.push(follower);
        }
        true
    }

    fn hold_frame(&mut self, (now, pace): (Time, Pace), frame: OutgoingFrame) {
        self.batch((now, pace));
        self.grow(now, frame.frame.len());
        self.frames.push(frame);
    }

    /// Ends the wait of the batch, with the entries up to `last`. If it has waited long enough to tell, and the quickest followers were not enough,
    /// the spell ends.
    fn release(&mut self, (now, pace): (Time, Pace), commit: Index, last: Index) {
        let Some(batch) = self.batch.take() else { return };
        (self.released, self.has_sent) = (last, true);
        if batch.first.map_or(batch.has_quorum, |first| commit >= first) {
            self.pause = Duration::ZERO;
        } else if now < self.spell_ends && now.since(batch.began) >= pace.delay_max.min(pace.run_time / 2) {
            (self.spell_ends, self.counts_from) = (now, now + self.pause);
            self.pause = (self.pause * 2).max(pace.run_time).min(PAUSE_MAX);
        }
    }
}

impl<E: Engine, P, R> Replica<E, P, R> {
    /// See [`NodeConfig::thrifty`](crate::NodeConfig::thrifty). On at first.
    pub(crate) const fn set_thrifty(&mut self, is_thrifty: bool) {
        self.cx.is_thrifty = is_thrifty;
    }

    /// The log has got a batch, and has said whether that is durable already.
    #[inline]
    pub(crate) fn note_submission(&mut self) {
        self.cx.surplus.is_log_instant = !self.is_writing();
    }

    /// Whether a batch has left since the last call.
    pub(crate) fn has_served_surplus(&mut self) -> bool {
        std::mem::take(&mut self.cx.surplus.has_sent)
    }

    #[inline]
    fn pace(&self) -> (Time, Pace) {
        (self.cx.now, if self.cx.is_hosted { Pace::hosted(self.cx.options.timing) } else { Pace::ALONE })
    }

    /// A quorum has answered. On a host only entries count, and only while it is busy.
    #[inline]
    pub(super) fn count_quorum(&mut self, answered: Answered) {
        if E::CAPABILITIES.leader
            && self.cx.leads()
            && self.cx.is_thrifty
            && (!self.cx.is_hosted || self.cx.economy.is_on && answered == Answered::Entries)
            && (self.cx.surplus.completes_run(self.pace(), answered) || self.is_overtaken())
        {
            self.choose_surplus();
        }
    }

    /// Whether a follower that got its batch has completed the quorum. On a host, another wait would cost another heartbeat.
    #[inline]
    fn is_overtaken(&self) -> bool {
        self.cx.is_hosted && self.cx.surplus.sender.is_some_and(|sender| self.is_surplus(sender))
    }

    /// The quickest followers are those whose logs are ahead; for reads, the one whose answer has just completed the quorum. Among equals
    /// the next members after this one come first, so that the leaders of many groups do not all choose the same host.
    #[cold]
    fn choose_surplus(&mut self) {
        let (pace, me) = (self.pace(), self.cx.identity.node);
        let (engine, surplus, mut followers) = (&self.engine, &mut self.cx.surplus, Vec::new());
        engine.progress(&mut followers);
        followers.retain(|follower| engine.membership().is_voter(follower.peer));
        if surplus.answered == Answered::Reads && followers.len() > 2 {
            surplus.run.1 = 0; // of several, it is not known which were the quickest
            return;
        }
        followers.sort_by_key(|follower| {
            let has_confirmed = Some(follower.peer) == surplus.sender;
            (Reverse((has_confirmed, follower.matched)), follower.peer.0.wrapping_sub(me.0))
        });
        // Even a leader that commits alone keeps one follower up to date.
        let needed = engine.commit_quorum().max(2) - 1;
        surplus.begin_spell(pace, followers.iter().skip(needed).map(|follower| follower.peer).collect());
    }

    /// Whether messages to this member may wait. None does while members change or leadership is transferred.
    #[inline]
    fn is_surplus(&self, member: NodeId) -> bool {
        let Self { cx, members, .. } = self;
        cx.surplus.includes(cx.now, member)
            && cx.leads()
            && members.is_steady()
            && (!cx.is_hosted || cx.economy.is_on)
    }

    /// Whether these entries wait, to be sent with later ones. A follower that lacks more than the newest entry gets them at once.
    #[inline]
    pub(super) fn delays_entries(&mut self, to: NodeId, range: EntryRange) -> bool {
        if !self.is_surplus(to) || range.first != self.cx.standing.last {
            return false;
        }
        let Some(entry) = self.log.cache.get(range.first) else { return false };
        self.cx.surplus.hold_entry(self.pace(), to, entry.index, entry.record_len())
    }

    /// Lets the frame wait that the engine has just sent to this member, if it probably asks for a round of reads.
    #[inline]
    pub(super) fn delay_frame(&mut self, to: NodeId) {
        if self.cx.surplus.answered == Answered::Reads
            && self.is_surplus(to)
            && let Some(frame) = self.cx.frames.pop()
        {
            self.cx.surplus.hold_frame(self.pace(), frame);
        }
    }

    /// Ends the wait if it is due, a group of a host has just sent its heartbeats, the members are about to change, or the cache could
    /// drop the entries.
    #[inline]
    pub(super) fn serve_surplus(&mut self, has_ticked: bool) {
        if let Some(batch) = &self.cx.surplus.batch
            && (self.cx.now >= batch.due
                || has_ticked && self.cx.is_hosted
                || !self.members.is_steady()
                || batch.bytes > self.log.cache.bytes_max() / 2)
        {
            self.send_to_surplus();
        }
    }

    /// Sends the frames that have waited, and has the engine request the entries again.
    #[cold]
    pub(super) fn send_to_surplus(&mut self) {
        let pace = self.pace();
        let Self { cx, log, .. } = self;
        if let Some(first) = cx.surplus.batch.and_then(|batch| batch.first) {
            log.cache.prefetch_from(first);
        }
        cx.surplus.release(pace, log.commit, cx.standing.last);
        cx.frames.append(&mut cx.surplus.frames);
        for to in std::mem::take(&mut cx.surplus.waiting) {
            self.step(Event::Loaded { to });
        }
        if self.cx.economy.is_on {
            self.evict_sent();
        }
    }
}
