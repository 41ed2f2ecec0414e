//! A cluster of three `kv node` processes on this machine, and what can be done to it.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate::{DefaultEngine, Engine};
use redis::{Client, Connection, RedisResult};
use tempfile::TempDir;

use crate::wires::Wires;
use tests::ports::free_ports;
use tests::process::Process;
use tests::selected;

/// The program under test.
pub(crate) fn kv() -> Command {
    Command::new(env!("CARGO_BIN_EXE_quorate-kv"))
}

/// Returns the option that selects the engine of this test. kv needs no option for its default engine.
pub(crate) fn engine_option() -> Vec<&'static str> {
    let name = selected::name();
    if name == DefaultEngine::NAME { Vec::new() } else { vec!["--engine", name.0] }
}

/// The ids of the members.
pub(crate) const MEMBERS: [u64; 3] = [1, 2, 3];
/// Twice the longest election timeout.
pub(crate) const TWO_ELECTION_TIMEOUTS: Duration = Duration::from_secs(4);
/// How long the machine may take over what is not measured. It may be busy with other things.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// Three members, each a process with a folder of its own.
pub(crate) struct Cluster {
    /// First, so that they end before their folders go.
    members: HashMap<u64, Process>,
    folder: TempDir,
    /// Also of members that may yet be added.
    client_ports: [u16; 6],
    peer_ports: [u16; 6],
    session_ports: [u16; 6],
    limits: Vec<String>,
    /// What goes between members goes through these, if any of them is to be cut off.
    wires: Option<Wires>,
}

impl Cluster {
    /// Starts three members and waits for a leader.
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    /// The same with further options for each, in which `{id}` is replaced by its number and `{sessions}` for where it may
    /// take sessions.
    pub(crate) fn start_with(limits: &[&str]) -> Self {
        Self::assembled(limits).started()
    }

    /// The same, and any member can be cut off from the others.
    pub(crate) fn start_wired(limits: &[&str]) -> Self {
        let mut cluster = Self::assembled(limits);
        cluster.wires = Some(Wires::new(|id| cluster.peer_port(id)));
        cluster.started()
    }

    /// Three members, none of which is started yet.
    pub(crate) fn assembled(limits: &[&str]) -> Self {
        let [client_ports, peer_ports, session_ports] = [free_ports(), free_ports(), free_ports()];
        Self {
            folder: TempDir::new().expect("a folder for the test"),
            client_ports,
            peer_ports,
            session_ports,
            limits: limits.iter().map(|&limit| limit.to_owned()).collect(),
            members: HashMap::new(),
            wires: None,
        }
    }

    /// Starts all three, and waits for a leader.
    pub(crate) fn started(mut self) -> Self {
        MEMBERS.into_iter().for_each(|id| self.start_member(id));
        self.leader();
        // A member that is not bootstrapped before another is killed waits for it.
        for id in MEMBERS {
            wait_for("each to serve reads", || self.ask::<Option<String>>(id, &["GET", "nothing"]).ok());
        }
        println!("engine {}", selected::name());
        self
    }

    /// Starts a member, anew or again, and waits until it serves.
    pub(crate) fn start_member(&mut self, id: u64) {
        let command = self.command(id);
        self.start_as(id, command);
    }

    /// Starts a member that waits to be added to a cluster of these.
    pub(crate) fn start_joining(&mut self, id: u64, members: &[u64]) {
        let command = self.command_as("join", id, members);
        self.start_as(id, command);
    }

    fn start_as(&mut self, id: u64, mut command: Command) {
        let (process, line) = first_line_of(&mut command);
        assert!(line.starts_with(&format!("node {id} of cluster kv")), "node {id} said {line:?}");
        self.members.insert(id, process);
    }

    /// Starts a process in the place of a member, with its errors piped, and waits until it serves.
    pub(crate) fn start_piped(&self, id: u64, command: &mut Command) -> Process {
        let process = Process::start(command.stdout(Stdio::null()).stderr(Stdio::piped()));
        wait_for("the member to serve", || self.connect(id).ok());
        process
    }

    /// Where a member takes sessions, or whatever `{sessions}` is used for.
    pub(crate) fn session_port(&self, id: u64) -> u16 {
        self.session_ports[id as usize - 1]
    }

    /// What would start a member.
    pub(crate) fn command(&self, id: u64) -> Command {
        self.command_as("node", id, &MEMBERS)
    }

