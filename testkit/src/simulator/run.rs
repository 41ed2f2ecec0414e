//! A run from beginning to end.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use consensus_api::{Engine, NodeId, Role, Time};

use super::{Happening, Plan, Report, Simulation, Violation, Workload, mix, position};
use crate::checkers::Watch;
use crate::cluster::{Disk, Medium};
use crate::kernel::journal::Journal;
use crate::recording::{Kind, Recording};

pub(crate) type Checked = Result<(), Violation>;

/// The violation with which a run failed, and the report up to there.
type Failed = Box<(Violation, Report)>;

/// After faults stop, so much simulated time is allowed until all requests are answered and all replicas agree: request
/// deadlines, two elections, a snapshot transfer.
const CALM_MAX: Duration = Duration::from_secs(60);
/// Requests are made for so long in the second phase.
const CALM_ASKS: Duration = Duration::from_secs(6);
/// The most events of this second phase: no node may keep itself busy for ever.
const CALM_STEPS_MAX: u64 = 2_000_000;
/// After faults stop, there is a leader within so many of the longest election timeouts.
const LEADER_TIMEOUTS: u32 = 10;
/// The last lines of a run that are kept.
const JOURNAL_LINES_MAX: usize = 200;

/// How a plan is run, with options.
///
/// ```no_run
/// # use quorate_testkit::simulator::{Medium, Plan, Run};
/// # fn of<E: consensus_api::Engine, M: Medium>(plan: Plan, medium: impl Fn(u64) -> M + 'static) {
/// let ran = Run::of(plan).on(move |_, seed| medium(seed)).telling().go::<E>();
/// # }
/// ```
pub struct Run {
    plan: Plan,
    disks: Box<dyn FnMut(NodeId, u64) -> Disk>,
    watch: Watch,
    workload: Option<Box<dyn Workload>>,
    lines_max: usize,
    /// The last lines of what happened, once it has.
    pub told: Vec<String>,
    /// What happened, once it has, if the run was [recording](Self::recording).
    pub recorded: Option<Recording>,
}

impl Run {
    /// A plan, on disks that are a model.
    pub fn of(plan: Plan) -> Self {
        let disks = Box::new(|_, _| Disk::default());
        let (watch, workload) = (Watch::default(), None);
        Self { plan, disks, watch, workload, lines_max: 0, told: Vec::new(), recorded: None }
    }

    /// On disks of these media: each node's is made once, of its number and a seed.
    #[must_use]
    pub fn on<M: Medium>(mut self, mut make: impl FnMut(NodeId, u64) -> M + 'static) -> Self {
        self.disks = Box::new(move |node, seed| Disk::on(make(node, seed)));
        self
    }

    /// With a state machine of yours on each node. Its clients make the requests. It serves one run.
    #[must_use]
    pub fn serving(mut self, workload: impl Workload + 'static) -> Self {
        self.workload = Some(Box::new(workload));
        self
    }

    /// With one checker only, by its name (of [`CHECKERS`](crate::checkers::CHECKERS)).
    #[must_use]
    pub const fn watched_by(mut self, checker: &'static str) -> Self {
        self.watch = Watch::only(checker);
        self
    }

    /// Keeps a log of what happened.
    #[must_use]
    pub const fn telling(mut self) -> Self {
        self.lines_max = JOURNAL_LINES_MAX;
        self
    }

    /// Recording what happens: as much of the end as this recording keeps. That changes nothing of the run.
    #[must_use]
    pub fn recording(mut self, into: Recording) -> Self {
        self.recorded = Some(into);
        self
    }

    /// Runs the plan to its end.
    ///
    /// # Errors
    /// The [`Violation`] of the first property that did not hold, with the report up to there.
    pub fn go<E: Engine>(&mut self) -> Result<Report, Failed> {
        self.go_with::<E>(|_| E::Options::default())
    }

