//! [`Run`]: the main loop of a simulation, and the liveness checks of the recovery phase.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use quorate_consensus_api::{Engine, NodeId, Role, Time};

use super::{Plan, Report, SimEvent, Simulation, Violation, Workload, mix, position};
use crate::checkers::Enabled;
use crate::cluster::{Disk, Medium};
use crate::kernel::journal::Journal;
use crate::recording::{Kind, Recording};

/// The result of a step of the simulation, after which the checkers have run.
pub(crate) type Checked = Result<(), Violation>;

/// The violation that ended a run, and the report up to that point.
type Failed = Box<(Violation, Report)>;

/// Simulated time in which all requests must get responses and all replicas must converge, once
/// faults have stopped. It covers request timeouts, two elections and a snapshot transfer.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which clients keep sending requests in the recovery phase.
const RECOVERY_REQUEST_TIME: Duration = Duration::from_secs(6);
/// Maximum number of events in the recovery phase. It detects a livelock.
const RECOVERY_STEPS_MAX: u64 = 2_000_000;
/// Time in which a leader must be elected once faults have stopped, in multiples of the longest
/// election timeout.
const LEADER_TIMEOUTS: u32 = 10;
/// Number of log lines that a run keeps.
const JOURNAL_LINES_MAX: usize = 200;

/// A builder that configures and executes one run.
///
/// ```no_run
/// # use quorate_testkit::simulator::{Medium, Plan, Run};
/// # fn of<E: quorate_consensus_api::Engine, M: Medium>(plan: Plan, medium: impl Fn(u64) -> M + 'static) {
/// let ran = Run::of(plan).on(move |_, seed| medium(seed)).logging().go::<E>();
/// # }
/// ```
pub struct Run {
    plan: Plan,
    disks: Box<dyn FnMut(NodeId, u64) -> Disk>,
    watch: Enabled,
    workload: Option<Box<dyn Workload>>,
    is_degraded: bool,
    rolls_back: bool,
    lines_max: usize,
    /// The last lines of the run's log. Filled by [`go`](Self::go) if [`logging`](Self::logging)
    /// was called.
    pub journal: Vec<String>,
    /// The recording of the run. Filled by [`go`](Self::go) if [`recording`](Self::recording) was
    /// called.
    pub recorded: Option<Recording>,
}

impl Run {
    /// Prepares a run of `plan` on model disks.
    pub fn of(plan: Plan) -> Self {
        let disks = Box::new(|_, _| Disk::default());
        let watch = Enabled::default();
        let workload = None;
        Self {
            plan,
            disks,
            watch,
            workload,
            is_degraded: false,
            rolls_back: false,
            lines_max: 0,
            journal: Vec::new(),
            recorded: None,
        }
    }

    /// Runs on real logs instead of model disks. `make` is called once for each node, with the
    /// node's id and a seed.
    #[must_use]
    pub fn on<M: Medium>(mut self, mut make: impl FnMut(NodeId, u64) -> M + 'static) -> Self {
        self.disks = Box::new(move |node, seed| Disk::on(make(node, seed)));
        self
    }

    /// Runs your own state machine on each node. The workload's clients send the requests. A
    /// workload serves a single run.
    #[must_use]
    pub fn serving(mut self, workload: impl Workload + 'static) -> Self {
        self.workload = Some(Box::new(workload));
        self
    }

    /// Makes some members slow or short of resources for the last 15 simulated seconds of the fault
    /// phase. The seed selects a [case](super::DEGRADED_CASES), such as a leader with a stuck state
    /// machine. A [`Workload`] is not supported.
    ///
    /// Most plans of [`Plan::degraded`] have no other faults. In such a run, requests to the
    /// healthy members must succeed in time, and only the degradation may move leadership. So the
    /// engines must have no options that move leadership.
    #[must_use]
    pub const fn degraded(mut self) -> Self {
        self.is_degraded = true;
        self
    }

