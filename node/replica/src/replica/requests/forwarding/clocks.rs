//! Members exchange what their clocks show, and go by the majority: see [`Timekeeper`].

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use consensus_api::{
    Commands, Entry, EntryKind, Generation, Index, LogTime, Membership, NodeId, Role, SessionId, SessionOp,
    Time, record,
};

use crate::message::peer_message::{ClockMessage, PeerMessage};
use crate::replica::context::Context;
use crate::replica::requests::forwarding::timekeeper::Timekeeper;

/// Heartbeats between two questions to the voters what their clocks show.
const ASKED_EVERY: u32 = 20;
/// Ended sessions are dropped only when an entry is written. Without clients' writes the leader writes one after so many milliseconds,
/// then after twice as many, and so on: no session is held for more than twice the time it may be idle.
const HELD_MS: u64 = 60_000;
/// By then the last session has ended: none may be idle for more than a week.
const HELD_MS_MAX: u64 = 14 * 24 * 3_600_000;
/// A leader whose wall clock is wrong asks another member to lead. If that fails it asks again after so many of the longest election
/// timeouts, then after twice as many, and so on, with at most [`ASKED_LESS_MAX`] doublings.
const ASKED_AGAIN_AFTER: u32 = 10;
const ASKED_LESS_MAX: u32 = 10;
/// An entry keeps the time that its proposer gave it, if it is off by no more than this, in milliseconds.
const AGREES_MS: u64 = 1_000;

/// What this member knows of clocks, and when it asks again.
#[derive(Default, Debug)]
pub(crate) struct Clocks {
    keeper: Timekeeper,
    ask_at: Time,
    /// The last generation that this member led and has asked for.
    asked_for: Generation,
    /// Set while this member's own wall clock is wrong.
    wrong: Option<Wrong>,
    quiet: Quiet,
}

/// Since when no client has written, by log time, and after how long an entry is written all the same.
#[derive(Clone, Copy, Default, Debug)]
struct Quiet {
    since: LogTime,
    wait_ms: u64,
    /// Without sessions no such entry is needed.
    has_sessions: bool,
}

/// What a member has done about its wrong wall clock. It hands over leadership once. If elected again it stays: log time does not follow
/// its clock.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Wrong {
    /// Attempts to hand over leadership. Nothing is written meanwhile, so it asks ever more rarely.
    asked: u32,
    ask_at: Time,
    has_handed_over: bool,
}

impl Clocks {
    /// The log time, by the clocks of a majority. `None` after a start, while missing voters may change it and have time to answer.
    pub(crate) fn log_time(&self, now: Time) -> Option<LogTime> {
        self.keeper.time(now).filter(|_| self.keeper.is_known(now))
    }

    /// The log has reached this time, according to an entry or a snapshot.
    pub(crate) fn pass(&mut self, now: Time, time: LogTime) {
        self.keeper.passes(now, time);
    }

    /// Advances log time, and asks the other voters for their clocks when due. It settles `patience` after a majority has answered.
    /// Returns whether this node is to write an entry that only advances log time.
    #[inline]
    pub(crate) fn exchange(
        &mut self,
        members: &Membership,
        (patience, may_have_sessions): (Duration, bool),
        cx: &mut Context,
    ) -> bool {
        self.keeper.advance((cx.now, cx.wall), members, cx.identity.node, patience);
        if cx.now < self.ask_at && !(cx.leads() && self.asked_for < cx.standing.generation) {
            return false;
        }
        self.ask(members, cx);
        self.is_time_tick_due(members, may_have_sessions, cx)
    }

    #[cold]
    fn ask(&mut self, members: &Membership, cx: &mut Context) {
        let (node, incarnation) = (cx.identity.node, cx.identity.incarnation);
        self.asked_for = cx.standing.generation;
        let others = members.voters().iter().copied().filter(|voter| *voter != node);
        let is_over = self.keeper.is_settled(cx.now) || self.keeper.has_prompt_reports(others.clone());
        self.ask_at = cx.now + cx.options.heartbeat * if is_over { ASKED_EVERY } else { 1 };
        for voter in others {
            cx.send(voter, PeerMessage::Clocks(ClockMessage::Query { incarnation, asked: cx.now }));
        }
    }

    /// The state machine is given this entry.
    pub(crate) fn pass_entry(&mut self, now: Time, entry: &Entry) {
        self.pass(now, entry.time);
        if is_time_tick(entry) {
            self.quiet.wait_ms = entry.time.millis_since(self.quiet.since).saturating_mul(2);
        } else if entry.kind.has_commands() {
            let has_sessions = self.quiet.has_sessions || entry.kind == EntryKind::Sessions;
            self.quiet = Quiet { since: entry.time, wait_ms: HELD_MS, has_sessions };
        }
    }