    /// Runs the plan to its end, on engines with these options: those of each node are asked for once.
    ///
    /// # Errors
    /// As for [`go`](Self::go).
    pub fn go_with<E: Engine>(
        &mut self,
        mut engine: impl FnMut(NodeId) -> E::Options,
    ) -> Result<Report, Failed> {
        let mut simulation = Simulation::<E>::new(&self.plan, &mut self.disks, &mut engine, self.watch);
        simulation.journal = Journal::new(self.lines_max, false);
        if let Some(recording) = self.recorded.take() {
            simulation.journal.start_recording(recording, node::describe::<E::Message>);
        }
        match self.workload.take() {
            Some(workload) => simulation.serve(workload),
            None => simulation.draw_initial_state(),
        }
        // An engine's own invariants are asserts: a panic is a violation like any other.
        let ran = catch_unwind(AssertUnwindSafe(|| simulation.run_through()));
        let ended = ran.unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            let what = text.unwrap_or_else(|| "a panic without a message".to_owned());
            Err(Violation { property: "an assertion", what })
        });
        if let Err(Violation { property, what }) = &ended {
            let (now, node) = (simulation.queue.now(), simulation.current_node);
            simulation.journal.violation(now, node, || format!("{property}: {what}"));
        }
        let mut report = std::mem::take(&mut simulation.report);
        report.simulated = simulation.queue.elapsed();
        report.network = simulation.network.counts;
        for (what, count) in simulation.workload.iter().flat_map(|workload| workload.counts()) {
            *report.counts.entry(what).or_default() += count;
        }
        self.told = simulation.journal.last_lines(usize::MAX).cloned().collect();
        self.recorded = simulation.journal.take_recording();
        ended.map(|()| report.clone()).map_err(|violation| Box::new((violation, report)))
    }
}

/// Runs a plan to its end, on disks that are a model.
///
/// # Errors
/// The [`Violation`] of the first property that did not hold, with the report up to there.
pub fn run<E: Engine>(plan: Plan) -> Result<Report, Failed> {
    Run::of(plan).go::<E>()
}

impl<E: Engine> Simulation<E> {
    fn run_through(&mut self) -> Checked {
        while self.report.steps < self.plan.steps {
            self.step()?;
        }
        self.be_calm()?;
        let (asks_until, until) = (self.queue.now() + CALM_ASKS, self.queue.now() + CALM_MAX);
        while self.queue.now() < asks_until {
            self.step()?;
            self.check_leader()?;
        }
        let asks = |happening: &Happening| {
            matches!(happening, Happening::Ask { .. } | Happening::AskInSession { .. })
        };
        self.queue.retain(|happening| !asks(happening));
        self.close_workload();
        while self.queue.now() < until && (self.outstanding().is_some() || !self.is_alike()) {
            self.step()?;
            self.check_leader()?;
        }
        self.outstanding().map_or_else(|| self.check_end(), Err)
    }

    fn step(&mut self) -> Checked {
        let Some((_, happening)) = self.queue.pop() else {
            let what = "the queue is empty".to_owned();
            return Err(Violation { property: "something always happens", what });
        };
        self.report.steps += 1;
        if self.report.steps > self.plan.steps + CALM_STEPS_MAX {
            let what = format!("{CALM_STEPS_MAX} events since faults stopped");
            return Err(Violation { property: "events do not multiply without end", what });
        }
        self.report.trace = mix(self.report.trace, self.queue.now().0);
        self.current_node = match &happening {
            Happening::Frame(packet) => Some(packet.to),
            Happening::To { node, .. } | Happening::Restart { node } => Some(*node),
            _ => None,
        };
        match happening {
            Happening::Frame(packet) => match self.frozen(packet.to) {
                Some(until) => self.at(until, Happening::Frame(packet)),
                None => self.deliver(packet)?,
            },
            Happening::To { node, incarnation, what } => match self.frozen(node) {
                Some(until) => self.at(until, Happening::To { node, incarnation, what }),
                None => self.own(node, incarnation, what)?,
            },
            Happening::Ask { client } => self.ask(client)?,
            Happening::AskInSession { client } => self.ask_in_session(client)?,
            Happening::AskFor { ticket } => self.ask_for(ticket)?,
            Happening::Turn { is_closing } => self.turn(is_closing)?,
            Happening::Administer { transfer } => self.administer(transfer)?,
            Happening::Readmit { node } => self.readmit(node)?,
            Happening::Retire { node, ticket } => self.retire(node, ticket),
            Happening::Again { write } => self.request(write, 1)?,
            Happening::GiveUp { op } => self.give_up(op),
            Happening::Restart { node } => self.restart(node)?,
            Happening::Heal => {
                self.network.heal();
                self.journal.log(self.queue.now(), Kind::Heal, None, || "the network is whole".to_owned());
            }
            Happening::Reconnect { a, b } => self.reconnect(a, b)?,
            Happening::Strike(strike) => self.strike(strike)?,
        }
        self.workload.as_ref().and_then(|workload| workload.violation()).map_or(Ok(()), Err)
    }