    /// Ends the run with a rollback of whole disks to images from the fault phase. One disk is rolled
    /// back, and its node must stop. In a plan without snapshots all other disks are, and the node with
    /// the replaced entries must stop.
    ///
    /// The rollback needs three or more model disks. It is left out if the run has changed its
    /// members or lost a disk. A [`Workload`] is not supported.
    #[must_use]
    pub const fn rolling_back(mut self) -> Self {
        self.rolls_back = true;
        self
    }

    /// Enables only the checker with this name, one of [`CHECKERS`](crate::checkers::CHECKERS).
    #[must_use]
    pub const fn watched_by(mut self, checker: &'static str) -> Self {
        self.watch = Enabled::Only(checker);
        self
    }

    /// Keeps the last lines of the run's log in [`journal`](Self::journal).
    #[must_use]
    pub const fn logging(mut self) -> Self {
        self.lines_max = JOURNAL_LINES_MAX;
        self
    }

    /// Records the run into `into`, which keeps the newest events. Recording does not change the
    /// run.
    #[must_use]
    pub fn recording(mut self, into: Recording) -> Self {
        self.recorded = Some(into);
        self
    }

    /// Runs the plan to its end, with the engine's default options.
    ///
    /// # Errors
    /// The first [`Violation`], with the report up to that point.
    pub fn go<E: Engine>(&mut self) -> Result<Report, Failed> {
        self.go_with::<E>(|_| E::Options::default())
    }

    /// Runs the plan to its end. `engine` is called once for each node, and returns the options of
    /// that node's engine.
    ///
    /// # Errors
    /// The first [`Violation`], with the report up to that point.
    pub fn go_with<E: Engine>(
        &mut self,
        mut engine: impl FnMut(NodeId) -> E::Options,
    ) -> Result<Report, Failed> {
        let mut simulation =
            Simulation::<E>::new(&self.plan, &mut self.disks, &mut engine, self.watch);
        simulation.journal = Journal::new(self.lines_max, false);
        if let Some(recording) = self.recorded.take() {
            simulation
                .journal
                .start_recording(recording, quorate_node::low_level::describe::<E::Message>);
        }
        match self.workload.take() {
            Some(workload) => simulation.serve(workload),
            None => simulation.draw_initial_state(),
        }
        if self.is_degraded {
            simulation.schedule_episode();
        }
        if self.rolls_back {
            simulation.schedule_images();
        }
        // Engines assert their invariants, so a panic counts as a violation.
        let caught_result = catch_unwind(AssertUnwindSafe(|| simulation.run_phases()));
        let ended = caught_result.unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            let what = text.unwrap_or_else(|| "a panic without a message".to_owned());
            Err(Violation {
                property: "an assertion",
                what,
            })
        });
        if let Err(Violation { property, what }) = &ended {
            let now = simulation.queue.now();
            let node = simulation.current_node;
            simulation
                .journal
                .violation(now, node, || format!("{property}: {what}"));
        }
        let mut report = std::mem::take(&mut simulation.report);
        report.simulated = simulation.queue.elapsed();
        report.network = simulation.network.counts;
        for (what, count) in simulation
            .workload
            .iter()
            .flat_map(|workload| workload.counts())
        {
            *report.counts.entry(what).or_default() += count;
        }
        self.journal = simulation.journal.last_lines(usize::MAX).cloned().collect();
        self.recorded = simulation.journal.take_recording();
        ended
            .map(|()| report.clone())
            .map_err(|violation| Box::new((violation, report)))
    }
}

/// Runs a plan to its end, on model disks.
///
/// # Errors
/// The first [`Violation`], with the report up to that point.
pub fn run<E: Engine>(plan: Plan) -> Result<Report, Failed> {
    Run::of(plan).go::<E>()
}

