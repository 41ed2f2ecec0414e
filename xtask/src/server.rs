//! Servers that a step starts and stops.

use std::fs::File;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use xshell::Cmd;

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A process that is killed when this value is dropped.
pub(crate) struct Server(Child);

impl Server {
    /// Starts `command` with its output in the file `log`.
    pub(crate) fn start(command: Cmd<'_>, log: &Path) -> Result<Self> {
        let (line, log) = (command.to_string(), File::create(log)?);
        let child = Command::from(command).stdout(log.try_clone()?).stderr(log).spawn();
        Ok(Self(child.with_context(|| format!("cannot start `{line}`"))?))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// Waits until `is_ready` returns true.
pub(crate) fn wait_for(what: &str, mut is_ready: impl FnMut() -> bool) -> Result<()> {
    let start = Instant::now();
    while !is_ready() {
        ensure!(start.elapsed() < START_TIMEOUT, "timed out after {START_TIMEOUT:?} waiting for {what}");
        sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// Returns true if a server accepts connections at `address`.
pub(crate) fn is_listening(address: &str) -> bool {
    TcpStream::connect(address).is_ok()
}
