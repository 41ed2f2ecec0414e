//! [`NemesisCluster`]: the members as processes, each with its own network address, data directory, wall
//! clock and log file.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use quorate::storage::{StoppedLog, StorageError};
use quorate_lock::lock;
use quorate_network::Network;
use quorate_tests::process::{Process, kill_all};

use crate::options::programs;
use crate::sandbox::Unsupported;

/// Maximum time for anything that must happen eventually. It is generous, because the machine may
/// be busy.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
/// The port at which members reach each other.
pub(crate) const PEER_PORT: u16 = 7000;
/// The port for quorate's client protocol, which the program `quorate` uses too.
pub(crate) const CLIENT_PORT: u16 = 6400;
/// The file with the secret of members, clients and operators, in the directory of the run.
pub(crate) const SECRET_FILE: &str = "secret";
/// The content of [`SECRET_FILE`], which is also the password of kv.
pub(crate) const SECRET: &str = "the-secret-of-a-cluster-under-test";
/// The number of machines for members. Member 1 runs on the first machine, and so does member
/// `MACHINES + 1`.
const MACHINES: usize = 8;
/// The host of the network on which all clients run.
pub(crate) const CLIENT_HOST: usize = MACHINES;
/// Bound for a data directory, which holds at most a snapshot, the entries since the last two
/// snapshots, and preallocated segments.
const DIRECTORY_BYTES_MAX: u64 = 640 << 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const SIGTERM: i32 = 15;

/// Returns the command line of a member, given the IDs of all current members. Words are separated
/// by spaces.
pub(crate) type CommandLine = Box<dyn Fn(&[u64]) -> String + Send>;

struct Member {
    command_line: CommandLine,
    /// `None` while the member is down.
    process: Option<Process>,
    /// The ID of the last process that got SIGTERM.
    terminated: Option<u32>,
    /// The member is being removed, and may then exit by itself.
    is_leaving: bool,
}

/// The members of a run, and their network.
pub(crate) struct NemesisCluster {
    pub(crate) network: Network,
    /// The working directory of all programs.
    pub(crate) directory: PathBuf,
    programs: PathBuf,
    libfaketime: PathBuf,
    members: Mutex<BTreeMap<u64, Member>>,
    journal: File,
    /// The first failure of the run.
    failure: Mutex<Option<Error>>,
    /// Locked during each fault.
    fault: Mutex<()>,
    /// The number of faults that have begun.
    faults_begun: AtomicU64,
    /// A member has lost its disk and has no successor yet, so a further fault may leave no
    /// majority.
    pub(crate) is_degraded: AtomicBool,
}

/// Returns the host of the network on which a member runs.
pub(crate) const fn host(id: u64) -> usize {
    (id as usize - 1) % MACHINES
}

/// Returns the address of a port of a member.
pub(crate) fn address(id: u64, port: u16) -> SocketAddr {
    host_address(host(id), port)
}

/// Returns the address of a port of a host of the network.
pub(crate) fn host_address(host: usize, port: u16) -> SocketAddr {
    ([10, 77, 0, host as u8 + 1], port).into()
}

/// Returns the members as `ID=ADDRESS,ID=ADDRESS`.
pub(crate) fn address_list(ids: &[u64], port: u16) -> String {
    ids.iter()
        .map(|id| format!("{id}={}", address(*id, port)))
        .collect::<Vec<_>>()
        .join(",")
}

/// Returns the client ports of the members, separated by commas.
pub(crate) fn endpoints(ids: &[u64]) -> String {
    ids.iter()
        .map(|id| address(*id, CLIENT_PORT).to_string())
        .collect::<Vec<_>>()
        .join(",")
}

/// Returns the data directory of a member, relative to the directory of the run.
pub(crate) fn data(id: u64) -> String {
    format!("data-{id}")
}

impl NemesisCluster {
    /// Creates the network, without members.
    pub(crate) fn new(directory: &Path) -> Result<Self> {
        let network = Network::new(MACHINES + 1).map_err(|error| match error.kind() {
            ErrorKind::Unsupported => Error::new(Unsupported(error.to_string())),
            _ => error.into(),
        })?;
        ensure!(
            address(1, 0).ip() == network.address(0),
            "the addresses of the network have changed"
        );
        quorate_tests::files::write_private(directory.join(SECRET_FILE), SECRET);
        Ok(Self {
            network,
            directory: directory.to_owned(),
            programs: programs()?,
            libfaketime: find_libfaketime()?,
            members: Mutex::default(),
            journal: append_to(&directory.join("nemesis.log"))?,
            failure: Mutex::default(),
            fault: Mutex::default(),
            faults_begun: AtomicU64::new(0),
            is_degraded: AtomicBool::new(false),
        })
    }