impl<E: Engine> Simulation<E> {
    fn run_phases(&mut self) -> Checked {
        let end = self.degraded_until.unwrap_or(Time::MAX);
        while self.report.steps < self.plan.steps && self.queue.now() < end {
            self.step()?;
            self.take_images_if_due();
        }
        self.start_recovery()?;
        let requests_until = self.queue.now() + RECOVERY_REQUEST_TIME;
        let until = self.queue.now() + RECOVERY_TIMEOUT;
        while self.queue.now() < requests_until {
            self.step()?;
            self.check_leader()?;
        }
        let is_request = |event: &SimEvent| {
            matches!(
                event,
                SimEvent::ClientRequest { .. } | SimEvent::SessionRequest { .. }
            )
        };
        self.queue.retain(|event| !is_request(event));
        self.close_workload();
        while self.queue.now() < until && (self.outstanding().is_some() || !self.has_converged()) {
            self.step()?;
            self.check_leader()?;
        }
        self.outstanding().map_or_else(|| self.check_end(), Err)?;
        self.check_rollback()
    }

    pub(super) fn step(&mut self) -> Checked {
        let Some((_, event)) = self.queue.pop() else {
            let what = "the queue is empty".to_owned();
            return Err(Violation {
                property: "the event queue is never empty",
                what,
            });
        };
        self.report.steps += 1;
        if self.report.steps > self.plan.steps + RECOVERY_STEPS_MAX {
            let what = format!("{RECOVERY_STEPS_MAX} events since faults stopped");
            return Err(Violation {
                property: "the recovery phase has no livelock",
                what,
            });
        }
        self.report.trace = mix(self.report.trace, self.queue.now().0);
        self.current_node = match &event {
            SimEvent::Frame(packet) => Some(packet.to),
            SimEvent::Node { node, .. } | SimEvent::Restart { node } => Some(*node),
            _ => None,
        };
        match event {
            SimEvent::Frame(packet) => match self.paused_until(packet.to) {
                Some(until) => self.schedule_at(until, SimEvent::Frame(packet)),
                None => self.deliver(packet)?,
            },
            SimEvent::Node {
                node,
                incarnation,
                what,
            } => match self.paused_until(node) {
                Some(until) => self.schedule_at(
                    until,
                    SimEvent::Node {
                        node,
                        incarnation,
                        what,
                    },
                ),
                None => self.handle_node_event(node, incarnation, what)?,
            },
            SimEvent::ClientRequest { client } => self.send_request(client)?,
            SimEvent::SessionRequest { client } => self.next_session_request(client)?,
            SimEvent::SessionRetry { request_id } => self.send_session_request(request_id)?,
            SimEvent::Turn { is_closing } => self.turn(is_closing)?,
            SimEvent::AdminRequest { transfer } => self.administer(transfer)?,
            SimEvent::Readmit { node } => self.readmit(node)?,
            SimEvent::Retire { node, request_id } => self.retire(node, request_id),
            SimEvent::Retry { write } => self.request(write, 1)?,
            SimEvent::GiveUp { op } => self.give_up(op),
            SimEvent::Restart { node } => self.restart(node)?,
            SimEvent::Heal => {
                self.network.heal();
                self.journal.log(self.queue.now(), Kind::Heal, None, || {
                    "the partition heals".to_owned()
                });
            }
            SimEvent::Episode(episode) => self.poll_episode(episode)?,
            SimEvent::Down { node, peer } => self.peer_down(node, peer)?,
            SimEvent::Reconnect { a, b } => self.reconnect(a, b)?,
            SimEvent::Fault(fault) => self.inject(fault)?,
        }
        self.workload
            .as_ref()
            .and_then(|workload| workload.violation())
            .map_or(Ok(()), Err)
    }

    /// Returns the end of the node's pause, if the node is paused.
    fn paused_until(&self, node: NodeId) -> Option<Time> {
        let until = self.members[position(node)].paused_until;
        (until > self.queue.now()).then_some(until)
    }

