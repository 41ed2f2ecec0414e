//! Servers that a step starts and stops.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command};

use anyhow::{Context, Result};
use xshell::Cmd;

/// A process that is killed when this value is dropped.
pub(crate) struct Server(Child);

impl Server {
    /// Starts `command` with its output in the file `log`.
    pub(crate) fn start(command: Cmd<'_>, log: &Path) -> Result<Self> {
        let line = command.to_string();
        let log = File::create(log)?;
        let child = Command::from(command)
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn();
        Ok(Self(
            child.with_context(|| format!("cannot start `{line}`"))?,
        ))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}
