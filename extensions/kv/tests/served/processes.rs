//! [`Cluster`]: 3 `kv node` processes on this machine, and helpers that run kv.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate::engine::{DefaultEngine, Engine};
use redis::{Client, Connection, RedisResult};
use tempfile::TempDir;

use tests::ports::free_ports;
use tests::process::Process;

use crate::selected;

/// Returns a command for the binary under test.
pub(crate) fn kv() -> Command {
    Command::new(env!("CARGO_BIN_EXE_quorate-kv"))
}

/// Returns the option that selects the engine of this test. kv needs no option for its default engine.
pub(crate) fn engine_option() -> Vec<&'static str> {
    let name = selected::name();
    if name == DefaultEngine::NAME { Vec::new() } else { vec!["--engine", name.0] }
}

/// The IDs of the initial members.
pub(crate) const MEMBERS: [u64; 3] = [1, 2, 3];
/// Timeout of steps whose duration is not under test. Generous, because the machine may be busy.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster in which each member is a process with its own data directory.
pub(crate) struct Cluster {
    /// The running members. Declared first, so that the processes are killed before their directories are deleted.
    members: HashMap<u64, Process>,
    directory: TempDir,
    /// The Redis ports, including those of 3 members that may be added later.
    client_ports: [u16; 6],
    peer_ports: [u16; 6],
    session_ports: [u16; 6],
    options: Vec<String>,
}

impl Cluster {
    /// Starts 3 members and waits for a leader.
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts 3 members with additional `options`, and waits for a leader. In the options, `{id}` stands for the member's ID and
    /// `{sessions}` for the address of its [`session_port`](Self::session_port).
    pub(crate) fn start_with(options: &[&str]) -> Self {
        Self::unstarted(options).started()
    }

    /// Returns a cluster whose members have not been started.
    pub(crate) fn unstarted(options: &[&str]) -> Self {
        let [client_ports, peer_ports, session_ports] = [free_ports(), free_ports(), free_ports()];
        Self {
            directory: TempDir::new().expect("a temporary directory"),
            client_ports,
            peer_ports,
            session_ports,
            options: options.iter().map(|&option| option.to_owned()).collect(),
            members: HashMap::new(),
        }
    }

    /// Starts all 3 members, and waits for a leader.
    pub(crate) fn started(mut self) -> Self {
        MEMBERS.into_iter().for_each(|id| self.start_member(id));
        self.leader();
        // A member that has not finished bootstrapping when another member is killed would wait for that member.
        for id in MEMBERS {
            wait_for("each member to serve reads", || {
                self.query::<Option<String>>(id, &["GET", "nothing"]).ok()
            });
        }
        println!("engine {}", selected::name());
        self
    }

    /// Starts or restarts a member, and waits until it serves clients.
    pub(crate) fn start_member(&mut self, id: u64) {
        let command = self.command(id);
        self.start_as(id, command);
    }

    /// Starts a member that waits to be added to the cluster of `members`.
    pub(crate) fn start_joining(&mut self, id: u64, members: &[u64]) {
        let command = self.command_as("join", id, members);
        self.start_as(id, command);
    }

    fn start_as(&mut self, id: u64, mut command: Command) {
        let (process, line) = first_line_of(&mut command);
        assert!(line.starts_with(&format!("node {id} of cluster kv")), "node {id} printed {line:?}");
        self.members.insert(id, process);
    }

    /// Starts `command` in place of member `id`, with standard error piped, and waits until it serves clients.
    pub(crate) fn start_piped(&self, id: u64, command: &mut Command) -> Process {
        let process = Process::start(command.stdout(Stdio::null()).stderr(Stdio::piped()));
        wait_for("the member to serve", || self.connect(id).ok());
        process
    }

    /// Returns the port that `{sessions}` stands for. Most tests use it for `--client-listen`.
    pub(crate) fn session_port(&self, id: u64) -> u16 {
        self.session_ports[id as usize - 1]
    }

    /// Returns the command that starts member `id`.
    pub(crate) fn command(&self, id: u64) -> Command {
        self.command_as("node", id, &MEMBERS)
    }

    fn command_as(&self, subcommand: &str, id: u64, members: &[u64]) -> Command {
        let at = |port: u16| format!("127.0.0.1:{port}");
        let mut command = kv();
        command.args([subcommand, "--engine", selected::name().0, "--id", &id.to_string()]);
        command.arg("--data").arg(self.data(id));
        command.args(["--listen", &at(self.client_port(id)), "--peer-listen", &at(self.peer_port(id))]);
        let peer = |peer: &u64| format!("{peer}={}", at(self.peer_port(*peer)));
        let peers: Vec<String> = members.iter().map(peer).collect();
        // Covers both equivalent forms of `--peer`: a list, and a repeated option.
        let peers = if id == 2 { vec![peers.join(",")] } else { peers };
        command.args(peers.iter().flat_map(|peer| ["--peer", peer]));
        let (id_text, sessions) = (id.to_string(), at(self.session_ports[id as usize - 1]));
        let option = |option: &String| option.replace("{id}", &id_text).replace("{sessions}", &sessions);
        command.args(self.options.iter().map(option));
        command
    }

