//! [`FaultyRoute`]: a route that duplicates and delays commands, drops responses, and crashes the
//! process between any two commands.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, pending};
use quorate_consensus_api::{GroupId, NodeId, Time};
use quorate_partitions::{Error, Span};
use quorate_testkit::Random;
use quorate_testkit::hosts::Process;

use super::turn_host::SimulatedTurnHost;
use crate::protocol::{Answer, Command, Query, Reply, Resolution, Step};
use crate::route::{Freshness, Route, TurnHost};
use crate::{Table, TableConfig};

/// A fault that is injected into one command.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum CommandFault {
    /// The command is held back, and its sender gets an unknown outcome.
    Delay,
    Repeat,
    LoseResponse,
    CrashBefore,
    CrashAfter,
}

impl CommandFault {
    pub(super) const ALL: [Self; 5] = [
        Self::Delay,
        Self::Repeat,
        Self::LoseResponse,
        Self::CrashBefore,
        Self::CrashAfter,
    ];
}

/// The two-phase commit phase to which a command belongs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Phase {
    Prepare,
    Decide,
    Finish,
}

impl Phase {
    pub(super) const ALL: [Self; 3] = [Self::Prepare, Self::Decide, Self::Finish];

    fn is_in(
        self,
        Command {
            step, resolutions, ..
        }: &Command,
    ) -> bool {
        match self {
            Self::Prepare => matches!(step, Step::Prepare { .. } | Step::PrepareIf { .. }),
            Self::Decide => {
                matches!(step, Step::Commit { prepared, .. } | Step::CommitIf { prepared, .. } if !prepared.is_empty())
            }
            Self::Finish => resolutions
                .iter()
                .any(|resolution| matches!(resolution, Resolution::Finish { .. })),
        }
    }
}

/// A mechanism that the random runs must reach.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Mechanism {
    RangeLock,
    /// A commit that validates a value from the previous turn.
    InheritedValue,
    /// A turn on a key in a secondary partition.
    TicketInPrepare,
    TicketExpiry,
    Hold,
    /// A collection for the memory limit of a host.
    Trim,
    /// A commit that a host runs for a remote table.
    HostedCommit,
    /// Such a commit whose response is lost.
    SilentTurnHost,
    /// A query in which a transaction reads several keys.
    BatchedRead,
}

impl Mechanism {
    pub(super) const ALL: [Self; 9] = [
        Self::RangeLock,
        Self::InheritedValue,
        Self::TicketInPrepare,
        Self::TicketExpiry,
        Self::Hold,
        Self::Trim,
        Self::HostedCommit,
        Self::SilentTurnHost,
        Self::BatchedRead,
    ];

    fn is_in(self, Command { step, limits, .. }: &Command) -> bool {
        match (self, step) {
            (Self::RangeLock, Step::PrepareIf { conditions, .. }) => !conditions.ranges.is_empty(),
            (Self::InheritedValue, Step::CommitIf { conditions, .. }) => {
                !conditions.values.is_empty()
            }
            (Self::TicketInPrepare, Step::PrepareIf { conditions, .. }) => {
                !conditions.tickets.is_empty()
            }
            (Self::TicketExpiry, Step::ExpireTickets { .. })
            | (Self::Hold, Step::ScopedHold { .. }) => true,
            (Self::Trim, _) => limits.history_bytes_max < TableConfig::default().history_bytes_max,
            _ => false,
        }
    }
}

type Script = Box<dyn FnMut(&Command) -> Option<CommandFault> + Send>;

/// Fault settings and statistics, shared by the routes of all processes.
#[derive(Default)]
pub(super) struct CommandFaults {
    /// Delayed commands that are still in flight, including those of crashed processes.
    pub(super) late: Vec<Command>,
    /// On average, one in this many commands gets a fault.
    pub(super) one_in: u64,
    /// On average, one in this many faults is a crash.
    pub(super) crashes_one_in: u64,
    /// If set, chooses the faults instead of the random generator.
    pub(super) script: Option<Script>,
    /// Number of commands that the tables have sent.
    pub(super) sent: usize,
    /// The primary key of the last multi-partition transaction that sent a `Prepare` or a `Commit`.
    pub(super) last_primary: Option<Bytes>,
    /// The random faults injected so far, by phase.
    pub(super) injected: BTreeSet<(Phase, CommandFault)>,
    pub(super) mechanisms: BTreeSet<Mechanism>,
    /// If true, commands of version 1 are refused, as by a group that has a member of version 0.
    pub(super) is_version_0: bool,
    /// Number of commands that were refused for their version.
    pub(super) refused: usize,
    /// Time that each query takes in addition.
    pub(super) query_delay: Duration,
    /// Number of keys that the tables have requested from any replica, in their newest versions.
    pub(super) keys_read: usize,
}

/// A wrapper that injects faults into the commands of one process.
#[derive(Clone)]
pub(super) struct FaultyRoute {
    pub(super) route: Arc<dyn Route>,
    pub(super) process: Process,
    pub(super) command_faults: Arc<Mutex<CommandFaults>>,
    pub(super) random: Arc<Mutex<Random>>,
    /// If set, this is the route of a remote table, which waits for contended keys in the queues of
    /// this table.
    pub(super) turn_host: Option<Table>,
}