    /// Writes a line to `nemesis.log`, with the time of day in UTC as the logs of the members have
    /// it.
    pub(crate) fn log(&self, text: impl Display) -> String {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let seconds = now.as_secs();
        let millis = now.subsec_millis();
        let hours = seconds / 3600 % 24;
        let minutes = seconds / 60 % 60;
        let line = format!(
            "{hours:02}:{minutes:02}:{:02}.{millis:03} {text}\n",
            seconds % 60
        );
        // The verdict does not depend on this log.
        let _ = (&self.journal).write_all(line.as_bytes());
        line
    }

    /// Writes a line to `nemesis.log` and to standard output.
    pub(crate) fn announce(&self, text: impl Display) {
        print!("{}", self.log(text));
    }

    /// Records a failure, unless the run has failed before. All waiting ends.
    pub(crate) fn fail(&self, error: Error) {
        lock(&self.failure).get_or_insert_with(|| {
            self.announce(format_args!("FAILED: {error:#}"));
            error
        });
    }

    pub(crate) fn has_failed(&self) -> bool {
        lock(&self.failure).is_some()
    }

    pub(crate) fn take_failure(&self) -> Option<Error> {
        lock(&self.failure).take()
    }

    /// Repeats `attempt` until it succeeds. Fails after [`TIMEOUT`] without a new fault, because a
    /// fault may undo the progress of a member that catches up. Also fails once the run has failed.
    pub(crate) fn retry<T>(&self, goal: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let mut deadline = Instant::now() + TIMEOUT;
        let mut faults_seen = self.faults_begun.load(Relaxed);
        loop {
            let error = match attempt() {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            self.reap()?;
            ensure!(!self.has_failed(), "the run has failed");
            let faults_begun = self.faults_begun.load(Relaxed);
            if faults_begun != faults_seen {
                faults_seen = faults_begun;
                deadline = Instant::now() + TIMEOUT;
            }
            ensure!(
                Instant::now() < deadline,
                "timed out waiting for {goal}: {error:#}"
            );
            sleep(RETRY_INTERVAL);
        }
    }

    /// Returns the IDs of the members in ascending order, including the members that are down.
    pub(crate) fn members(&self) -> Vec<u64> {
        lock(&self.members).keys().copied().collect()
    }

    /// Returns the IDs of all members but `id`.
    pub(crate) fn others(&self, id: u64) -> Vec<u64> {
        self.members()
            .into_iter()
            .filter(|other| *other != id)
            .collect()
    }

    /// Starts new members with empty or restored data directories.
    pub(crate) fn install(
        &self,
        ids: impl IntoIterator<Item = u64>,
        command_line: impl Fn(u64) -> CommandLine,
    ) -> Result<()> {
        let ids: Vec<_> = ids.into_iter().collect();
        for id in &ids {
            self.set_clock(*id, 0)?;
            let member = Member {
                command_line: command_line(*id),
                process: None,
                terminated: None,
                is_leaving: false,
            };
            lock(&self.members).insert(*id, member);
        }
        ids.into_iter().try_for_each(|id| self.start(id))
    }

    /// Starts a member if it is down.
    pub(crate) fn start(&self, id: u64) -> Result<()> {
        let mut members = lock(&self.members);
        let ids: Vec<_> = members.keys().copied().collect();
        let Some(member) = members
            .get_mut(&id)
            .filter(|member| member.process.is_none())
        else {
            return Ok(());
        };
        let line = (member.command_line)(&ids);
        let mut words = line.split_whitespace();
        let program = self.program(words.next().unwrap_or_default())?;
        let mut log = append_to(&self.directory.join(format!("member-{id}.log")))?;
        log.write_all(self.log(format_args!("$ {line}")).as_bytes())?;
        let mut command = self.network.command_on(host(id), program);
        command
            .args(words)
            .current_dir(&self.directory)
            .envs(self.clock_variables(id));
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        member.process = Some(Process::spawn(&mut command).context("cannot run `nsenter`")?);
        Ok(())
    }

    /// Sends SIGKILL to these members at once, and verifies their logs. Returns false if no member
    /// was running.
    pub(crate) fn kill(&self, ids: &[u64]) -> Result<bool> {
        self.reap()?;
        // The lock keeps the operator from deleting a directory during its verification.
        let mut members = lock(&self.members);
        let victims = members.iter_mut().filter(|(id, _)| ids.contains(id));
        let processes: Vec<_> = victims
            .filter_map(|(id, it)| Some((*id, it.process.take()?)))
            .collect();
        kill_all(processes.iter().map(|(_, process)| process));
        for (id, _) in &processes {
            self.verify_log(*id)?;
        }
        Ok(!processes.is_empty())
    }

    /// Fails if a member that is down has a log with damage.
    fn verify_log(&self, id: u64) -> Result<()> {
        let log = StoppedLog::locate(&self.directory.join(data(id)));
        if log.is_some_and(|log| !is_half_created(&log)) {
            let output = self.output_of(&format!("quorate log verify {}", data(id)), TIMEOUT)?;
            ensure!(
                output.status.success(),
                "the log of member {id} is damaged: {output:?}"
            );
        }
        Ok(())
    }

    /// Sends a signal such as `-STOP` to a member. Returns the process ID, or `None` if the member
    /// is down.
    pub(crate) fn signal(&self, id: u64, signal: &str) -> Option<u32> {
        let mut members = lock(&self.members);
        let Some(Member {
            process: Some(process),
            terminated,
            ..
        }) = members.get_mut(&id)
        else {
            return None;
        };
        if signal == "-TERM" {
            *terminated = Some(process.id());
        }
        process.signal(signal);
        Some(process.id())
    }

    /// Sends SIGTERM to a member, and waits for its exit. Returns false if the member was down.
    pub(crate) fn terminate(&self, id: u64) -> Result<bool> {
        let Some(pid) = self.signal(id, "-TERM") else {
            return Ok(false);
        };
        self.retry("an exit after SIGTERM", || {
            let members = lock(&self.members);
            let process = members.get(&id).and_then(|member| member.process.as_ref());
            ensure!(
                process.is_none_or(|process| process.id() != pid),
                "member {id} still runs"
            );
            Ok(true)
        })
    }

    /// Allows a member to exit by itself, with the status 0, until the member is retired.
    pub(crate) fn allow_exit(&self, id: u64) {
        lock(&self.members)
            .entry(id)
            .and_modify(|member| member.is_leaving = true);
    }

    /// Kills a member permanently, and deletes its data directory.
    pub(crate) fn retire(&self, id: u64) -> Result<()> {
        self.reap()?;
        // Dropping the member kills its process.
        lock(&self.members).remove(&id);
        Ok(fs::remove_dir_all(self.directory.join(data(id)))?)
    }

    /// Makes a running member a process of an earlier cluster, which no fault and no client of this
    /// cluster reaches. `work` runs meanwhile. Then the member is retired.
    pub(crate) fn beside_former_member(
        &self,
        id: u64,
        work: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let former = lock(&self.members).remove(&id);
        work()?;
        drop(former);
        self.retire(id)
    }

    /// Collects the processes that have exited. Fails if an exit was not requested, or not clean.
    fn reap(&self) -> Result<()> {
        for (id, member) in lock(&self.members).iter_mut() {
            let Some(status) = member.process.as_ref().and_then(Process::exit_status) else {
                continue;
            };
            let may_exit = member.process.take().map(|process| process.id()) == member.terminated
                || member.is_leaving;
            // A process that has just started has no handler for SIGTERM yet.
            let is_clean = status.success() || status.signal() == Some(SIGTERM);
            ensure!(
                may_exit && is_clean,
                "member {id} ended with {status}; see member-{id}.log"
            );
        }
        Ok(())
    }

    /// Sets the offset of a member's wall clock, in seconds. The process sees the offset within a
    /// second. Its monotonic clock is unaffected.
    pub(crate) fn set_clock(&self, id: u64, offset: i64) -> Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(&self.directory)?;
        writeln!(file, "{offset:+}")?;
        file.persist(self.directory.join(format!("clock-{id}")))?;
        Ok(())
    }