    fn command_as(&self, subcommand: &str, id: u64, members: &[u64]) -> Command {
        let at = |port: u16| format!("127.0.0.1:{port}");
        let mut command = kv();
        command.args([subcommand, "--engine", selected::name().0, "--id", &id.to_string()]);
        command.arg("--data").arg(self.data(id));
        command.args(["--listen", &at(self.client_port(id)), "--peer-listen", &at(self.peer_port(id))]);
        let peer = |peer: &u64| {
            let port = self.wires.as_ref().map_or(self.peer_port(*peer), |wires| wires.port(id, *peer));
            format!("{peer}={}", at(port))
        };
        let peers: Vec<String> = members.iter().map(peer).collect();
        // A list and an option for each mean the same, and members that are configured in either way understand each other.
        let peers = if id == 2 { vec![peers.join(",")] } else { peers };
        command.args(peers.iter().flat_map(|peer| ["--peer", peer]));
        let (own, sessions) = (id.to_string(), at(self.session_ports[id as usize - 1]));
        let option = |option: &String| option.replace("{id}", &own).replace("{sessions}", &sessions);
        command.args(self.limits.iter().map(option));
        command
    }

    /// Cuts a member off from all others for so long.
    pub(crate) fn cut_off(&self, id: u64, time: Duration) {
        self.wires.as_ref().expect("a cluster that was started wired").cut_off(id, time);
    }

    /// Sends a signal to a member, by the name that `kill` has for it.
    pub(crate) fn signal(&self, id: u64, signal: &str) {
        self.members[&id].signal(signal);
    }

    /// The process of a running member.
    pub(crate) fn process(&self, id: u64) -> u32 {
        self.members[&id].0.id()
    }

    /// The folder of a member.
    pub(crate) fn data(&self, id: u64) -> PathBuf {
        self.folder.path().join(format!("node-{id}"))
    }

    pub(crate) fn client_port(&self, id: u64) -> u16 {
        self.client_ports[id as usize - 1]
    }

    /// What `kv admin` says to a member, and what that answers.
    pub(crate) fn admin(&self, asked: u64, words: &[&str]) -> Result<String, String> {
        answer_of(self.admin_client(asked).args(words))
    }

    /// `kv admin` for a member.
    pub(crate) fn admin_client(&self, asked: u64) -> Command {
        let mut command = kv();
        command.args(["admin", "--endpoint", &format!("127.0.0.1:{}", self.client_port(asked))]);
        command
    }

    /// Adds a node that waits for it, through a member, and gives it a vote.
    pub(crate) fn add_voter(&self, asked: u64, id: u64) {
        let address = format!("127.0.0.1:{}", self.peer_port(id));
        for words in [&["add", &id.to_string(), &address][..], &["promote", &id.to_string()]] {
            self.admin(asked, words).unwrap_or_else(|error| panic!("{words:?}: {error}"));
        }
    }

    /// `kv client` for the initial members, if they take sessions.
    pub(crate) fn session_client(&self) -> Command {
        let server = |id: u64| format!("{id}=127.0.0.1:{}", self.session_ports[id as usize - 1]);
        let mut command = kv();
        command.args(["client", "--servers", &MEMBERS.map(server).join(",")]);
        command
    }

    /// From its next start on a member listens to the others elsewhere: where a sixth member would.
    pub(crate) fn relocate(&mut self, id: u64) {
        self.peer_ports.swap(id as usize - 1, 5);
    }

    pub(crate) fn peer_port(&self, id: u64) -> u16 {
        self.peer_ports[id as usize - 1]
    }

    /// Kills a member at once: nothing is tidied up.
    pub(crate) fn kill(&mut self, id: u64) {
        self.members.remove(&id).expect("the member runs");
    }

    /// Kills all members, as close together as it can be done.
    pub(crate) fn kill_all(&mut self) {
        for process in self.members.values_mut() {
            process.0.kill().expect("a process of ours can be killed");
        }
        self.members.clear();
    }

    /// From now on members are started with these options, too.
    pub(crate) fn add_options(&mut self, options: &[&str]) {
        self.limits.extend(options.iter().map(|&option| option.to_owned()));
    }

    /// Asks a member to stop, and asserts that it ends well.
    pub(crate) fn terminate(&mut self, id: u64) {
        assert!(self.members.remove(&id).expect("the member runs").end_by("-TERM"));
    }

    /// A connection to a member, with the password if it asks for one.
    pub(crate) fn connect(&self, id: u64) -> RedisResult<Connection> {
        let password = self.limits.iter().skip_while(|option| *option != "--requirepass").nth(1);
        let user = password.map(|password| format!(":{password}@")).unwrap_or_default();
        connect(&format!("{user}127.0.0.1:{}", self.client_port(id)))
    }

    /// One command on a connection of its own.
    pub(crate) fn ask<A: redis::FromRedisValue>(&self, id: u64, words: &[&str]) -> RedisResult<A> {
        command(words).query(&mut self.connect(id)?)
    }

    /// Sets a key through a member.
    #[track_caller]
    pub(crate) fn set(&self, id: u64, key: &str, value: &str) {
        assert_eq!(self.ask(id, &["SET", key, value]), Ok("OK".to_owned()), "at member {id}");
    }