    /// Sends a signal to a member. `signal` is an argument of `kill`, such as `-STOP`.
    pub(crate) fn signal(&self, id: u64, signal: &str) {
        self.members[&id].signal(signal);
    }

    /// Returns the process ID of a running member.
    pub(crate) fn pid(&self, id: u64) -> u32 {
        self.members[&id].0.id()
    }

    /// Returns the data directory of a member.
    pub(crate) fn data(&self, id: u64) -> PathBuf {
        self.directory.path().join(format!("node-{id}"))
    }

    pub(crate) fn client_port(&self, id: u64) -> u16 {
        self.client_ports[id as usize - 1]
    }

    /// Runs `kv admin` against a member. Returns its output or its error.
    pub(crate) fn admin(&self, via: u64, words: &[&str]) -> Result<String, String> {
        output_of(self.admin_client(via).args(words))
    }

    /// Returns the `kv admin` command for a member.
    pub(crate) fn admin_client(&self, via: u64) -> Command {
        let mut command = kv();
        command.args(["admin", "--endpoint", &format!("127.0.0.1:{}", self.client_port(via))]);
        command
    }

    /// Adds the joining node `id` through the member `via`, and promotes it to voter.
    pub(crate) fn add_voter(&self, via: u64, id: u64) {
        let address = format!("127.0.0.1:{}", self.peer_port(id));
        for words in [&["add", &id.to_string(), &address][..], &["promote", &id.to_string()]] {
            self.admin(via, words).unwrap_or_else(|error| panic!("{words:?}: {error}"));
        }
    }

    /// Returns the `kv client` command for the initial members, which need `--client-listen {sessions}`.
    pub(crate) fn session_client(&self) -> Command {
        let server = |id: u64| format!("{id}=127.0.0.1:{}", self.session_ports[id as usize - 1]);
        let mut command = kv();
        command.args(["client", "--servers", &MEMBERS.map(server).join(",")]);
        command
    }

    /// Gives a member the peer port of member 6, from its next start on.
    pub(crate) fn relocate(&mut self, id: u64) {
        self.peer_ports.swap(id as usize - 1, 5);
    }

    pub(crate) fn peer_port(&self, id: u64) -> u16 {
        self.peer_ports[id as usize - 1]
    }

    /// Kills a member with SIGKILL.
    pub(crate) fn kill(&mut self, id: u64) {
        self.members.remove(&id).expect("the member runs");
    }

    /// Kills all members, as nearly simultaneously as possible.
    pub(crate) fn kill_all(&mut self) {
        for process in self.members.values_mut() {
            process.0.kill().expect("a child process can be killed");
        }
        self.members.clear();
    }

    /// Adds options for every later start of a member.
    pub(crate) fn add_options(&mut self, options: &[&str]) {
        self.options.extend(options.iter().map(|&option| option.to_owned()));
    }

    /// Stops a member with SIGTERM, and asserts that it exits successfully.
    pub(crate) fn terminate(&mut self, id: u64) {
        assert!(self.members.remove(&id).expect("the member runs").end_by("-TERM"));
    }

    /// Connects to a member, with the password of `--requirepass` if that option is set.
    pub(crate) fn connect(&self, id: u64) -> RedisResult<Connection> {
        let password = self.options.iter().skip_while(|option| *option != "--requirepass").nth(1);
        let user = password.map(|password| format!(":{password}@")).unwrap_or_default();
        connect(&format!("{user}127.0.0.1:{}", self.client_port(id)))
    }

    /// Sends a command on a new connection.
    pub(crate) fn query<A: redis::FromRedisValue>(&self, id: u64, words: &[&str]) -> RedisResult<A> {
        command(words).query(&mut self.connect(id)?)
    }

    /// Sets a key through a member.
    #[track_caller]
    pub(crate) fn set(&self, id: u64, key: &str, value: &str) {
        assert_eq!(self.query(id, &["SET", key, value]), Ok("OK".to_owned()), "at member {id}");
    }

