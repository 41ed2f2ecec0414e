//! [`KvCluster`]: the command lines and the clients of `kv node` processes.

use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate::runtime::{ClusterName, StoreId};
use quorate::storage::{Identity, LogStorage};
use quorate::transport::Incarnation;
use quorate_tests::process::{Process, output_of};
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::eventually_blocking;
use redis::{Client, Connection, RedisResult};

use crate::selected;

/// The binary under test.
pub(crate) const KV: &str = env!("CARGO_BIN_EXE_quorate-kv");

/// Returns a command for the binary under test.
pub(crate) fn kv() -> Command {
    Command::new(KV)
}

/// Returns the option that selects the engine of this test. kv needs no option for its default
/// engine.
pub(crate) fn engine_option() -> Vec<&'static str> {
    let name = selected::name();
    if name == selected::DEFAULT {
        Vec::new()
    } else {
        vec!["--engine", name.0]
    }
}

/// Creates the log of node `id` in `data`, as a release does that accepts any `cluster` name.
pub(crate) fn create_log(data: &Path, cluster: &str, id: u64) {
    let identity = Identity {
        cluster: ClusterName::new(cluster).unwrap(),
        node: id.into(),
        engine: selected::name(),
        store: StoreId::default(),
        incarnation: Incarnation(1),
    };
    let mut log = quorate::FileLog::open(data).unwrap();
    log.attach(&identity).unwrap();
}

/// A part of the line that a member logs once it serves clients.
pub(crate) const STARTED: &str = " serves members on ";
/// The IDs of the initial members.
pub(crate) const MEMBERS: [u64; 3] = [1, 2, 3];
/// Timeout of sockets. Generous, because the machine may be busy.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Members with the ports "redis" and "peer". Options may add the ports "client" and "page".
pub(crate) struct KvCluster {
    processes: ProcessCluster,
    options: Vec<String>,
    password: Option<String>,
}

impl Deref for KvCluster {
    type Target = ProcessCluster;

    fn deref(&self) -> &ProcessCluster {
        &self.processes
    }
}

impl DerefMut for KvCluster {
    fn deref_mut(&mut self) -> &mut ProcessCluster {
        &mut self.processes
    }
}

impl KvCluster {
    /// Starts three members and waits for a leader.
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts three members with additional `options`, and waits for a leader. The options may have
    /// [placeholders](ProcessCluster::expand).
    pub(crate) fn start_with(options: &[&str]) -> Self {
        Self::unstarted(options).started()
    }

    /// Returns a cluster whose members have not been started.
    pub(crate) fn unstarted(options: &[&str]) -> Self {
        Self::unstarted_on(ProcessCluster::default(), options)
    }

    pub(crate) fn unstarted_on(processes: ProcessCluster, options: &[&str]) -> Self {
        Self {
            processes,
            options: options.iter().map(|&option| option.to_owned()).collect(),
            password: None,
        }
    }