    /// Checks that a leader is elected soon after faults stop, if the engine has leaders.
    fn check_leader(&mut self) -> Checked {
        let Some(since) = self
            .schedule
            .stopped_at()
            .filter(|_| E::CAPABILITIES.leader && self.report.led_after.is_none())
        else {
            return Ok(());
        };
        let waited = self.queue.elapsed().saturating_sub(since);
        let leads = |member: &super::Member<E>| {
            member
                .engine()
                .is_some_and(|engine| engine.standing().role == Role::Leader)
        };
        if self.members.iter().any(leads) {
            self.report.led_after = Some(waited);
            return Ok(());
        }
        let timeouts = self
            .members
            .iter()
            .map(|member| member.config.election_timeout_max);
        let limit = timeouts.max().unwrap_or_default() * LEADER_TIMEOUTS;
        if waited <= limit {
            return Ok(());
        }
        let property = "there is a leader within ten election timeouts once faults stop";
        Err(Violation {
            property,
            what: format!("no leader {limit:?} later"),
        })
    }

    /// Returns whether the cluster has converged:
    ///
    /// * Every request has a response.
    /// * A leader (without leaders, any proposer) has committed its whole log, and no node has ever
    ///   committed more.
    /// * No membership change is in progress.
    /// * All members have applied that log, and have the same state.
    fn has_converged(&self) -> bool {
        let leading = self.members.iter().filter_map(|member| {
            let status = member.engine()?.standing();
            let decides = matches!(status.role, Role::Leader | Role::Peer);
            let decided = decides && status.commit == status.last;
            decided.then_some((status.generation, status.commit, member.id))
        });
        let leading = leading.max();
        let membership = leading
            .and_then(|(.., node)| Some(self.members[position(node)].engine()?.membership()));
        let Some(((_, upto, _), membership)) = leading.zip(membership) else {
            return false;
        };
        if upto < self.committed {
            return false;
        }
        // A member that lost its disk does not count until the membership records its new disk.
        let is_excluded = |member: &super::Member<E>| {
            let known = membership.store(member.id);
            member.is_down_permanently || member.wiped && known.is_some() && known != member.store()
        };
        let takes_part =
            |member: &&super::Member<E>| !is_excluded(member) && membership.contains(member.id);
        let mut states = self
            .members
            .iter()
            .filter(takes_part)
            .map(|member| member.state_at(upto));
        let first = states.next().flatten();
        let answered = self.history.open() == 0
            && self.sessions.is_idle()
            && self.admin_requests.open().count() == 0;
        answered && !membership.is_joint() && first.is_some() && states.all(|state| state == first)
    }

    fn check_end(&mut self) -> Checked {
        self.current_node = None;
        let violated = |property, what| Err(Violation { property, what });
        if self.history.open() > 0 {
            let open: Vec<_> = self
                .history
                .operations()
                .filter(|(_, it)| it.answered.is_none())
                .take(3)
                .collect();
            let what = format!("{} are open: {open:?}", self.history.open());
            return violated("every request is answered", what);
        }
        if let Some(open) = self.admin_requests.open().next() {
            return violated("every admin request is answered", format!("{open:?}"));
        }
        if !self.has_converged() {
            let status = |member: &super::Member<E>| {
                let running = member.running.as_ref()?;
                let engine = running.replica.engine();
                Some((
                    engine.standing(),
                    engine.membership().clone(),
                    running.replica.warnings().last().cloned(),
                ))
            };
            let statuses: Vec<_> = self.members.iter().map(status).collect();
            return violated(
                "replicas converge once faults stop",
                format!("{statuses:?}"),
            );
        }
        let Self {
            history,
            sessions,
            admin_requests,
            members,
            ..
        } = self;
        self.checkers.check_at_end(
            history,
            sessions,
            admin_requests,
            members,
            &mut self.report.checks,
        )
    }
}
