//! The daemon of the command `archive`, which outlives the rotation of its credentials.

use std::path::Path;
use std::time::Duration;

use quorate::admin::AdminClient;
use quorate::archive::{Archiver, ArchiverConfig, ArchiverError, ArchiverEvent};
use quorate_program::Explanation;
use quorate_program::signals::{Termination, hangups};
use serde_json::{Value, json};
use tokio::signal::unix::Signal;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::backup::spinner;
use crate::console::try_print;
use crate::failure::Failure;
use crate::options::Options;

/// Time between a refusal and the next attempt with reloaded credentials.
const RELOAD_DELAY: Duration = Duration::from_secs(2);

/// The reason why an archiver is stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    Exit,
    Reload,
}

/// The signals of the daemon.
struct Signals {
    termination: Termination,
    hangups: Signal,
}

impl Signals {
    /// Waits for a signal, or until `reload` completes.
    async fn next(&mut self, reload: impl Future<Output = ()>) -> Stop {
        tokio::select! {
            biased;
            () = self.termination.requested() => Stop::Exit,
            _ = self.hangups.recv() => Stop::Reload,
            () = reload => Stop::Reload,
        }
    }
}

/// Returns a client with the credentials that the files have now.
pub(crate) fn admin(options: &Options) -> Result<AdminClient, Failure> {
    let credentials = options.credentials.read()?;
    Ok(options.admin(&options.endpoints()?, &credentials))
}

/// Archives into `directory` until SIGINT or SIGTERM. SIGHUP and a refusal reload the credentials.
pub(crate) async fn run(
    directory: &Path,
    config: ArchiverConfig,
    options: &Options,
) -> Result<(), Failure> {
    let mut signals = Signals {
        termination: Termination::new()?,
        hangups: hangups()?,
    };
    let endpoints = options.endpoints()?;
    let mut credentials = options.credentials.read()?;
    let mut has_followed = false;
    loop {
        let admin = options.admin(&endpoints, &credentials);
        let archiver = Archiver::open(directory, admin, config.clone()).await;
        let archiver = archiver.map_err(Explanation::from)?;
        let stop = match follow(archiver, &mut signals, &mut has_followed, options).await {
            // Only the first refusal means that the operator has made a mistake.
            Err(ArchiverError::Refused(cause)) if has_followed => {
                print_event(&ArchiverEvent::Refused { cause }, options);
                signals.next(sleep(RELOAD_DELAY)).await
            }
            stop => stop.map_err(Explanation::from)?,
        };
        if stop == Stop::Exit {
            return Ok(());
        }
        match options.credentials.read() {
            Ok(reloaded) => credentials = reloaded,
            Err(error) => {
                let cause = format!("the previous credentials stay in use: {error}");
                print_event(&ArchiverEvent::Retrying { cause }, options);
            }
        }
    }
}

/// Runs `archiver` until a signal or a refusal, and prints its events.
async fn follow(
    archiver: Archiver,
    signals: &mut Signals,
    has_followed: &mut bool,
    options: &Options,
) -> Result<Stop, ArchiverError> {
    let bar = spinner("the archiver connects");
    let refused = Notify::new();
    let mut last_archived = None;
    let show = |event: ArchiverEvent| {
        match &event {
            ArchiverEvent::Following { .. } => *has_followed = true,
            ArchiverEvent::Archived { .. } => last_archived = Some(event.clone()),
            ArchiverEvent::Refused { .. } => refused.notify_one(),
            _ => {}
        }
        bar.set_message(event.to_string());
        if !event.is_progress() {
            bar.suspend(|| print_event(&event, options));
        }
    };
    let mut stop = Stop::Exit;
    let stopping = async {
        let reload = async {
            refused.notified().await;
            sleep(RELOAD_DELAY).await;
        };
        stop = signals.next(reload).await;
    };
    let result = archiver.run(stopping, show).await;
    bar.finish_and_clear();
    if let Some(event) = &last_archived {
        print_event(event, options);
    }
    result.map(|()| stop)
}

/// Prints a line for `event`. The archive matters more than its log, so an error is ignored.
fn print_event(event: &ArchiverEvent, options: &Options) {
    let line = if options.json {
        options.json_in_group(event_json(event)).to_string()
    } else {
        options.text_in_group(&event.to_string())
    };
    let _ = try_print(&format!("{line}\n"));
}

fn event_json(event: &ArchiverEvent) -> Value {
    match event {
        ArchiverEvent::Following { address } => json!({ "event": "following", "address": address }),
        ArchiverEvent::Archived { index, time } => {
            json!({ "event": "archived", "index": index.0, "log_time_ms": time.0 })
        }
        ArchiverEvent::BaseTaken { index, state_bytes } => {
            json!({ "event": "base", "index": index.0, "state_bytes": state_bytes })
        }
        ArchiverEvent::Gap { after } => json!({ "event": "gap", "after": after.0 }),
        ArchiverEvent::Pruned { bases } => json!({ "event": "pruned", "bases": bases }),
        ArchiverEvent::Retrying { cause } => json!({ "event": "retrying", "cause": cause }),
        ArchiverEvent::Refused { cause } => json!({ "event": "refused", "cause": cause }),
        other => json!({ "event": "other", "text": other.to_string() }),
    }
}
