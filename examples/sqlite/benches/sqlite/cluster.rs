//! [`Cluster`]: members of the example as processes, and what the system reports about them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use quorate::admin::AdminClient;
use quorate::client::{Remote, Secret};
use quorate::config::ClientConfig;
use quorate::disk::OnDisk;
use quorate::{Client, Status};
use replicated_sqlite::{Sqlite, cluster_name};
use tests::ports::free_ports;
use tests::process::Process;

use crate::Failure;

/// Longest wait for a member.
const TIMEOUT: Duration = Duration::from_secs(900);

pub(crate) struct Cluster {
    pub(crate) members: BTreeMap<u64, Process>,
    directory: PathBuf,
    /// The ports for members, and then the ports for clients.
    ports: [u16; 6],
    secret: Secret,
}

impl Cluster {
    pub(crate) fn new(directory: &Path) -> Result<Self, Failure> {
        fs::write(directory.join("secret"), "the secret of the benchmark")?;
        let secret = Secret::from_file(directory.join("secret"))?;
        Ok(Self { members: BTreeMap::new(), directory: directory.to_owned(), ports: free_ports(), secret })
    }

    pub(crate) fn peer_address(&self, id: u64) -> String {
        format!("127.0.0.1:{}", self.ports[id as usize - 1])
    }

    fn client_address(&self, id: u64) -> String {
        format!("127.0.0.1:{}", self.ports[id as usize + 2])
    }

    /// Starts a member. Member 1 bootstraps the cluster alone, and the others join.
    pub(crate) fn start(&mut self, id: u64) -> Result<(), Failure> {
        let peers: Vec<_> = (1..=id).map(|id| format!("{id}={}", self.peer_address(id))).collect();
        let mut program = Command::new(env!("CARGO_BIN_EXE_replicated-sqlite"));
        program.current_dir(&self.directory).args(["--secret", "secret", "serve", &id.to_string()]);
        program.args([
            "--data",
            &id.to_string(),
            "--peers",
            &peers.join(","),
            "--listen",
            &self.client_address(id),
        ]);
        program.args(if id == 1 { &["--initial", "initial"][..] } else { &["--join"] });
        program.stderr(File::options().create(true).append(true).open(self.log_file(id))?);
        self.members.insert(id, Process::spawn(&mut program)?);
        Ok(())
    }

    fn log_file(&self, id: u64) -> PathBuf {
        self.directory.join(format!("{id}.stderr"))
    }

    pub(crate) fn client(&self, ids: &[u64]) -> Client<OnDisk<Sqlite>> {
        let members: Vec<_> = ids.iter().map(|id| (*id, self.client_address(*id))).collect();
        let members = Remote::members_with_secret(cluster_name(), members, self.secret.clone());
        Client::with_config(members, ClientConfig::default().request_timeout(Duration::from_secs(120)))
    }

    pub(crate) fn admin(&self, id: u64) -> AdminClient {
        AdminClient::remote(cluster_name(), [self.client_address(id)], Some(self.secret.clone()))
    }

    /// Returns the bytes written to the device of the data, or `None` if the file system has no single device. The counters of a process
    /// are not used, because they count a whole folio of the page cache for each dirty page.
    pub(crate) fn device_bytes_written(&self) -> Option<u64> {
        let device = fs::metadata(&self.directory).ok()?.dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let counters = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
        let sectors: u64 = counters.split_whitespace().nth(6)?.parse().ok()?;
        Some(sectors * 512)
    }

    /// Polls the status of a member until `is_reached` returns true.
    pub(crate) async fn wait_for(
        &mut self,
        id: u64,
        mut is_reached: impl FnMut(&Status) -> bool,
    ) -> Result<Status, Failure> {
        let (deadline, mut admin) = (Instant::now() + TIMEOUT, self.admin(id));
        while Instant::now() < deadline && self.process(id)?.exit_status().is_none() {
            match admin.statuses().await.pop().map(|(_, status)| status) {
                Some(Ok(status)) if is_reached(&status) => return Ok(status),
                Some(Ok(_)) => {}
                // A new client has no backoff.
                _ => admin = self.admin(id),
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Err(format!("member {id} has exited or timed out:\n{}", fs::read_to_string(self.log_file(id))?)
            .into())
    }

    fn process(&mut self, id: u64) -> Result<&mut Process, Failure> {
        Ok(self.members.get_mut(&id).ok_or("the member does not run")?)
    }

    /// Returns a number from `/proc/PID/FILE` of a member.
    pub(crate) fn proc_field(&mut self, id: u64, file: &str, field: &str) -> Result<u64, Failure> {
        let text = fs::read_to_string(format!("/proc/{}/{file}", self.process(id)?.id()))?;
        let value = text.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next());
        Ok(value.ok_or_else(|| format!("/proc has no {field}"))?.parse()?)
    }

    /// Returns the files below a subdirectory of a member's data, each with its allocated bytes.
    pub(crate) fn files(&self, id: u64, subdirectory: &str) -> Vec<(PathBuf, u64)> {
        let (mut files, mut directories) =
            (Vec::new(), vec![self.directory.join(id.to_string()).join(subdirectory)]);
        // The member may delete a file meanwhile.
        while let Some(directory) = directories.pop() {
            for entry in directory.read_dir().into_iter().flatten().flatten() {
                match entry.metadata() {
                    Ok(metadata) if metadata.is_dir() => directories.push(entry.path()),
                    Ok(metadata) => files.push((entry.path(), metadata.blocks() * 512)),
                    Err(_) => {}
                }
            }
        }
        files
    }

    /// Returns the path of a member's database. A snapshot that is installed changes the path.
    pub(crate) fn database(&self, id: u64) -> Option<PathBuf> {
        self.files(id, "state").into_iter().map(|file| file.0).find(|path| path.ends_with(Sqlite::FILE))
    }
}
