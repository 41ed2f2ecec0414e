//! [`ProcessCluster`]: members as processes, with their files, ports and logs.
//!
//! A suite adds what is specific to its program: the command line and the client.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use quorate_lock::{ignore_poison, lock};
use tempfile::TempDir;

use crate::ports::free_ports;
use crate::process::{Process, kill_all};

/// The first port in a network namespace, where no other test can take a port.
const FIRST_NAMESPACE_PORT: u16 = 7000;

/// Processes that are known by an ID, and a temporary directory. Dropping the value kills the
/// processes, and deletes the directory.
#[derive(Debug)]
pub struct ProcessCluster {
    /// Declared first, so that the processes are killed before the directory is deleted.
    running: BTreeMap<u64, Process>,
    /// The standard error of each member's earlier processes.
    earlier_logs: BTreeMap<u64, String>,
    /// The ports by member and name. A port is assigned at its first use.
    ports: Mutex<BTreeMap<(u64, String), u16>>,
    /// The IP address of each member, if the members run in network namespaces.
    hosts: BTreeMap<u64, IpAddr>,
    directory: TempDir,
}

impl Default for ProcessCluster {
    /// Returns a cluster on 127.0.0.1, without running members.
    fn default() -> Self {
        Self::in_namespaces([])
    }
}

impl ProcessCluster {
    /// Returns a cluster whose members have these IP addresses. The caller starts each member in
    /// the network namespace that has its address.
    pub fn in_namespaces(hosts: impl IntoIterator<Item = (u64, IpAddr)>) -> Self {
        Self {
            running: BTreeMap::new(),
            earlier_logs: BTreeMap::new(),
            ports: Mutex::default(),
            hosts: hosts.into_iter().collect(),
            directory: TempDir::new().expect("a temporary directory"),
        }
    }

    /// Returns a cluster on 127.0.0.1 whose files are in `directory`.
    pub fn in_directory(directory: TempDir) -> Self {
        Self {
            directory,
            ..Self::default()
        }
    }

    /// Returns the directory that all members share.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the path of a file in the directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory().join(name)
    }

    /// Writes a private file in the directory, and returns its path.
    pub fn write_file(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        crate::files::write_private(self.path(name), contents);
        self.path(name)
    }

    /// Returns the path of a member's data directory, which is named after the ID.
    pub fn data(&self, id: u64) -> PathBuf {
        self.path(&id.to_string())
    }

    /// Returns the port of a member that has this `name`, such as "peer". The port survives
    /// restarts.
    pub fn port(&self, id: u64, name: &str) -> u16 {
        let mut ports = lock(&self.ports);
        let count = ports.len() as u16;
        let assign = || {
            if self.hosts.is_empty() {
                free_ports::<1>()[0]
            } else {
                FIRST_NAMESPACE_PORT + count
            }
        };
        *ports.entry((id, name.to_owned())).or_insert_with(assign)
    }

    /// Gives a member on 127.0.0.1 another port for `name`.
    pub fn change_port(&mut self, id: u64, name: &str) {
        ignore_poison(self.ports.get_mut()).remove(&(id, name.to_owned()));
    }

    fn host(&self, id: u64) -> IpAddr {
        self.hosts
            .get(&id)
            .copied()
            .unwrap_or(Ipv4Addr::LOCALHOST.into())
    }

    /// Returns `HOST:PORT` for a [`port`](Self::port) of a member.
    pub fn address(&self, id: u64, name: &str) -> String {
        format!("{}:{}", self.host(id), self.port(id, name))
    }

    /// Returns the addresses of these members, separated by commas.
    pub fn addresses(&self, ids: impl IntoIterator<Item = u64>, name: &str) -> String {
        ids.into_iter()
            .map(|id| self.address(id, name))
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Returns these members as `ID=HOST:PORT`, separated by commas.
    pub fn address_list(&self, ids: impl IntoIterator<Item = u64>, name: &str) -> String {
        ids.into_iter()
            .map(|id| format!("{id}={}", self.address(id, name)))
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Replaces the placeholders in `text` for a member: `{id}`, `{host}`, `{dir}` for the
    /// directory, and `{data}` for the data directory. Any other `{name}` stands for that
    /// [`port`](Self::port).
    pub fn expand(&self, id: u64, text: &str) -> String {
        let Some((before, rest)) = text.split_once('{') else {
            return text.to_owned();
        };
        let (name, after) = rest.split_once('}').expect("the placeholder is closed");
        let value = match name {
            "id" => id.to_string(),
            "host" => self.host(id).to_string(),
            "dir" => self.directory().display().to_string(),
            "data" => self.data(id).display().to_string(),
            port => self.port(id, port).to_string(),
        };
        format!("{before}{value}{}", self.expand(id, after))
    }

    /// Returns a command that runs in the directory. `arguments` are separated by whitespace, and
    /// are [expanded](Self::expand) for the member `id`.
    pub fn command_for(&self, id: u64, program: impl AsRef<Path>, arguments: &str) -> Command {
        let mut command = Command::new(program.as_ref());
        command.args(
            arguments
                .split_whitespace()
                .map(|word| self.expand(id, word)),
        );
        command.current_dir(self.directory());
        command
    }

    /// Starts `command` as the member `id`. If the member runs, kills it first.
    pub fn launch(&mut self, id: u64, command: &mut Command) -> &Process {
        if self.running.contains_key(&id) {
            self.kill(id);
        }
        self.running.entry(id).or_insert(Process::start(command))
    }

    /// Returns the IDs of the members that were launched, and not killed or terminated since.
    pub fn running(&self) -> Vec<u64> {
        self.running.keys().copied().collect()
    }

    /// Returns the current process of a member.
    #[track_caller]
    pub fn process(&self, id: u64) -> &Process {
        self.running.get(&id).expect("the member runs")
    }

    /// Returns the standard error of all processes of a member.
    pub fn log(&self, id: u64) -> String {
        let earlier = self.earlier_logs.get(&id).cloned().unwrap_or_default();
        earlier + &self.running.get(&id).map_or_default(Process::log)
    }

    /// Kills a member with SIGKILL.
    #[track_caller]
    pub fn kill(&mut self, id: u64) {
        self.process(id).kill();
        self.earlier_logs.insert(id, self.log(id));
        self.running.remove(&id);
    }

    /// Kills all members, almost simultaneously.
    pub fn kill_all(&mut self) {
        kill_all(self.running.values());
        self.running().into_iter().for_each(|id| self.kill(id));
    }

    /// Stops a member with SIGTERM, and asserts that it exits successfully.
    #[track_caller]
    pub fn terminate(&mut self, id: u64) {
        assert!(
            self.process(id).end_by("-TERM"),
            "member {id} does not exit successfully"
        );
        self.kill(id);
    }
}