    /// Starts all three members, and waits for a leader.
    pub(crate) fn started(mut self) -> Self {
        MEMBERS.into_iter().for_each(|id| self.start_member(id));
        self.leader();
        // A member that has not finished bootstrapping when another member is killed would wait for
        // that member.
        for id in MEMBERS {
            eventually_blocking("each member to serve reads", || {
                self.query::<Option<String>>(id, &["GET", "nothing"])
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

    pub(crate) fn start_as(&mut self, id: u64, mut command: Command) {
        let line = self.launch(id, &mut command).wait_for_log(STARTED);
        assert!(
            line.contains(&format!("node {id} of cluster kv")),
            "node {id} logged {line:?}"
        );
    }

    /// Starts `command` in place of member `id`, and waits until it serves clients. The caller owns
    /// the process.
    pub(crate) fn start_substitute(&self, id: u64, command: &mut Command) -> Process {
        let process = Process::start(command);
        eventually_blocking("the member to serve", || self.connect(id));
        process
    }

    /// Returns the command that starts member `id`.
    pub(crate) fn command(&self, id: u64) -> Command {
        self.command_as("node", id, &MEMBERS)
    }

    /// Returns the command that starts member `id` with this list of members.
    pub(crate) fn command_as(&self, subcommand: &str, id: u64, members: &[u64]) -> Command {
        let mut command = self.command_without_members(subcommand, id);
        command.args(["--id", &id.to_string()]);
        let list = self.address_list(members.iter().copied(), "peer");
        // Covers both equivalent forms of `--peer`: a list, and a repeated option.
        let peers = if id == 2 {
            vec![&*list]
        } else {
            list.split(',').collect()
        };
        command.args(peers.into_iter().flat_map(|peer| ["--peer", peer]));
        command
    }

    /// Returns the command for the directory, the ports and the options of machine `id`.
    pub(crate) fn command_without_members(&self, subcommand: &str, id: u64) -> Command {
        let mut command = self.command_for(id, KV, subcommand);
        let own = [
            "--data",
            "{data}",
            "--listen",
            "{host}:{redis}",
            "--peer-listen",
            "{host}:{peer}",
        ];
        let options = own
            .into_iter()
            .chain(self.options.iter().map(String::as_str));
        command
            .args(["--engine", selected::name().0])
            .args(options.map(|option| self.expand(id, option)));
        command
    }

    /// Sends the command ADMIN to a member. Returns its reply, or its error with the code.
    pub(crate) fn admin(&self, via: u64, words: &[&str]) -> Result<String, String> {
        let reply = self.query(via, &[&["ADMIN"], words].concat());
        reply.map_err(|error| format!("{} {error}", error.code().unwrap_or_default()))
    }

    /// Adds the joining node `id` through the member `via`, and promotes it to voter.
    pub(crate) fn add_voter(&self, via: u64, id: u64) {
        let address = self.address(id, "peer");
        for words in [
            &["add", &id.to_string(), &address][..],
            &["promote", &id.to_string()],
        ] {
            self.admin(via, words)
                .unwrap_or_else(|error| panic!("{words:?}: {error}"));
        }
    }

    /// Returns the `kv client` command for the initial members, which need
    /// `--client-listen {host}:{client}`.
    pub(crate) fn session_client(&self) -> Command {
        let mut command = kv();
        command.args(["client", "--servers", &self.address_list(MEMBERS, "client")]);
        command
    }

    /// Adds options for every later start of a member.
    pub(crate) fn add_options(&mut self, options: &[&str]) {
        self.options
            .extend(options.iter().map(|&option| option.to_owned()));
    }

    /// Makes the members that start later require `password` of Redis clients.
    pub(crate) fn with_password(mut self, password: &str) -> Self {
        self.write_file("requirepass", password);
        self.add_options(&["--requirepass-file", "{dir}/requirepass"]);
        self.password = Some(password.to_owned());
        self
    }

    /// Returns the password of [`with_password`](Self::with_password).
    pub(crate) const fn password(&self) -> Option<&String> {
        self.password.as_ref()
    }

    /// Connects to a member, with the password if there is any.
    pub(crate) fn connect(&self, id: u64) -> RedisResult<Connection> {
        let user = self
            .password()
            .map_or_default(|password| format!(":{password}@"));
        connect(&format!("{user}{}", self.address(id, "redis")))
    }

    /// Sends a command on a new connection.
    pub(crate) fn query<A: redis::FromRedisValue>(
        &self,
        id: u64,
        words: &[&str],
    ) -> RedisResult<A> {
        command(words).query(&mut self.connect(id)?)
    }

    /// Sets a key through a member.
    #[track_caller]
    pub(crate) fn set(&self, id: u64, key: &str, value: &str) {
        assert_eq!(
            self.query(id, &["SET", key, value]),
            Ok("OK".to_owned()),
            "at member {id}"
        );
    }

    /// Returns a field of `INFO replication`.
    pub(crate) fn info(&self, id: u64, field: &str) -> String {
        let info: String = self
            .query(id, &["INFO", "replication"])
            .expect("INFO needs no leader");
        let prefix = format!("{field}:");
        let line = info.lines().find_map(|line| line.strip_prefix(&prefix));
        line.unwrap_or_else(|| panic!("INFO has no {field}: {info}"))
            .to_owned()
    }

    /// Waits for a leader among the running members, and returns its ID. With a leaderless engine,
    /// returns any member.
    pub(crate) fn leader(&self) -> u64 {
        let wanted_role = if selected::capabilities().leader {
            "leader"
        } else {
            "peer"
        };
        let leads = || {
            self.running()
                .into_iter()
                .find(|id| self.info(*id, "quorate_role") == wanted_role)
        };
        let leader = eventually_blocking("a leader", leads);
        assert_eq!(self.info(leader, "engine"), selected::name().0);
        leader
    }

    /// Waits until all members have the same applied index, and asserts that they have the same
    /// contents.
    ///
    /// With a leaderless engine, a read may complete a write whose proposer has died. So the
    /// contents are compared only if the applied index was the same before and after the reads.
    pub(crate) fn assert_converged(&self) {
        let contents = eventually_blocking("all members to have the same applied index", || {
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
    let connection =
        Client::open(format!("redis://{address}/"))?.get_connection_with_timeout(TIMEOUT)?;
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

/// Runs a client with a short deadline until its error contains `cause`. The client must fail each
/// time.
///
/// On a busy machine, the deadline may pass before the client has received the cause from a member.
pub(crate) fn assert_refused(client: &mut Command, cause: &str) {
    eventually_blocking(cause, || {
        let error = output_of(client).expect_err("the client is refused");
        if error.contains(cause) {
            Ok(())
        } else {
            Err(error)
        }
    });
}