    /// A field of INFO.
    pub(crate) fn info(&self, id: u64, field: &str) -> String {
        let info: String = self.ask(id, &["INFO", "replication"]).expect("INFO needs no leader");
        let prefix = format!("{field}:");
        let line = info.lines().find_map(|line| line.strip_prefix(&prefix));
        line.unwrap_or_else(|| panic!("INFO has no {field}: {info}")).to_owned()
    }

    /// Waits until a running member leads, and returns it; on an engine without leaders, any.
    pub(crate) fn leader(&self) -> u64 {
        let decides = if selected::capabilities().leader { "leader" } else { "peer" };
        let leads = || self.members.keys().copied().find(|id| self.info(*id, "quorate_role") == decides);
        let leader = wait_for("a leader", leads);
        assert_eq!(self.info(leader, "engine"), selected::name().0);
        leader
    }

    /// Waits until all members have applied the same, and checks that they hold the same.
    ///
    /// A read may finish a write whose proposer died over it, on an engine without a leader. So what was read counts
    /// only where all were at the same position before and after.
    pub(crate) fn assert_converged(&self) {
        let contents = wait_for("all members to have applied the same", || {
            let position = self.common_position()?;
            let contents = MEMBERS.map(|id| self.contents(id));
            (self.common_position()? == position).then_some(contents)
        });
        assert_eq!(contents[0], contents[1]);
        assert_eq!(contents[1], contents[2]);
    }

    /// Up to where all members have applied, if that is the same.
    fn common_position(&self) -> Option<String> {
        let [first, second, third] = MEMBERS.map(|id| self.info(id, "applied_index"));
        (first == second && second == third).then_some(first)
    }

    /// All keys with their values, as one member tells them.
    pub(crate) fn contents(&self, id: u64) -> HashMap<String, String> {
        let keys: Vec<String> = self.ask(id, &["KEYS", "*"]).expect("KEYS is answered");
        let mut words = vec!["MGET"];
        words.extend(keys.iter().map(String::as_str));
        let values: Vec<String> = match keys.as_slice() {
            [] => Vec::new(),
            _ => self.ask(id, &words).expect("MGET is answered"),
        };
        keys.into_iter().zip(values).collect()
    }
}

/// A connection to what serves at this address.
pub(crate) fn connect(address: &str) -> RedisResult<Connection> {
    let connection = Client::open(format!("redis://{address}/"))?.get_connection_with_timeout(PATIENCE)?;
    connection.set_read_timeout(Some(PATIENCE))?;
    Ok(connection)
}

/// A command of the redis crate from its words.
pub(crate) fn command(words: &[&str]) -> redis::Cmd {
    let mut command = redis::cmd(words[0]);
    for word in &words[1..] {
        command.arg(word);
    }
    command
}

/// Runs a command that is to end of itself, and returns how, and what it said.
pub(crate) fn run_to_end(command: &mut Command) -> Output {
    let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("kv starts");
    let deadline = Instant::now() + PATIENCE;
    while process.try_wait().expect("a process of ours can be waited for").is_none() {
        if Instant::now() > deadline {
            process.kill().expect("a process of ours can be killed");
            panic!("it was not refused: {:?}", process.wait_with_output());
        }
        sleep(Duration::from_millis(10));
    }
    process.wait_with_output().expect("its output can be read")
}

/// What a command says that ends well, or what is wrong.
pub(crate) fn answer_of(command: &mut Command) -> Result<String, String> {
    let output = run_to_end(command);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Runs a client with a short deadline until its error contains `cause`. The client must fail each time.
///
/// On a busy machine the deadline may pass before a member has told the client the cause.
pub(crate) fn assert_refused(client: &mut Command, cause: &str) {
    wait_for(cause, || {
        let error = answer_of(client).expect_err("the client is refused");
        println!("{error}");
        error.contains(cause).then_some(())
    });
}

/// Starts a program, and waits for the first line of its output.
pub(crate) fn first_line_of(command: &mut Command) -> (Process, String) {
    let mut process = Process::start(command.stdout(Stdio::piped()));
    let mut said = BufReader::new(process.0.stdout.take().expect("its output is piped"));
    let mut line = String::new();
    said.read_line(&mut line).expect("its output can be read");
    (process, line)
}

/// Tries again until there is something, and returns it.
pub(crate) fn wait_for<A>(what: &str, mut attempt: impl FnMut() -> Option<A>) -> A {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = attempt() {
            return found;
        }
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        sleep(Duration::from_millis(20));
    }
}

/// Kills a process, and returns what it has said on its standard error.
pub(crate) fn last_output_of(mut process: Process) -> String {
    let errors = process.0.stderr.take().expect("its errors are piped");
    drop(process);
    io::read_to_string(errors).expect("its errors can be read")
}