impl FaultyRoute {
    fn choose_fault(&self, command: &Command) -> Option<CommandFault> {
        let mut command_faults = self.command_faults.lock().unwrap();
        let mut random = self.random.lock().unwrap();
        command_faults.sent += 1;
        command_faults
            .mechanisms
            .extend(Mechanism::ALL.into_iter().filter(|it| it.is_in(command)));
        if let Step::Prepare { attempt, .. }
        | Step::PrepareIf { attempt, .. }
        | Step::Commit { attempt, .. }
        | Step::CommitIf { attempt, .. } = &command.step
            && (Phase::Prepare.is_in(command) || Phase::Decide.is_in(command))
        {
            command_faults.last_primary = Some(attempt.name.primary.clone());
        }
        if let Some(script) = &mut command_faults.script {
            return script(command);
        }
        let kinds: &[CommandFault] = if random.one_in(command_faults.crashes_one_in) {
            &[CommandFault::CrashBefore, CommandFault::CrashAfter]
        } else {
            &[
                CommandFault::Delay,
                CommandFault::Repeat,
                CommandFault::Repeat,
                CommandFault::LoseResponse,
            ]
        };
        let fault = random
            .pick(kinds)
            .copied()
            .filter(|_| random.one_in(command_faults.one_in))?;
        let phases = Phase::ALL.into_iter().filter(|phase| phase.is_in(command));
        command_faults
            .injected
            .extend(phases.map(|phase| (phase, fault)));
        Some(fault)
    }

    /// Returns a table on this route that waits for contended keys in the queues of `host`, as a
    /// remote table does.
    pub(super) fn remote_table(&self, host: &Table, seed: u64) -> Table {
        let route = Self {
            turn_host: Some(host.clone()),
            ..self.clone()
        };
        let config = host.coordinator().config().clone().seed(Some(seed));
        Table::start(Box::new(route), Arc::new(self.process.clock()), config).unwrap()
    }

    async fn crash(&self) {
        self.process
            .exit("the process crashes during a transaction");
        pending::<()>().await;
    }

    /// Delivers the delayed commands at random times, unless a script is set.
    pub(super) async fn deliver_late(self, gap_max: Duration) {
        loop {
            let (gap, position) = {
                let mut random = self.random.lock().unwrap();
                (
                    random.below(gap_max.as_micros() as u64),
                    random.next() as usize,
                )
            };
            self.process.sleep(Duration::from_micros(gap)).await;
            let command = {
                let mut command_faults = self.command_faults.lock().unwrap();
                let position = position
                    .checked_rem(command_faults.late.len())
                    .filter(|_| command_faults.script.is_none());
                position.map(|position| command_faults.late.swap_remove(position))
            };
            if let Some(command) = command {
                let route = self.route.clone();
                tokio::spawn(async move { route.propose(command, Time::MAX).await });
            }
        }
    }
}

impl Route for FaultyRoute {
    fn group_of(&self, key: &[u8]) -> Option<GroupId> {
        self.route.group_of(key)
    }

    fn span_of(&self, key: &[u8]) -> Option<Span> {
        self.route.span_of(key)
    }

    fn hosted(&self) -> Option<(NodeId, Vec<Bytes>)> {
        self.route.hosted().filter(|_| self.turn_host.is_none())
    }

    fn led(&self) -> Vec<Bytes> {
        if self.turn_host.is_none() {
            self.route.led()
        } else {
            Vec::new()
        }
    }

    fn turn_host(&self, _: &[u8]) -> Option<Arc<dyn TurnHost>> {
        Some(Arc::new(SimulatedTurnHost {
            host: self.turn_host.clone()?,
            route: self.clone(),
        }))
    }

    fn propose(&self, command: Command, deadline: Time) -> BoxFuture<'_, Result<Reply, Error>> {
        if command.step.version() > 0 && self.command_faults.lock().unwrap().is_version_0 {
            self.command_faults.lock().unwrap().refused += 1;
            return async {
                Err(Error::Refused {
                    reason: "the command needs version 1".into(),
                })
            }
            .boxed();
        }
        let Some(fault) = self.choose_fault(&command) else {
            return self.route.propose(command, deadline);
        };
        async move {
            let delay = |command| self.command_faults.lock().unwrap().late.push(command);
            match fault {
                CommandFault::Delay => delay(command),
                CommandFault::Repeat => {
                    let reply = self.route.propose(command.clone(), deadline).await;
                    // Partitions guarantee that a rejected command is never applied later.
                    // A name from the future gets no record, and relies on that.
                    if reply
                        .as_ref()
                        .is_ok_and(|reply| !matches!(reply, Reply::ClockAhead(_)))
                    {
                        delay(command);
                    }
                    return reply;
                }
                CommandFault::LoseResponse => drop(self.route.propose(command, deadline).await),
                CommandFault::CrashBefore => self.crash().await,
                CommandFault::CrashAfter => {
                    let _ = self.route.propose(command, deadline).await;
                    self.crash().await;
                }
            }
            Err(Error::OutcomeUnknown {
                reason: format!("{fault:?}"),
            })
        }
        .boxed()
    }

    fn query(
        &self,
        query: Query,
        freshness: Freshness,
        deadline: Time,
    ) -> BoxFuture<'_, Result<Answer, Error>> {
        let mut command_faults = self.command_faults.lock().unwrap();
        if let (Query::Read { keys, moment: None }, Freshness::Any) = (&query, freshness) {
            command_faults.keys_read += keys.len();
            if keys.len() > 1 {
                command_faults.mechanisms.insert(Mechanism::BatchedRead);
            }
        }
        let delay = command_faults.query_delay;
        async move {
            if !delay.is_zero() {
                self.process.sleep(delay).await;
            }
            self.route.query(query, freshness, deadline).await
        }
        .boxed()
    }
}