    /// Until when a node is frozen, if it is.
    fn frozen(&self, node: NodeId) -> Option<Time> {
        let until = self.members[position(node)].paused_until;
        (until > self.queue.now()).then_some(until)
    }

    /// Once faults have stopped there is soon a leader, if the engine has leaders.
    fn check_leader(&mut self) -> Checked {
        let Some(since) =
            self.schedule.stopped_at().filter(|_| E::CAPABILITIES.leader && self.report.led_after.is_none())
        else {
            return Ok(());
        };
        let waited = self.queue.elapsed().saturating_sub(since);
        let leads = |member: &super::Member<E>| {
            member.engine().is_some_and(|engine| engine.standing().role == Role::Leader)
        };
        if self.members.iter().any(leads) {
            self.report.led_after = Some(waited);
            return Ok(());
        }
        let timeouts = self.members.iter().map(|member| member.config.election_timeout_max);
        let limit = timeouts.max().unwrap_or_default() * LEADER_TIMEOUTS;
        if waited <= limit {
            return Ok(());
        }
        let property = "there is a leader within ten election timeouts once faults stop";
        Err(Violation { property, what: format!("no leader {limit:?} later") })
    }

    /// Whether everything is answered, a leader (or, without leaders, any member that proposes) has committed all of its
    /// log, and that is all that anybody ever committed, no change of its membership is under way, and all members have applied that log and hold the same.
    fn is_alike(&self) -> bool {
        let leading = self.members.iter().filter_map(|member| {
            let standing = member.engine()?.standing();
            let decides = matches!(standing.role, Role::Leader | Role::Peer);
            let decided = decides && standing.commit == standing.last;
            decided.then_some((standing.generation, standing.commit, member.id))
        });
        let leading = leading.max();
        let membership =
            leading.and_then(|(.., node)| Some(self.members[position(node)].engine()?.membership()));
        let Some(((_, upto, _), membership)) = leading.zip(membership) else { return false };
        if upto < self.committed {
            return false;
        }
        // A member that lost its disk does not count until its new disk is recorded.
        let is_out = |member: &super::Member<E>| {
            let known = membership.store(member.id);
            member.lost || member.wiped && known.is_some() && known != member.store()
        };
        let takes_part = |member: &&super::Member<E>| !is_out(member) && membership.contains(member.id);
        let mut states = self.members.iter().filter(takes_part).map(|member| member.state_at(upto));
        let first = states.next().flatten();
        let answered =
            self.history.open() == 0 && self.numbered.is_idle() && self.admin_requests.open().count() == 0;
        answered && !membership.is_joint() && first.is_some() && states.all(|state| state == first)
    }

    fn check_end(&mut self) -> Checked {
        self.current_node = None;
        let violated = |property, what| Err(Violation { property, what });
        if self.history.open() > 0 {
            let open: Vec<_> =
                self.history.operations().filter(|(_, it)| it.answered.is_none()).take(3).collect();
            let what = format!("{} are open: {open:?}", self.history.open());
            return violated("every request is answered", what);
        }
        if let Some(open) = self.admin_requests.open().next() {
            return violated("every admin request is answered", format!("{open:?}"));
        }
        if !self.is_alike() {
            let standing = |member: &super::Member<E>| {
                let running = member.running.as_ref()?;
                let engine = running.replica.engine();
                Some((
                    engine.standing(),
                    engine.membership().clone(),
                    running.replica.notes().last().cloned(),
                ))
            };
            let standings: Vec<_> = self.members.iter().map(standing).collect();
            return violated("replicas converge once faults stop", format!("{standings:?}"));
        }
        let Self { history, numbered, admin_requests, members, .. } = self;
        self.checkers.ended(history, numbered, admin_requests, members, &mut self.report.checks)
    }
}
