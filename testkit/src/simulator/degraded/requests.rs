//! [`Requests`]: the clients of a degraded run, and the time in which they must get a response.
//!
//! * A request to a member that must serve is repeated until it succeeds, and must succeed within
//!   the [bound](crate::checkers::liveness::Bound).
//! * A member that has been receiving or restoring a snapshot for a while refuses a request at
//!   once, so that the client can ask another member.
//! * An internal command does not wait behind the queued commands of clients.

use std::time::Duration;

use quorate_consensus_api::{Engine, Time};

use super::cases::{Case, Degradation};
use super::{Episode, Stage};
use crate::Random;
use crate::checkers::{liveness, require};
use crate::cluster::{
    IN_SESSION, MemberPosition, OpId, OperationKind, OperationResult as Outcome, Violation,
};
use crate::kernel::bandwidth::Bandwidth;
use crate::simulator::Simulation;
use crate::simulator::clients::command;
use crate::simulator::run::Checked;

/// The bits of an internal command's number. Like a command of a session, it is not in the history.
const INTERNAL: OpId = IN_SESSION | IN_SESSION >> 1;
/// Number of commands that are queued ahead of an internal command.
const BACKLOG_COMMANDS: usize = 10;

/// The requests of the clients that have not succeeded yet.
#[derive(Debug)]
pub(super) struct Requests {
    pending: Vec<Request>,
    /// The size of a large command.
    large_bytes: usize,
    /// Time that a large command takes on a link that a quorum needs.
    transfer: Duration,
    /// The earliest time of the next large command or backlog.
    load_at: Time,
    /// The second command of the last backlog, until it is applied.
    backlog: Option<OpId>,
}

/// A client's request, which is retried until it succeeds.
#[derive(Clone, Copy, Debug)]
struct Request {
    at: MemberPosition,
    kind: RequestKind,
    /// The time of the first attempt.
    sent_at: Time,
    /// The current attempt.
    op: OpId,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RequestKind {
    Read,
    Write,
    LargeWrite,
}

impl Requests {
    pub(super) fn draw(case: Case, random: &mut Random) -> Self {
        // A command may exceed a frame limit without taking the path for large frames.
        let is_smaller = case.kind != Degradation::ThinLinks && random.one_in(2);
        Self {
            pending: Vec::new(),
            large_bytes: if is_smaller { 70_000 } else { 270_000 },
            transfer: Duration::ZERO,
            load_at: Time::ZERO,
            backlog: None,
        }
    }

    /// Extends the bound by the time that a large command takes at `bandwidth`.
    pub(super) const fn allow_for(&mut self, bandwidth: Bandwidth) {
        self.transfer = bandwidth.duration_of(self.large_bytes);
    }
}

impl<E: Engine> Simulation<E> {
    /// Checks and repeats the pending requests, and sends new requests.
    pub(super) fn poll_requests(&mut self, episode: &mut Episode) -> Checked {
        for request in std::mem::take(&mut episode.requests.pending) {
            self.follow_request(episode, request)?;
        }
        let now = self.queue.now();
        let at = episode.random.below(self.plan.nodes()) as usize;
        if episode.random.one_in(2) {
            let kind = episode
                .random
                .choose([RequestKind::Read, RequestKind::Write]);
            self.attempt(episode, at, kind, now)?;
        }
        if episode.case.kind == Degradation::Backlog {
            return self.poll_backlog(episode);
        }
        let wants_large = match episode.case.kind {
            Degradation::ThinLinks => {
                episode.case.includes_leader() || episode.must_serve(at, self.members.len())
            }
            // The options of a victim would not allow such a command.
            Degradation::LowFrameLimit => !episode.victims.contains(&at),
            Degradation::LoweredFrameLimit => episode.stage != Stage::Degraded,
            _ => false,
        };
        if wants_large && now >= episode.requests.load_at {
            self.attempt(episode, at, RequestKind::LargeWrite, now)?;
        }
        Ok(())
    }

    /// Sends a request, unless the member is down or has a pending request of that kind. The
    /// cluster has one large command at a time.
    fn attempt(
        &mut self,
        episode: &mut Episode,
        at: MemberPosition,
        kind: RequestKind,
        sent_at: Time,
    ) -> Checked {
        let requests = &mut episode.requests;
        let is_same = |other: &Request| {
            other.kind == kind && (other.at == at || kind == RequestKind::LargeWrite)
        };
        if !self.takes_requests(at) || requests.pending.iter().any(is_same) {
            return Ok(());
        }
        let op = match kind {
            RequestKind::Read => self.submit(at, OperationKind::READ, 0)?,
            RequestKind::Write => self.submit(at, OperationKind::Write, 100)?,
            RequestKind::LargeWrite => {
                self.submit(at, OperationKind::Write, requests.large_bytes)?
            }
        };
        self.journal.line(self.queue.now(), || {
            format!("request {op} is asked of node {}: {kind:?}", at + 1)
        });
        requests.pending.push(Request {
            at,
            kind,
            sent_at,
            op,
        });
        self.advance_replica(at)
    }

