//! The rows of the table, grouped by the cluster that runs them.

use std::time::Duration;

use clap::ValueEnum;

use crate::job::{Kind, Operation};

const LOOPBACK: Duration = Duration::ZERO;
const DISTANT: Duration = Duration::from_millis(60);

/// A part of the table.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Part {
    /// Commands, queries, events and transactions
    Requests,
    /// The operator's commands
    Operator,
    /// The encoding of snapshots, and the system calls that a write needs
    References,
}

/// A cluster, and the rows that are measured on it.
pub(crate) struct Scenario {
    pub(crate) part: Part,
    pub(crate) kind: Kind,
    pub(crate) is_multi_thread: bool,
    /// The round trip between any two members. The callers are on the first member's machine.
    pub(crate) round_trip: Duration,
    /// The size of the state that is written first.
    pub(crate) megabytes: usize,
    pub(crate) has_baseline: bool,
    /// The operation and the [load](crate::job::Job::load) of each row.
    pub(crate) cases: Vec<(Operation, usize)>,
}

impl Scenario {
    fn requests(kind: Kind, round_trip: Duration, cases: &[(Operation, usize)]) -> Self {
        Self {
            part: Part::Requests,
            kind,
            is_multi_thread: true,
            round_trip,
            megabytes: 0,
            has_baseline: true,
            cases: cases.to_vec(),
        }
    }

    fn on_current_thread(self) -> Self {
        Self {
            is_multi_thread: false,
            ..self
        }
    }

    /// Returns the labels of a row.
    pub(crate) fn labels(&self, operation: Operation, load: usize) -> [String; 5] {
        let (interface, unit) = operation.names();
        let load = match load {
            _ if self.part == Part::Operator => format!("{load} MB"),
            0 => String::new(),
            1 => "1 caller".to_owned(),
            _ => format!("{load} callers"),
        };
        let runtime = match (self.kind, self.is_multi_thread) {
            (Kind::References, _) => "",
            (_, true) => "multi-thread",
            (_, false) => "current-thread",
        };
        let round_trip = match self.round_trip.as_millis() {
            0 => "loopback".to_owned(),
            millis => format!("{millis} ms"),
        };
        [interface, unit, &load, runtime, &round_trip].map(str::to_owned)
    }
}

/// Returns all scenarios. `sizes` has the megabytes of the states for the operator's commands.
pub(crate) fn scenarios(sizes: &[usize]) -> Vec<Scenario> {
    let mut scenarios = of_one_group();
    scenarios.extend(of_partitions());
    let bulk = [
        (
            Kind::Group,
            &[Operation::Add, Operation::Backup, Operation::Compare][..],
        ),
        (Kind::Partitions, &[Operation::Move, Operation::Split]),
    ];
    for (kind, operations) in bulk {
        for (position, &megabytes) in sizes.iter().enumerate() {
            let cases: Vec<_> = operations.iter().map(|it| (*it, megabytes)).collect();
            scenarios.extend([LOOPBACK, DISTANT].map(|round_trip| Scenario {
                part: Part::Operator,
                megabytes,
                has_baseline: position == 0,
                ..Scenario::requests(kind, round_trip, &cases)
            }));
        }
    }
    let references = [
        (Operation::SystemCalls, 1),
        (Operation::WriteSnapshot, 0),
        (Operation::WritePostcard, 0),
        (Operation::ReadSnapshot, 0),
        (Operation::ReadPostcard, 0),
    ];
    scenarios.push(Scenario {
        part: Part::References,
        ..Scenario::requests(Kind::References, LOOPBACK, &references)
    });
    scenarios
}

/// Idempotency keys and events enlarge the state, so their rows are the last of a cluster.
fn of_one_group() -> Vec<Scenario> {
    let all = [
        (Operation::Propose, 1),
        (Operation::Propose, 64),
        (Operation::Read, 64),
        (Operation::Execute, 100),
        (Operation::Execute, 5000),
        (Operation::Query, 100),
        (Operation::Query, 5000),
        (Operation::GatewayCommand, 30),
        (Operation::GatewayCommand, 300),
        (Operation::GatewayQuery, 30),
        (Operation::GatewayCommandWithKey, 30),
        (Operation::ExecuteWithKey, 100),
        (Operation::ProposeWithKey, 64),
        (Operation::Deliver, 0),
        (Operation::DeliverBatches, 0),
    ];
    let on_current_thread = [
        (Operation::Propose, 1),
        (Operation::Propose, 64),
        (Operation::Execute, 100),
        (Operation::GatewayCommand, 30),
    ];
    let distant = [
        (Operation::Propose, 5000),
        (Operation::Execute, 5000),
        (Operation::Query, 5000),
        (Operation::GatewayCommand, 300),
        (Operation::DeliverBatches, 0),
    ];
    vec![
        Scenario::requests(Kind::Group, LOOPBACK, &all),
        Scenario::requests(Kind::Group, LOOPBACK, &on_current_thread).on_current_thread(),
        Scenario::requests(Kind::Group, DISTANT, &distant),
    ]
}

fn of_partitions() -> Vec<Scenario> {
    let interfaces = [
        (
            Kind::Partitions,
            Operation::HostCommand,
            Operation::RemoteCommand,
        ),
        (
            Kind::Table,
            Operation::HostTransaction,
            Operation::RemoteTransaction,
        ),
    ];
    let scenarios = |(kind, in_host, remote)| {
        [
            Scenario::requests(kind, LOOPBACK, &[(in_host, 100), (remote, 100)]),
            Scenario::requests(kind, LOOPBACK, &[(remote, 100)]).on_current_thread(),
            Scenario::requests(kind, DISTANT, &[(remote, 1000)]),
        ]
    };
    interfaces.into_iter().flat_map(scenarios).collect()
}
