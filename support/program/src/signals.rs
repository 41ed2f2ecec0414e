//! [`Termination`]: the signals that stop a program, and the signal that reloads its files.

use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, process, thread};

use quorate_consensus_api::internal::Explanation;
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Whether a [`Termination`] has taken over SIGINT and SIGTERM.
static IS_HANDLED: AtomicBool = AtomicBool::new(false);

/// Makes SIGINT and SIGTERM end the process until a [`Termination`] takes them over. Call it first
/// in `main`.
///
/// That is the default of every process but PID 1, the first process of a container, which ignores
/// a signal that has no handler. PID 1 exits with 128 plus the signal's number.
pub fn exit_by_default() {
    if process::id() == 1
        && let Err(error) = spawn_default_handler()
    {
        let warning = Explanation::new(format!("signals may be ignored: {error}"));
        crate::print_error("warning", &warning);
    }
}

/// The handler has its own thread, because a command may block all others.
fn spawn_default_handler() -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_io().build()?;
    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        let _context = runtime.enter();
        let mut signals = signal(kind)?;
        runtime.spawn(async move {
            signals.recv().await;
            if !IS_HANDLED.load(Ordering::SeqCst) {
                process::exit(128 + kind.as_raw_value());
            }
        });
    }
    let wait = move || runtime.block_on(std::future::pending::<()>());
    let thread = thread::Builder::new().name("signals".to_owned());
    thread.spawn(wait).map(drop)
}

/// The handlers of SIGINT (Ctrl-C) and SIGTERM.
#[derive(Debug)]
pub struct Termination([Signal; 2]);

impl Termination {
    /// Installs the handlers. From then on, these signals no longer end the process by themselves.
    pub fn new() -> Result<Self, Explanation> {
        let handlers = [
            handler(SignalKind::interrupt())?,
            handler(SignalKind::terminate())?,
        ];
        IS_HANDLED.store(true, Ordering::SeqCst);
        Ok(Self(handlers))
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
