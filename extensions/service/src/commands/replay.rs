//! The commands `replay` and `rehearse`, which apply past commands to a state of their own.

use std::path::PathBuf;
use std::{env, fs, process};

use clap::{ArgMatches, Args, Command};
use quorate::StateMachine;
use quorate::internal::{program_name, select_replay};
use quorate::offline::{Replay, Until};
use quorate_program::Explanation;
use quorate_program::replay::{RehearseOptions, ReplayOptions};
use quorate_program::signals::interruption;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::commands::exit::Exit;
use crate::commands::json;
use crate::commands::output::{Interrupted, Line, Output, Shown};
use crate::commands::setup::{flags, init_logging};
use crate::servable::Servable;
use crate::state::State;

/// The exit code that a shell reports for a process that Ctrl-C has ended.
const INTERRUPTED: i32 = 130;

#[derive(Args)]
struct ReplayFlags {
    #[command(flatten)]
    range: ReplayOptions<Until>,
    /// Run this query on the state at the end, and print its answer as the last line
    #[arg(long, value_name = "JSON", allow_negative_numbers = true, num_args = 0..=1)]
    #[allow(clippy::option_option, reason = "clap's type for an optional value")]
    query: Option<Option<String>>,
    /// Print JSON, also for errors
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
struct ScratchFlag {
    /// An empty or missing directory for the database, which stays. By default a temporary
    /// directory in TMPDIR
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
}

pub(super) fn subcommands(is_on_disk: bool) -> [Command; 2] {
    let new = |name| {
        let command = Command::new(name);
        if is_on_disk {
            ScratchFlag::augment_args(command)
        } else {
            command
        }
    };
    [
        ReplayFlags::augment_args(new("replay"))
            .about("Apply past commands to a copy of the state, and show their responses")
            .long_about(None),
        RehearseOptions::<Until>::augment_args(new("rehearse"))
            .about("Try an upgrade on past commands, before any node runs the new program")
            .long_about(None),
    ]
}

/// Runs `replay`.
pub(super) fn replay<S: Servable>(
    runtime: &Runtime,
    state: &State<S>,
    matches: &ArgMatches,
) -> Result<(), Exit> {
    let flags: ReplayFlags = flags(matches)?;
    let is_json = flags.json;
    let query = flags.query.map(|text| json::parse_query(text.as_deref()));
    let query = query.transpose()?;
    let scratch = Scratch::new(runtime, state.is_on_disk(), matches)?;
    let mut replay = open(state, &flags.range, &scratch)?;
    let committed = replay.info().committed;
    tracing::info!("replaying the commands from {} on", replay.position());
    Output::read_only(|output| {
        replay.steps_until(Until::End, |step| {
            let line = Line {
                position: step.position,
                time: step.wall,
                is_committed: step.position.index <= committed,
                command: Shown::new(&step.command, is_json),
                response: Some(Shown::new(&step.response, is_json)),
            };
            output
                .line(&line.format(is_json))
                .map_err(Interrupted::Output)
        })?;
        if let Some(query) = query {
            let mut answer = json::encode_answer(&replay.state().query(query))?;
            if is_json {
                answer = format!(
                    r#"{{"position":"{}","answer":{answer}}}"#,
                    replay.position()
                );
            }
            output.line(&answer)?;
        }
        Ok(())
    })
}

/// Runs `rehearse`.
pub(super) fn rehearse<S: Servable>(
    runtime: &Runtime,
    state: &State<S>,
    matches: &ArgMatches,
) -> Result<(), Exit> {
    let flags: RehearseOptions<Until> = flags(matches)?;
    let scratch = Scratch::new(runtime, state.is_on_disk(), matches)?;
    let result = quorate::internal::rehearse(
        open(state, &flags.replay, &scratch)?,
        flags.record,
        flags.compare,
        flags.upgrade_at,
        flags.timers_for,
    );
    Ok(result?)
}

fn open<S: StateMachine>(
    state: &State<S>,
    range: &ReplayOptions<Until>,
    scratch: &Scratch,
) -> Result<Replay<S>, Exit> {
    init_logging()?;
    let selected = select_replay(&range.source, range.from, range.until);
    Ok(state.replay(selected, &scratch.path)?)
}

/// The directory for the database of a replay. A state in memory has an empty path.
#[derive(Default)]
struct Scratch {
    path: PathBuf,
    /// Removes a temporary directory when it is dropped.
    _temporary: Option<TempDir>,
}

impl Scratch {
    fn new(runtime: &Runtime, is_on_disk: bool, matches: &ArgMatches) -> Result<Self, Exit> {
        if !is_on_disk {
            return Ok(Self::default());
        }
        if let Some(path) = flags::<ScratchFlag>(matches)?.scratch {
            return Ok(Self {
                path,
                ..Self::default()
            });
        }
        Ok(Self::temporary(runtime).map_err(|error| {
            let parent = env::temp_dir();
            Explanation::new(format!(
                "cannot create a directory in {}: {error}",
                parent.display()
            ))
            .with_remedy("name a directory with --scratch")
        })?)
    }

    /// Creates a temporary directory that a signal removes too, because it holds the users' data.
    fn temporary(runtime: &Runtime) -> std::io::Result<Self> {
        let _context = runtime.enter();
        let interrupted = interruption().map_err(std::io::Error::other)?;
        let temporary = TempDir::with_prefix(format!("{}-replay-", program_name()))?;
        let directory = temporary.path().to_owned();
        // The replay creates this subdirectory, which only its owner can read.
        let path = directory.join("state");
        runtime.spawn(async move {
            interrupted.await;
            let _ = fs::remove_dir_all(directory);
            process::exit(INTERRUPTED)
        });
        Ok(Self {
            path,
            _temporary: Some(temporary),
        })
    }
}