    /// Returns the offset of the wall clock that a new process of this member sees, in seconds.
    pub(crate) fn measure_clock(&self, id: u64) -> Result<i64> {
        let output = Command::new("date")
            .arg("+%s")
            .envs(self.clock_variables(id))
            .output()?;
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)?
            .as_secs()
            .cast_signed();
        Ok(String::from_utf8(output.stdout)?.trim().parse::<i64>()? - now)
    }

    fn clock_variables(&self, id: u64) -> [(&'static str, PathBuf); 5] {
        [
            ("LD_PRELOAD", self.libfaketime.clone()),
            (
                "FAKETIME_TIMESTAMP_FILE",
                self.directory.join(format!("clock-{id}")),
            ),
            ("FAKETIME_CACHE_DURATION", "1".into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
            ("NO_FAKE_STAT", "1".into()),
        ]
    }

    /// Returns the path of a program under test.
    pub(crate) fn program(&self, name: &str) -> Result<PathBuf> {
        let path = self.programs.join(name);
        ensure!(
            path.is_file(),
            "{} is missing: build it as docs/dev/nemesis.md shows",
            path.display()
        );
        Ok(path)
    }

    /// Runs a program on the host of the clients, and kills it after `timeout`. Words are separated
    /// by spaces.
    pub(crate) fn output_of(&self, line: &str, timeout: Duration) -> Result<Output> {
        let mut words = line.split_whitespace();
        let program = self.program(words.next().unwrap_or_default())?;
        let mut command = Command::new("timeout");
        command
            .args(["--signal=KILL", &timeout.as_secs().to_string()])
            .arg(program)
            .args(words);
        let output = command
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        self.log(format_args!(
            "$ {line}: {} {}",
            output.status,
            errors.trim_end()
        ));
        Ok(output)
    }

    /// Runs `quorate --json` against these members, and returns its result.
    pub(crate) fn quorate(
        &self,
        via: &[u64],
        arguments: &str,
        timeout: Duration,
    ) -> Result<serde_json::Value> {
        let options = format!(
            "--json --yes --secret-file {SECRET_FILE} --endpoint {}",
            endpoints(via)
        );
        let output = self.output_of(&format!("quorate {options} {arguments}"), timeout)?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "`quorate {arguments}`: {} {}",
            output.status,
            errors.trim_end()
        );
        let result = output
            .stdout
            .trim_ascii_end()
            .rsplit(|byte| *byte == b'\n')
            .next()
            .unwrap_or_default();
        serde_json::from_slice(result)
            .with_context(|| format!("`quorate {arguments}` printed no JSON"))
    }

    /// Fails if a member has exited or panicked, or if its data directory has grown without bound.
    pub(crate) fn check_members(&self) -> Result<()> {
        self.reap()?;
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            if path.is_dir() {
                let bytes = bytes_in(&path);
                ensure!(
                    bytes <= DIRECTORY_BYTES_MAX,
                    "{} has grown to {bytes} bytes",
                    path.display()
                );
            } else if path.extension().is_some_and(|extension| extension == "log")
                && let Some(line) = String::from_utf8_lossy(&fs::read(&path)?)
                    .lines()
                    .find(|line| line.contains("panicked"))
            {
                bail!("{}: {line}", path.display());
            }
        }
        Ok(())
    }

    /// Returns a guard, for the duration of a fault.
    pub(crate) fn fault_turn(&self) -> MutexGuard<'_, ()> {
        let turn = lock(&self.fault);
        self.faults_begun.fetch_add(1, Relaxed);
        turn
    }

    /// Waits until the current fault has ended, and runs `work` before the next fault.
    pub(crate) fn without_faults(&self, work: impl FnOnce() -> Result<()>) -> Result<()> {
        let _turn = lock(&self.fault);
        work()
    }

    /// Runs `repair`, during which the cluster may tolerate no further fault.
    pub(crate) fn degraded(&self, repair: impl FnOnce() -> Result<()>) -> Result<()> {
        self.is_degraded.store(true, Relaxed);
        let repaired = repair();
        self.is_degraded.store(false, Relaxed);
        repaired
    }
}

/// Returns whether a kill has interrupted the creation of the log in `directory`. A log that has
/// lost a file is damaged instead.
fn is_half_created(directory: &Path) -> bool {
    matches!(
        StoppedLog::open(directory),
        Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::NotFound
    )
}

fn append_to(path: &Path) -> Result<File> {
    Ok(OpenOptions::new().create(true).append(true).open(path)?)
}

/// Returns the total size of the files in `directory` and its subdirectories.
fn bytes_in(directory: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_in(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    };
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(size)
        .sum()
}

fn find_libfaketime() -> Result<PathBuf> {
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let directories = [&multiarch, "/usr/lib64", "/usr/lib", "/usr/local/lib"];
    let mut paths = directories
        .into_iter()
        .map(|path| Path::new(path).join("faketime/libfaketimeMT.so.1"));
    let missing = || {
        anyhow!(Unsupported(
            "libfaketime is not installed; see .ci/run".to_owned()
        ))
    };
    paths.find(|path| path.is_file()).ok_or_else(missing)
}