    /// Returns a field of `INFO replication`.
    pub(crate) fn info(&self, id: u64, field: &str) -> String {
        let info: String = self.query(id, &["INFO", "replication"]).expect("INFO needs no leader");
        let prefix = format!("{field}:");
        let line = info.lines().find_map(|line| line.strip_prefix(&prefix));
        line.unwrap_or_else(|| panic!("INFO has no {field}: {info}")).to_owned()
    }

    /// Waits for a leader among the running members, and returns its ID. With a leaderless engine, returns any member.
    pub(crate) fn leader(&self) -> u64 {
        let wanted_role = if selected::capabilities().leader { "leader" } else { "peer" };
        let leads = || self.members.keys().copied().find(|id| self.info(*id, "quorate_role") == wanted_role);
        let leader = wait_for("a leader", leads);
        assert_eq!(self.info(leader, "engine"), selected::name().0);
        leader
    }

    /// Waits until all members have the same applied index, and asserts that they have the same contents.
    ///
    /// With a leaderless engine, a read may complete a write whose proposer has died. So the contents are compared only if the applied index
    /// was the same before and after the reads.
    pub(crate) fn assert_converged(&self) {
        let contents = wait_for("all members to have the same applied index", || {
            let position = self.common_applied_index()?;
            let contents = MEMBERS.map(|id| self.contents(id));
            (self.common_applied_index()? == position).then_some(contents)
        });
        assert_eq!(contents[0], contents[1]);
        assert_eq!(contents[1], contents[2]);
    }

    /// Returns the applied index, if it is the same on all members.
    fn common_applied_index(&self) -> Option<String> {
        let [first, second, third] = MEMBERS.map(|id| self.info(id, "applied_index"));
        (first == second && second == third).then_some(first)
    }

    /// Reads all keys and values through a member.
    pub(crate) fn contents(&self, id: u64) -> HashMap<String, String> {
        let keys: Vec<String> = self.query(id, &["KEYS", "*"]).expect("KEYS succeeds");
        let mut words = vec!["MGET"];
        words.extend(keys.iter().map(String::as_str));
        let values: Vec<String> = match keys.as_slice() {
            [] => Vec::new(),
            _ => self.query(id, &words).expect("MGET succeeds"),
        };
        keys.into_iter().zip(values).collect()
    }
}

/// Connects a Redis client to `address`.
pub(crate) fn connect(address: &str) -> RedisResult<Connection> {
    let connection = Client::open(format!("redis://{address}/"))?.get_connection_with_timeout(TIMEOUT)?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    Ok(connection)
}

/// Builds a command of the crate `redis` from its name and arguments.
pub(crate) fn command(words: &[&str]) -> redis::Cmd {
    let mut command = redis::cmd(words[0]);
    for word in &words[1..] {
        command.arg(word);
    }
    command
}

/// Runs a command that must exit within [`TIMEOUT`], and returns its output.
pub(crate) fn run_to_end(command: &mut Command) -> Output {
    let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("kv starts");
    let deadline = Instant::now() + TIMEOUT;
    while process.try_wait().expect("a child process can be waited for").is_none() {
        if Instant::now() > deadline {
            process.kill().expect("a child process can be killed");
            panic!("the command did not exit: {:?}", process.wait_with_output());
        }
        sleep(Duration::from_millis(10));
    }
    process.wait_with_output().expect("the output can be read")
}

/// Runs a command to completion. Returns its standard output on success, and its standard error on failure.
pub(crate) fn output_of(command: &mut Command) -> Result<String, String> {
    let output = run_to_end(command);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Runs a client with a short deadline until its error contains `cause`. The client must fail each time.
///
/// On a busy machine, the deadline may pass before the client has received the cause from a member.
pub(crate) fn assert_refused(client: &mut Command, cause: &str) {
    wait_for(cause, || {
        let error = output_of(client).expect_err("the client is refused");
        println!("{error}");
        error.contains(cause).then_some(())
    });
}

/// Starts a program, and waits for the first line of its output.
pub(crate) fn first_line_of(command: &mut Command) -> (Process, String) {
    let mut process = Process::start(command.stdout(Stdio::piped()));
    let mut output = BufReader::new(process.0.stdout.take().expect("stdout is piped"));
    let mut line = String::new();
    output.read_line(&mut line).expect("the output can be read");
    (process, line)
}

/// Retries `attempt` until it returns a value. Panics after [`TIMEOUT`].
pub(crate) fn wait_for<A>(what: &str, mut attempt: impl FnMut() -> Option<A>) -> A {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = attempt() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        sleep(Duration::from_millis(20));
    }
}

/// Kills a process, and returns its standard error.
pub(crate) fn kill_and_read_stderr(mut process: Process) -> String {
    let errors = process.0.stderr.take().expect("stderr is piped");
    drop(process);
    io::read_to_string(errors).expect("stderr can be read")
}
