//! [`Member`]: the parent's handle of a child process of this benchmark.

use std::fmt::Display;
use std::fs;
use std::str::FromStr;

use benches::Failure;
use benches::process::{Process, memory};

/// A child process, with access to its memory statistics.
pub(crate) struct Member {
    process: Process,
    /// The line that the child printed when it was ready.
    pub(crate) first_response: String,
}

impl Member {
    /// Starts a child process with `arguments`, and waits for its first response.
    pub(crate) fn start(arguments: impl IntoIterator<Item = String>) -> Result<Self, Failure> {
        let mut process = Process::start(arguments)?;
        let first_response = process.read_response()?;
        Ok(Self { process, first_response })
    }

    /// Sends a request, and waits for its response.
    pub(crate) fn ask(&mut self, request: impl Display) -> Result<String, Failure> {
        self.process.ask(request)
    }

    /// Sends a request, and parses the response as numbers that are separated by spaces.
    pub(crate) fn numbers<T: FromStr>(&mut self, request: impl Display) -> Result<Vec<T>, Failure>
    where
        T::Err: std::error::Error + Send + Sync + 'static,
    {
        let response = self.ask(request)?;
        response.split(' ').map(|number| number.parse().map_err(Failure::from)).collect()
    }

    /// Returns the resident memory of the process, in bytes.
    pub(crate) fn resident_bytes(&self) -> Result<u64, Failure> {
        memory(self.process.id(), "VmRSS:")
    }

    /// Returns the peak resident memory since [`reset_peak`](Self::reset_peak), in bytes.
    pub(crate) fn peak_bytes(&self) -> Result<u64, Failure> {
        memory(self.process.id(), "VmHWM:")
    }

    /// Resets the kernel's record of the peak resident memory of the process.
    pub(crate) fn reset_peak(&self) -> Result<(), Failure> {
        // See "clear_refs" in proc(5).
        Ok(fs::write(format!("/proc/{}/clear_refs", self.process.id()), "5")?)
    }
}
