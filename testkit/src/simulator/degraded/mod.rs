//! Degraded runs, in which members are slow or short of resources, and have not failed.
//!
//! A run has one [`Episode`], which degrades some members, the *victims*, until the fault phase
//! ends. Its checkers run meanwhile.
//!
//! | module | responsibility |
//! |---|---|
//! | [`cases`] | draws the plan, the kind of degradation and the victims |
//! | [`limits`] | sets the limits of the victims, and enforces them in the place of a driver |
//! | [`requests`] | clients that retry, and the time in which they must get a response |
//! | [`leadership`] | checks when leadership moves, and to which member |
//! | [`conditions`] | checks the health reports, and the backoff of copies |

mod cases;
mod conditions;
mod coverage;
mod leadership;
mod limits;
mod requests;

use std::time::Duration;

use quorate_consensus_api::{Engine, Time};
use quorate_node::AdminRequest;

pub use self::cases::DEGRADED_CASES;
use self::cases::{Case, Degradation, Scope};
use self::conditions::Conditions;
pub use self::coverage::missing_degraded_marks;
use self::leadership::Leadership;
use self::requests::Requests;
use super::run::Checked;
use super::{SimEvent, Simulation};
use crate::Random;
use crate::checkers::liveness::Bound;
use crate::cluster::MemberPosition;
use crate::kernel::network::{FrameOrder, LinkModel};
use crate::recording::Kind;

/// The start of the episode. A cluster without faults has a leader by then.
const START: Duration = Duration::from_secs(4);
/// The length of the episode. It covers an absence, the time to adapt, and a stable period.
const LENGTH: Duration = Duration::from_secs(15);
/// The downtime of a member that has to fall behind.
const ABSENCE: Duration = Duration::from_secs(3);

/// The degradation of a run, with its clients and checkers.
#[derive(Debug)]
pub(super) struct Episode {
    case: Case,
    random: Random,
    /// Whether the run has no other faults, so that the checkers of this module apply.
    is_checked: bool,
    /// Whether the victims include all members, or the leader of an engine that has a leader.
    quorum_needs_victim: bool,
    bound: Bound,
    stage: Stage,
    victims: Vec<usize>,
    /// The member that is down at first, so that it needs old entries or a snapshot.
    absent: Option<usize>,
    /// The time from which the degradation can affect requests.
    degraded_at: Time,
    /// The time at which an operator asks the leader to choose a successor.
    transfer_at: Option<Time>,
    requests: Requests,
    leadership: Leadership,
    conditions: Conditions,
}

/// The progress of an [`Episode`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// The victims are not chosen yet.
    Before,
    /// The victims get their limits at this time.
    LimitsAt(Time),
    Degraded,
}

impl<E: Engine> Simulation<E> {
    /// Turns this run into a degraded run. The nodes have not started yet.
    pub(super) fn schedule_episode(&mut self) {
        let mut random = Random::new(self.plan.seed).stream("episode", 0);
        let case = Case::of(self.plan.seed);
        for member in &mut self.members {
            case.configure(&mut member.config);
        }
        // A request that a link has reordered may wait until it times out.
        self.network.set_model(LinkModel {
            order: FrameOrder::FifoPerLane,
            ..self.faults.network.link_model()
        });
        // The episode has clients of its own.
        self.queue
            .retain(|event| !matches!(event, SimEvent::ClientRequest { client: 1.. }));
        let start = Time::ZERO + START + Duration::from_micros(random.below(1_000_000));
        self.degraded_until = Some(start + LENGTH);
        let episode = Episode {
            case,
            is_checked: self.faults.are_harmless(),
            quorum_needs_victim: match case.scope {
                Scope::Leader => E::CAPABILITIES.leader,
                Scope::All => true,
                Scope::Follower | Scope::AllFollowers => false,
            },
            bound: Bound::of(&self.members[0].config),
            stage: Stage::Before,
            victims: Vec::new(),
            absent: None,
            degraded_at: start,
            transfer_at: None,
            requests: Requests::draw(case, &mut random),
            leadership: Leadership::default(),
            conditions: Conditions::default(),
            random,
        };
        self.schedule_at(start, SimEvent::Episode(Box::new(episode)));
    }

    /// Takes the next step of the episode, sends its requests, and runs its checkers.
    pub(super) fn poll_episode(&mut self, mut episode: Box<Episode>) -> Checked {
        if self.is_recovering() {
            return Ok(());
        }
        let now = self.queue.now();
        if episode.stage == Stage::Before {
            self.begin_episode(&mut episode);
        }
        if matches!(episode.stage, Stage::LimitsAt(time) if time <= now) {
            episode.stage = Stage::Degraded;
            self.impose_limits(&mut episode)?;
        }
        if episode.transfer_at.take_if(|time| *time <= now).is_some()
            && let Some(leader) = self.leader()
        {
            episode.leadership.is_transfer_requested = true;
            self.send_admin_request(leader, AdminRequest::Transfer { to: None })?;
        }
        self.resume_slow_work();
        if episode.is_checked {
            self.check_leadership(&mut episode)?;
            self.check_conditions(&mut episode)?;
        }
        self.poll_requests(&mut episode)?;
        let wait = Duration::from_micros(episode.random.between(10_000, 90_000));
        self.queue.schedule_in(wait, SimEvent::Episode(episode));
        Ok(())
    }

    /// Chooses the victims, and stops the member that has to fall behind.
    fn begin_episode(&mut self, episode: &mut Episode) {
        let now = self.queue.now();
        let case = episode.case;
        let count = self.plan.nodes() as usize;
        let leader = self.leader().filter(|leader| *leader < count);
        (episode.victims, episode.absent) = case.draw_members(count, leader, &mut episode.random);
        episode.stage = Stage::LimitsAt(now);
        let ids: Vec<_> = episode.victims.iter().map(|at| at + 1).collect();
        self.journal.log(now, Kind::Fault, None, || {
            format!("{case:?} begins on nodes {ids:?}")
        });
        if let Some(absent) = episode.absent {
            episode.stage = Stage::LimitsAt(now + ABSENCE / 2);
            episode.degraded_at = now + ABSENCE;
            self.crash(absent, ABSENCE);
        }
        if case.has_transfer() && E::CAPABILITIES.leadership_transfer {
            let wait = Duration::from_millis(episode.random.between(2_500, 6_000));
            episode.transfer_at = Some(episode.degraded_at + wait);
        }
    }
}

impl Episode {
    /// Returns whether the members without limits are a majority of `count` members.
    fn has_healthy_majority(&self, count: usize) -> bool {
        self.victims.len() * 2 < count
    }

    /// Returns whether requests to this member must succeed in time, in a cluster of `count`.
    fn must_serve(&self, at: MemberPosition, count: usize) -> bool {
        let is_healthy = self.has_healthy_majority(count) && !self.victims.contains(&at);
        let is_absent = self.absent == Some(at);
        match self.case.kind {
            Degradation::StuckSnapshot | Degradation::Backlog => true,
            // The absent member needs a member that has room.
            Degradation::NoRoomForExport => !is_absent || is_healthy,
            // The bound allows for the links that a quorum needs.
            Degradation::ThinLinks => is_healthy || self.quorum_needs_victim,
            // Only an operator can raise the limit that keeps an entry from the absent member.
            Degradation::LoweredFrameLimit => is_healthy && !is_absent,
            _ => is_healthy,
        }
    }
}