    /// Sessions end by log time, which only entries advance. If no client writes, the leader (or first voter) does, ever more rarely.
    #[cold]
    fn is_time_tick_due(&mut self, members: &Membership, may_have_sessions: bool, cx: &Context) -> bool {
        let Some(time) = self.log_time(cx.now) else { return false };
        let is_first = || members.voters().first() == Some(&cx.identity.node);
        let writes = cx.leads() || cx.standing.role == Role::Peer && is_first();
        let quiet = &mut self.quiet;
        if quiet.since == LogTime::ZERO {
            *quiet = Quiet { since: time, wait_ms: HELD_MS, has_sessions: may_have_sessions };
        }
        let is_needed = quiet.has_sessions && quiet.wait_ms <= HELD_MS_MAX;
        let is_due = writes && is_needed && time.millis_since(quiet.since) >= quiet.wait_ms;
        if is_due {
            quiet.wait_ms = quiet.wait_ms.saturating_mul(2);
        }
        is_due
    }

    /// Another member asks for this member's clocks, or reports its own. A member of the first release reports that it cannot. Returns
    /// whether that member is to lead, because its clock is right and this one's is wrong. Never if this one cannot hand over.
    pub(crate) fn hear(
        &mut self,
        (from, message): (NodeId, ClockMessage),
        members: &Membership,
        can_hand_over: bool,
        cx: &mut Context,
    ) -> bool {
        match message {
            ClockMessage::Query { incarnation, asked } => {
                let reading = self.keeper.reading(cx.now, cx.wall);
                cx.send(from, PeerMessage::Clocks(ClockMessage::Reading { incarnation, asked, reading }));
                false
            }
            // An earlier incarnation asked by another monotonic clock.
            ClockMessage::Reading { incarnation, asked, .. }
                if incarnation != cx.identity.incarnation || asked > cx.now =>
            {
                false
            }
            ClockMessage::Reading { asked, reading, .. } => {
                self.keeper.hear(from, asked, cx.now, reading);
                let errors = self.keeper.errors((cx.now, cx.wall), members, from);
                let is_other_right = self.judge_own(errors, cx);
                is_other_right && self.asks_another_to_lead(can_hand_over, cx)
            }
        }
    }

    /// Reports if this member's own wall clock is wrong. `errors` are those of its own and of another member's clock. Returns whether the
    /// other one is right.
    fn judge_own(&mut self, errors: Option<(i64, i64)>, cx: &mut Context) -> bool {
        let Some((ahead_ms, other_ahead_ms)) = errors else { return false };
        let (off, off_max) = (Duration::from_millis(ahead_ms.unsigned_abs()), cx.options.clock_ahead_max);
        match self.wrong {
            None if off > off_max => {
                let (seconds, where_to) = (off.as_secs(), if ahead_ms > 0 { "ahead of" } else { "behind" });
                cx.note(format!(
                    "this node's wall clock is {seconds} s {where_to} those of the other members; set it right, \
                     and see that it is kept so (NTP). The log goes by theirs"
                ));
                self.wrong = Some(Wrong::default());
            }
            Some(_) if off <= off_max / 2 => {
                cx.note("this node's wall clock agrees with those of the other members again".to_owned());
                self.wrong = None;
            }
            _ => {}
        }
        Duration::from_millis(other_ahead_ms.unsigned_abs()) <= off_max / 2
    }

    /// Whether this node leads, its clock is wrong, and it has not asked another to lead just now.
    fn asks_another_to_lead(&mut self, can_hand_over: bool, cx: &Context) -> bool {
        let Some(wrong) = self.wrong.as_mut().filter(|wrong| !wrong.has_handed_over) else { return false };
        if !cx.leads() {
            wrong.has_handed_over = wrong.asked > 0;
            return false;
        }
        let asks = can_hand_over && cx.now >= wrong.ask_at;
        if asks {
            let pause = ASKED_AGAIN_AFTER << wrong.asked.min(ASKED_LESS_MAX);
            wrong.ask_at = cx.now + cx.options.election_timeout_max.saturating_mul(pause);
            wrong.asked = wrong.asked.saturating_add(1);
        }
        asks
    }
}

/// Only advances log time: it closes a session that never existed. Members of the first release then end expired sessions, too.
pub(crate) fn time_tick() -> Bytes {
    let mut body = BytesMut::new();
    // It is small, so it fits.
    let _ = Commands::push_in_session(&mut body, &NO_SESSION, &[]);
    body.freeze()
}

const NO_SESSION: SessionOp = SessionOp::Close { session: SessionId { index: Index::ZERO, offset: 0 } };

pub(crate) fn is_time_tick(entry: &Entry) -> bool {
    entry.kind == EntryKind::Sessions && entry.count == 1 && entry.body == time_tick()
}

/// The entry, with the time at which it is placed in the log unless its own is close enough.
pub(crate) fn timed(mut entry: Entry, time: LogTime) -> Entry {
    if entry.time.0.abs_diff(time.0) > AGREES_MS {
        entry.time = time;
        entry.checksum = record::checksum(&entry);
    }
    entry
}
