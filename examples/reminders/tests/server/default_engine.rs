//! The engine of a new cluster. This package has no features, and its dev-dependency enables all
//! engines of `quorate` and `quorate-service`, as any dependency of a user's service might.

use std::sync::mpsc;

use clap::{Arg, Command, ValueEnum};
use quorate::engine::{DefaultEngine, Engine, EngineName};
use quorate::local::cluster_on;
use quorate::{MultiPaxos, Paxos, Raft};
use quorate_service::internal::EngineParser;
use quorate_service::{Context, Service};
use quorate_tests::process::output_of;
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::sum::Sum;

use crate::cluster::PROGRAM;

type OwnEngine = quorate::engine_by_feature!();

fn sums() -> Service<Sum> {
    Service::in_memory("sums", Sum::default)
}

/// Runs `serve` with further `flags` in this process, until the node has started. Returns the
/// node's engine.
fn engine_of(service: Service<Sum>, files: &ProcessCluster, flags: &str) -> EngineName {
    let (sender, engine) = mpsc::channel();
    let service = service.task("report", move |Context { node, .. }| {
        sender.send(node.status().engine).unwrap();
        async { Err("the test has ended".into()) }
    });
    let words = format!(
        "serve --id 1 --data {{data}} --peer 1={{host}}:{{peer}} --client-listen {{host}}:{{client}} {flags}"
    );
    let command = files.command_for(1, "sums", &words);
    let code = service.run_with(
        [command.get_program()]
            .into_iter()
            .chain(command.get_args()),
    );
    assert_ne!(code, std::process::ExitCode::SUCCESS, "its task has failed");
    engine.try_recv().expect("the node has started")
}

#[tokio::test]
async fn engine_by_feature_ignores_features_of_dependencies() {
    assert_eq!(DefaultEngine::NAME, Paxos::NAME);
    let [node] = cluster_on::<OwnEngine, _, 1>(Sum::default).unwrap();
    assert_eq!(node.status().engine, Raft::NAME);
}

#[test]
fn new_cluster_gets_engine_of_flag_or_program_or_raft() {
    for (service, flags, expected) in [
        (sums(), "", Raft::NAME),
        (sums().engine::<OwnEngine>(), "", Raft::NAME),
        (sums().engine::<MultiPaxos>(), "", MultiPaxos::NAME),
        (sums().engine::<Raft>(), "--engine paxos", Paxos::NAME),
    ] {
        let files = ProcessCluster::default();
        assert_eq!(engine_of(service, &files, flags), expected);
    }
}

#[test]
fn existing_log_keeps_engine_when_default_changes() {
    let files = ProcessCluster::default();
    let first = engine_of(sums().engine::<MultiPaxos>(), &files, "");
    // The client port of the first run closes in the background.
    let flags = "--client-listen {host}:{second}";
    let second = engine_of(sums().engine::<Raft>(), &files, flags);
    assert_eq!([first, second], [MultiPaxos::NAME; 2]);
}

#[test]
fn help_and_config_file_name_default_engine() {
    let process = ProcessCluster::default();
    for words in ["serve --help", "serve -h", "dev --help", "config"] {
        let help = output_of(&mut process.command_for(1, PROGRAM, words)).unwrap();
        let help: Vec<_> = help.split_whitespace().filter(|it| *it != "#").collect();
        assert!(help.join(" ").contains("or raft for a new log"), "{words}");
    }
}

#[test]
fn engine_that_is_not_compiled_in_is_refused_with_its_feature() {
    #[derive(Clone, ValueEnum)]
    enum OnlyRaft {
        Raft,
    }
    let parser = EngineParser::<OnlyRaft>::default();
    let command = Command::new("sums").arg(Arg::new("engine").value_parser(parser));
    let parse = |engine| command.clone().try_get_matches_from(["sums", engine]);
    assert!(parse("raft").is_ok());
    for (engine, expected) in [
        ("paxos", "the Cargo feature `paxos`"),
        ("zab", "possible values: raft"),
    ] {
        let error = parse(engine).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
