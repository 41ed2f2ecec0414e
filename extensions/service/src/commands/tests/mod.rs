//! Runs the commands in a child process, as a user does, against nodes in this process.

mod listing;
mod machines;
mod partitions;
mod recovery;
mod requests;

use std::io::Write;
use std::path::Path;
use std::process::{self, ExitCode, Stdio};
use std::{env, fs};

use quorate::client::{ClientAccess, Permission};
use quorate::config::ClientListenerConfig;
use quorate::engine::{DefaultEngine, Engine};
use quorate::{ClientListener, FileLog, Node, NodeConfig, Tcp};
use quorate_tests::skewed_clock::SkewedClock;
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpListener;

use self::machines::{in_memory, on_disk};
use crate::commands::{run, subcommands};
use crate::servable::Servable;
use crate::state::State;

/// The variable with the command line of the child, as a JSON array.
const WORDS: &str = "COUNTER_TEST_WORDS";
/// The line after which standard output belongs to the command, and not to the test harness.
const BEGIN: &str = "the command begins\n";

/// The `main` of the child. The program `stored` has a state on disk.
#[test]
fn child_process_runs_its_command() {
    let Ok(words) = env::var(WORDS) else { return };
    let words: Vec<String> = serde_json::from_str(&words).unwrap();
    print!("{BEGIN}");
    let code = match words[0].as_str() {
        "stored" => main(&on_disk(), &words),
        _ => main(&in_memory(), &words),
    };
    process::exit(
        (0..=255)
            .find(|it| ExitCode::from(*it) == code)
            .unwrap()
            .into(),
    );
}

fn main<S: Servable>(state: &State<S>, words: &[String]) -> ExitCode {
    let program = &words[0];
    let root =
        clap::Command::new(program.clone()).subcommands(subcommands(program, state.is_on_disk()));
    let matches = root.clone().get_matches_from(words);
    let (name, matches) = matches.subcommand().unwrap();
    run(program, &state.clone().into(), root, name, matches)
}

/// A working directory, and the endpoint of the member that was started last.
struct Shell {
    directory: TempDir,
    program: &'static str,
    endpoint: Option<String>,
    /// The clock of the members.
    clock: SkewedClock,
}

#[derive(Debug)]
struct Ran {
    code: i32,
    out: String,
    err: String,
}

/// The only member of a cluster.
struct Member<S: Servable> {
    node: Node<S>,
    listener: ClientListener,
}

impl Shell {
    fn new<S: Servable>(state: &State<S>) -> Self {
        let directory = TempDir::new().unwrap();
        fs::create_dir(directory.path().join("tmp")).unwrap();
        Self {
            directory,
            program: if state.is_on_disk() {
                "stored"
            } else {
                "counter"
            },
            endpoint: None,
            clock: SkewedClock::default(),
        }
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    async fn serve<S: Servable>(
        &mut self,
        state: &State<S>,
        cluster: &str,
        data: &str,
    ) -> Member<S> {
        self.serve_with::<DefaultEngine, S>(state, cluster, data, NodeConfig::default())
            .await
    }

    /// Opens the directory `data` as `serve` does.
    async fn serve_with<E: Engine, S: Servable>(
        &mut self,
        state: &State<S>,
        cluster: &str,
        data: &str,
        config: NodeConfig,
    ) -> Member<S> {
        let data = self.path().join(data);
        let builder = Node::builder(cluster, 1, [1], state.open(&data, None).unwrap())
            .engine::<E>()
            .config(config)
            .clock(self.clock.clone())
            .storage(FileLog::open(state.log_directory(&data)).unwrap())
            .transport(Tcp::bind(1, &[(1, "127.0.0.1:0")]).await.unwrap());
        let node = builder.start_async().await.unwrap();
        let access = ClientAccess::default().anonymous(Permission::Administer);
        let listener = ClientListenerConfig::default().serve(
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            node.clone(),
            access,
        );
        let listener = listener.unwrap();
        quorate_tests::wait::eventually("a cluster ID", async || node.cluster_id()).await;
        self.endpoint = Some(listener.local_addr().to_string());
        Member { node, listener }
    }

    /// Returns the command `line`, whose words are separated by spaces. `~` is a space in a word.
    fn command(&self, line: &str) -> process::Command {
        let words = line.split(' ').map(|word| word.replace('~', " "));
        let words: Vec<_> = [self.program.to_owned()].into_iter().chain(words).collect();
        let mut command = process::Command::new(env::current_exe().unwrap());
        command
            .args([
                "--exact",
                "commands::tests::child_process_runs_its_command",
                "--nocapture",
            ])
            .env(WORDS, serde_json::to_string(&words).unwrap())
            // Without a member, the empty list keeps a command from using the default endpoint.
            .env("QUORATE_ENDPOINTS", self.endpoint.as_deref().unwrap_or(","))
            .env("TMPDIR", self.path().join("tmp"))
            .current_dir(self.path());
        command
    }

    fn run_with_input(&self, line: &str, input: &str) -> Ran {
        let mut child = self
            .command(line)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        child
            .stdin
            .take()
            .unwrap()
            .write_all(input.as_bytes())
            .unwrap();
        let output = child.wait_with_output().unwrap();
        let out = String::from_utf8(output.stdout).unwrap();
        Ran {
            code: output.status.code().unwrap(),
            out: out.split_once(BEGIN).unwrap().1.to_owned(),
            err: String::from_utf8(output.stderr).unwrap(),
        }
    }

    fn run(&self, line: &str) -> Ran {
        self.run_with_input(line, "")
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let ran = self.run(line);
        assert_eq!(ran.code, 0, "{line}: {ran:?}");
        ran.out.trim_end().to_owned()
    }

    #[track_caller]
    fn fails(&self, line: &str, code: i32, message: &str) {
        let ran = self.run(line);
        assert!(
            ran.code == code && ran.err.contains(message),
            "{line}: {ran:?}"
        );
    }

    /// Returns the field `name` of each line of JSON.
    #[track_caller]
    fn column(&self, line: &str, name: &str) -> Vec<Value> {
        let field = |line| serde_json::from_str::<Value>(line).unwrap()[name].clone();
        self.ok(&format!("{line} --json"))
            .lines()
            .map(field)
            .collect()
    }
}

impl<S: Servable> Member<S> {
    async fn stop(self) {
        self.listener.close().await;
        self.node.shutdown().await;
    }
}

#[test]
fn definition_is_consistent_and_lacks_groups() {
    for is_on_disk in [false, true] {
        let root = clap::Command::new("counter").subcommands(subcommands("counter", is_on_disk));
        root.clone().debug_assert();
        assert!(
            root.find_subcommand("partitions")
                .or(root.find_subcommand("groups"))
                .is_none()
        );
    }
}
