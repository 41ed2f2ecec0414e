//! Runs simulations: whole clusters in virtual time, on networks, disks and clocks with faults.
//!
//! `cargo run --release --example simulate -- --engine raft --seeds 1000 --steps 20000` runs seeds
//! 0 to 999 on all cores, and prints totals. For a violation, it prints the seed, the property, a
//! shrunk schedule that still fails, its events, and the command that reproduces it.

mod campaign;
mod failure;
mod page;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use quorate::NodeId;
use quorate::engine::Engine;
use quorate_testkit::simulator::{FAULT_KINDS, Plan, Run};
use quorate_tests::simulation::node_files::Files;
use quorate_tests::simulation::node_options;

/// Simulates clusters with injected faults, and checks every step.
#[derive(Parser, Clone)]
#[allow(clippy::struct_excessive_bools)] // command-line flags
struct Arguments {
    /// Number of seeds to run.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Events per seed before faults stop. By default 20,000, or as many as a degraded run needs.
    #[arg(long)]
    steps: Option<u64>,
    /// Start no new seed after this time. The run takes longer if a required kind of event has not
    /// occurred yet.
    #[arg(long)]
    seconds: Option<u64>,
    /// Number of nodes. By default derived from the seed.
    #[arg(long)]
    nodes: Option<u64>,
    /// The engine.
    #[arg(long, value_enum, default_value = <quorate::engine_by_feature!()>::NAME.0)]
    engine: EngineChoice,
    /// Run every seed twice, and compare the traces.
    #[arg(long)]
    twice: bool,
    /// Use the real file log on the simulated disks for every seed. By default every second seed
    /// uses it.
    #[arg(long, conflicts_with = "model")]
    files: bool,
    /// Never use the real file log.
    #[arg(long)]
    model: bool,
    /// Make members slow or short of resources, and check that the other members serve meanwhile.
    #[arg(long, conflicts_with = "files")]
    degraded: bool,
    /// Kinds of fault to leave out.
    #[arg(long, value_delimiter = ',', value_parser = FAULT_KINDS)]
    without: Vec<String>,
    /// Individual fault events to leave out, as a bit mask of their numbers.
    #[arg(long, default_value_t = 0)]
    skip: u64,
    /// Print the events of every seed, even if it passes.
    #[arg(long)]
    tell: bool,
    /// Write an HTML timeline: of the shrunk schedule if a seed fails, and otherwise of the first
    /// seed.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

/// The engines in this build.
#[derive(Clone, Copy, ValueEnum)]
enum EngineChoice {
    #[cfg(feature = "raft")]
    Raft,
    #[cfg(feature = "multi-paxos")]
    MultiPaxos,
    #[cfg(feature = "paxos")]
    Paxos,
}

impl Arguments {
    fn plan(&self, seed: u64) -> Plan {
        let mut plan = if self.degraded {
            Plan::degraded(seed)
        } else {
            Plan {
                seed,
                steps: 20_000,
                nodes: None,
                faults: None,
            }
        };
        plan.steps = self.steps.unwrap_or(plan.steps);
        plan.nodes = self.nodes.or(plan.nodes);
        if self.skip != 0 || !self.without.is_empty() {
            let mut faults = self
                .without
                .iter()
                .fold(plan.faults(), |faults, kind| faults.without(kind));
            faults.skip = self.skip;
            plan.faults = Some(faults);
        }
        plan
    }

    /// Returns whether `seed` uses the real file log.
    fn on_files(&self, seed: u64) -> bool {
        self.files || (!self.model && !self.degraded && seed % 2 == 1)
    }

    fn run(&self, plan: &Plan) -> Run {
        if self.on_files(plan.seed) {
            return Run::of(*plan).on(|_, seed| Files::new(seed));
        }
        if self.degraded {
            return Run::of(*plan).degraded();
        }
        Run::of(*plan)
    }

    /// Returns a function that gives the engine options of each node.
    fn options<E: Engine>(&self, plan: &Plan) -> impl FnMut(NodeId) -> E::Options + use<E> {
        node_options::draw::<E>(plan, self.degraded)
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match arguments.engine {
        #[cfg(feature = "raft")]
        EngineChoice::Raft => simulate::<quorate::Raft>(&arguments),
        #[cfg(feature = "multi-paxos")]
        EngineChoice::MultiPaxos => simulate::<quorate::MultiPaxos>(&arguments),
        #[cfg(feature = "paxos")]
        EngineChoice::Paxos => simulate::<quorate::Paxos>(&arguments),
    }
}

fn simulate<E: Engine>(arguments: &Arguments) -> ExitCode {
    // A violation has its own report.
    std::panic::set_hook(Box::new(|_| {}));
    if campaign::run::<E>(arguments) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
