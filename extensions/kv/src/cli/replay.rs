//! `kv replay` and `kv rehearse`: run the commands of an archive, a backup or a stopped node.

use quorate::internal::{list_commands, select_replay};
use quorate::offline::{Replay, Until};
use quorate_program::replay::{RehearseOptions, ReplayOptions};
use quorate_program::{Explanation, LogFormat, Logging};

use crate::state::store::Store;

pub(crate) fn list(options: &ReplayOptions<Until>) -> Result<(), Explanation> {
    list_commands(open(options)?)
}

pub(crate) fn rehearse(options: RehearseOptions<Until>) -> Result<(), Explanation> {
    quorate::internal::rehearse(
        open(&options.replay)?,
        options.record,
        options.compare,
        options.upgrade_at,
        options.timers_for,
    )
}

fn open(options: &ReplayOptions<Until>) -> Result<Replay<Store>, Explanation> {
    // The log shows the progress.
    Logging::new(LogFormat::from_environment()?).init();
    Ok(select_replay(&options.source, options.from, options.until).open(Store::default())?)
}