    /// Checks a request, and keeps or repeats it unless it has ended.
    fn follow_request(&mut self, episode: &mut Episode, request: Request) -> Checked {
        let now = self.queue.now();
        let Some(attempt) = self.history.get(request.op).cloned() else {
            return Ok(());
        };
        let ended_at = attempt.answered.unwrap_or(now);
        let is_large = request.kind == RequestKind::LargeWrite;
        let is_beyond_limit = is_large && episode.case.kind == Degradation::LowFrameLimit;
        let must_succeed = episode.is_checked
            && episode.must_serve(request.at, self.members.len())
            && !is_beyond_limit;
        if must_succeed {
            check_deadline(episode, request, ended_at)?;
        }
        let config = &self.members[request.at].config;
        let restoring_since = episode.conditions.restoring_since(request.at);
        if restoring_since
            .is_some_and(|since| attempt.invoked >= since + config.election_timeout_min)
        {
            require(
                ended_at <= attempt.invoked + config.heartbeat,
                "a restoring member refuses requests at once",
                || format!("node {} holds {attempt:?}", attempt.asked.0),
            )?;
            self.count("requests to a restoring member");
        }
        if is_large {
            let pause = Duration::from_millis(episode.random.between(1_000, 3_000));
            episode.requests.load_at = now + pause;
        }
        match attempt.result {
            Outcome::Open => episode.requests.pending.push(request),
            Outcome::Failed | Outcome::Unknown if must_succeed => {
                return self.attempt(episode, request.at, request.kind, request.sent_at);
            }
            Outcome::Failed if is_beyond_limit => self.count("large commands refused"),
            Outcome::Wrote(_)
                if must_succeed && is_large && !episode.requests.transfer.is_zero() =>
            {
                self.count("large commands on slow links answered by their deadline");
            }
            Outcome::Wrote(_) | Outcome::Read { .. } if must_succeed => {
                self.count("requests answered by their deadline");
            }
            _ => {}
        }
        Ok(())
    }

    /// Queues commands of clients on a victim, and then an internal command. Checks that only one
    /// entry of the clients precedes the internal command.
    fn poll_backlog(&mut self, episode: &mut Episode) -> Checked {
        let now = self.queue.now();
        let requests = &mut episode.requests;
        let Some(&at) = episode.victims.first() else {
            return Ok(());
        };
        if let Some(second) = requests.backlog.filter(|_| episode.is_checked)
            && let Some(ledger) = self.members[at].ledger()
            && let Some(position) = ledger.applied.get(&second)
        {
            let internal = ledger.applied.get(&(INTERNAL | second));
            require(
                internal.is_some_and(|internal| internal < position),
                "clients do not starve internal commands",
                || format!("command {second} is at {position:?}, the internal one at {internal:?}"),
            )?;
            requests.backlog = None;
            self.count("internal commands ahead of a backlog");
        }
        if now < requests.load_at || !self.takes_requests(at) {
            return Ok(());
        }
        requests.load_at = now + Duration::from_secs(2);
        let ops = (0..BACKLOG_COMMANDS).map(|_| self.submit(at, OperationKind::Write, 0));
        let second = ops.collect::<Result<Vec<_>, Violation>>()?[1];
        requests.backlog = Some(second);
        let member = &mut self.members[at];
        let local = member.local(now);
        if let Some(running) = &mut member.running {
            let op = INTERNAL | second;
            running
                .replica
                .propose_internal(local, None, command(op, 0)?, op);
        }
        self.advance_replica(at)
    }
}

/// Checks that a request whose current attempt has lasted until `ended_at` is still in time.
fn check_deadline(episode: &Episode, request: Request, ended_at: Time) -> Checked {
    let sent_at = request.sent_at.since(Time::ZERO);
    let degraded_at = episode.degraded_at.since(Time::ZERO);
    let deadline = episode
        .bound
        .deadline(sent_at, degraded_at, episode.requests.transfer);
    require(
        ended_at <= Time::ZERO + deadline,
        liveness::PROPERTY,
        || {
            let Request { at, kind, op, .. } = request;
            let case = episode.case;
            format!(
                "{case:?}: request {op} ({kind:?}) to node {} was sent at {sent_at:?}, and was due at {deadline:?}",
                at + 1
            )
        },
    )
}
