//! [`Termination`]: the signals that stop a program, and the signal that reloads its files.

use quorate_consensus_api::internal::Explanation;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The handlers of SIGINT (Ctrl-C) and SIGTERM.
#[derive(Debug)]
pub struct Termination([Signal; 2]);

impl Termination {
    /// Installs the handlers. From then on, these signals no longer end the process by themselves.
    pub fn new() -> Result<Self, Explanation> {
        Ok(Self([
            handler(SignalKind::interrupt())?,
            handler(SignalKind::terminate())?,
        ]))
    }

    /// Waits for the next signal.
    pub async fn requested(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }

    /// Runs `work` until it ends, or until the next signal. Returns `None` after a signal.
    pub async fn unless_requested<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            output = work => Some(output),
            () = self.requested() => None,
        }
    }
}

/// Installs the handler of SIGHUP, which asks a server to reload its files.
pub fn hangups() -> Result<Signal, Explanation> {
    handler(SignalKind::hangup())
}

/// Returns a future that resolves on SIGINT, SIGTERM or SIGHUP, for a command that cleans up before
/// it ends. Under `nohup`, SIGHUP stays ignored.
pub fn interruption() -> Result<impl Future<Output = ()>, Explanation> {
    let mut termination = Termination::new()?;
    let is_watched = is_ignored(SignalKind::hangup()) != Some(true);
    let hangups = is_watched.then(hangups).transpose()?;
    Ok(async move {
        match hangups {
            Some(mut hangups) => _ = termination.unless_requested(hangups.recv()).await,
            None => termination.requested().await,
        }
    })
}

/// Returns whether the process ignores `kind`. Only Linux tells that without `unsafe` code.
fn is_ignored(kind: SignalKind) -> Option<bool> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))?;
    let mask = u128::from_str_radix(mask.trim(), 16).ok()?;
    Some(mask & (1 << (kind.as_raw_value() - 1)) != 0)
}

fn handler(kind: SignalKind) -> Result<Signal, Explanation> {
    signal(kind).map_err(|error| format!("cannot install a signal handler: {error}").into())
}
