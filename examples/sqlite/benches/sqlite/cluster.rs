//! [`MeasuredCluster`]: members of the example as processes, and what the system reports about them.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate::admin::AdminClient;
use quorate::client::{Remote, Secret};
use quorate::config::ClientConfig;
use quorate::disk::OnDisk;
use quorate::{Client, Status};
use quorate_tests::process_cluster::ProcessCluster;
use replicated_sqlite::{Sqlite, cluster_name};
use tempfile::TempDir;

use crate::Failure;

/// Longest wait for a member.
const TIMEOUT: Duration = Duration::from_mins(15);

/// Members with the ports "peer" and "client".
pub(crate) struct MeasuredCluster {
    pub(crate) members: ProcessCluster,
    secret: Secret,
}

impl MeasuredCluster {
    pub(crate) fn new(directory: TempDir) -> Result<Self, Failure> {
        let members = ProcessCluster::in_directory(directory);
        let secret =
            Secret::from_file(members.write_file("secret", "the secret of the benchmark"))?;
        Ok(Self { members, secret })
    }

    /// Starts a member. Member 1 bootstraps the cluster alone, and the others join.
    pub(crate) fn start(&mut self, id: u64) {
        let arguments = "serve --id {id} --data {id} --client-listen {host}:{client} --secret-file secret --client-admin-secret-file secret";
        let mut program =
            self.members
                .command_for(id, env!("CARGO_BIN_EXE_replicated-sqlite"), arguments);
        program.args(["--peer", &self.members.address_list(1..=id, "peer")]);
        self.members.launch(
            id,
            program.args(if id == 1 {
                &["--initial", "initial"][..]
            } else {
                &["--join"]
            }),
        );
    }

    pub(crate) fn client(&self, ids: &[u64]) -> Client<OnDisk<Sqlite>> {
        let members: Vec<_> = ids
            .iter()
            .map(|id| (*id, self.members.address(*id, "client")))
            .collect();
        let members = Remote::members_with_secret(cluster_name(), members, self.secret.clone());
        Client::with_config(
            members,
            ClientConfig::default().request_timeout(Duration::from_secs(120)),
        )
    }

    pub(crate) fn admin(&self, id: u64) -> AdminClient {
        AdminClient::remote(
            cluster_name(),
            [self.members.address(id, "client")],
            Some(self.secret.clone()),
        )
    }

    /// Returns the bytes written to the device of the data, or `None` if the file system has no
    /// single device. The counters of a process are not used, because they count a whole folio of
    /// the page cache for each dirty page.
    pub(crate) fn device_bytes_written(&self) -> Option<u64> {
        let device = fs::metadata(self.members.directory()).ok()?.dev();
        let major = rustix::fs::major(device);
        let minor = rustix::fs::minor(device);
        let counters = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
        let sectors: u64 = counters.split_whitespace().nth(6)?.parse().ok()?;
        Some(sectors * 512)
    }

    /// Polls the status of a member until `is_reached` returns true.
    pub(crate) async fn wait_for(
        &self,
        id: u64,
        mut is_reached: impl FnMut(&Status) -> bool,
    ) -> Result<Status, Failure> {
        let deadline = Instant::now() + TIMEOUT;
        let mut admin = self.admin(id);
        while Instant::now() < deadline && self.members.process(id).exit_status().is_none() {
            match admin.statuses().await.pop().map(|(_, status)| status) {
                Some(Ok(status)) if is_reached(&status) => return Ok(status),
                Some(Ok(_)) => {}
                // A new client has no backoff.
                _ => admin = self.admin(id),
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Err(format!(
            "member {id} has exited or timed out:\n{}",
            self.members.log(id)
        )
        .into())
    }

    /// Returns the files below a subdirectory of a member's data, each with its allocated bytes.
    pub(crate) fn files(&self, id: u64, subdirectory: &str) -> Vec<(PathBuf, u64)> {
        let mut files = Vec::new();
        let mut directories = vec![self.members.data(id).join(subdirectory)];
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
        self.files(id, "state")
            .into_iter()
            .map(|file| file.0)
            .find(|path| path.ends_with(Sqlite::FILE))
    }
}
