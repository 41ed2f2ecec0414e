//! The service of these tests, and [`Members`], which runs it.

use std::env;
use std::fmt::Debug;
use std::future::pending;
use std::marker::PhantomData;
use std::path::PathBuf;
use std::process::{self, Command, ExitCode};

use quorate::machine::{Json, Payload, SerdePayload};
use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
use quorate_service::Service;
use quorate_service::axum::Router;
use quorate_service::axum::extract::Request;
use quorate_service::axum::routing::any;
use quorate_tests::files::write_private;
use quorate_tests::ports::free_ports;
use quorate_tests::process::Process;
use quorate_tests::wait::eventually_blocking;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

/// The variable with the command line of the child, whose words are separated by spaces.
const WORDS: &str = "SERVICE_TEST_WORDS";
/// The first secret of the clients.
pub(crate) const SECRET: &str = "the-first-secret-of-the-clients";

#[derive(PartialEq, Debug, Serialize, Deserialize)]
enum Tree {
    Leaf,
    Not(Box<Tree>),
}

/// Counts its commands, which have the type `P`, as its queries do.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct Tally<P>(u64, PhantomData<fn(P)>);

impl<P> Clone for Tally<P> {
    fn clone(&self) -> Self {
        Self(self.0, PhantomData)
    }
}

impl<P: Payload> StateMachine for Tally<P> {
    type Command = P;
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, _: P) -> u64 {
        self.0 += 1;
        self.0
    }

    snapshot_with_serde!();
}

impl<P: Payload> Queryable for Tally<P> {
    type Query = P;
    type Answer = u64;

    fn query(&self, _: P) -> u64 {
        self.0
    }
}

/// The `main` of the child. The name of the program is the encoding of its commands.
#[test]
fn child_process_runs_its_command() {
    let Ok(words) = env::var(WORDS) else { return };
    let words: Vec<_> = words.split(' ').collect();
    let code = match words[0] {
        "json" => run::<Json<Tree>>(&words),
        _ => run::<Tree>(&words),
    };
    process::exit((code != ExitCode::SUCCESS).into());
}

fn run<P: SerdePayload + Debug>(words: &[&str]) -> ExitCode {
    let endless = async |request: Request| {
        println!("the route runs for {}", request.method());
        pending::<()>().await;
    };
    Service::in_memory(words[0], || Tally::<P>(0, PhantomData))
        .routes(move |_| Router::new().route("/endless", any(endless)))
        .run_with(words)
}

/// A process for each of the `N` members of a program, whose clients need [`SECRET`].
pub(crate) struct Members<const N: usize> {
    pub(crate) processes: [Process; N],
    /// The addresses of the client ports.
    pub(crate) endpoints: [String; N],
    pub(crate) gateways: [String; N],
    program: &'static str,
    directory: TempDir,
}

impl<const N: usize> Members<N> {
    pub(crate) fn start(program: &'static str) -> Self {
        let directory = TempDir::new().unwrap();
        write_private(directory.path().join("secret"), SECRET);
        let [peers, endpoints, gateways] =
            [(); 3].map(|()| free_ports::<N>().map(|port| format!("127.0.0.1:{port}")));
        let peers: Vec<_> = (1..)
            .zip(peers)
            .map(|(id, peer)| format!("{id}={peer}"))
            .collect();
        let peers = peers.join(",");
        let processes = std::array::from_fn(|at| {
            let id = at + 1;
            let serve = format!(
                "{program} serve --id {id} --data {id} --peer {peers} --client-listen {} \
                 --gateway-listen {} --client-secret-file secret",
                endpoints[at], gateways[at]
            );
            Process::start(&mut child(&directory, &serve))
        });
        for (process, gateway) in processes.iter().zip(&gateways) {
            eventually_blocking("the gateway", || {
                assert_eq!(process.exit_status(), None, "{}", process.log());
                quorate_tests::http::get(gateway, "/").is_ok()
            });
        }
        Self {
            processes,
            endpoints,
            gateways,
            program,
            directory,
        }
    }

    pub(crate) fn secret_file(&self) -> PathBuf {
        self.directory.path().join("secret")
    }

    /// Returns another command of the program, which reaches these members.
    pub(crate) fn command(&self, line: &str) -> Command {
        let line = format!(
            "{} {line} --endpoint {} --secret-file secret",
            self.program,
            self.endpoints.join(",")
        );
        child(&self.directory, &line)
    }
}

fn child(directory: &TempDir, line: &str) -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args([
        "--exact",
        "service::child_process_runs_its_command",
        "--nocapture",
        "--quiet",
    ]);
    command.env(WORDS, line).current_dir(directory.path());
    command
}
