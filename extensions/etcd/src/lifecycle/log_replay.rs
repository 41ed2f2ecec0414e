//! [`LogReplay`]: computes the state after the last entry of a running member's log, for a snapshot
//! without a majority.
//!
//! After a restart, a member does not know that its last entries are committed. So it has not
//! applied them, although they may hold acknowledged writes.

use std::error::Error;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use quorate::offline::{NewMember, Survivor};
use quorate_etcd::State;
use quorate_lock::lock;

use super::origin::successor_name;

/// The temporary directory beside the log.
const SCRATCH: &str = "log.replay";

/// Replays a copy of a log, because the node has locked the original. Without a leader, the log
/// does not change during the copy.
pub(super) struct LogReplay {
    log: PathBuf,
    /// Locked during a replay.
    scratch: Mutex<PathBuf>,
}

impl LogReplay {
    /// Creates the replay of the log at `log`, and removes the files of an interrupted replay.
    pub(super) fn new(log: PathBuf) -> Self {
        let scratch = log.with_file_name(SCRATCH);
        let _ = fs::remove_dir_all(&scratch);
        Self {
            log,
            scratch: Mutex::new(scratch),
        }
    }

    /// Returns the state after the last entry. Blocks.
    pub(super) fn run(&self) -> Result<State, String> {
        let scratch = lock(&self.scratch);
        let state = replay(&self.log, &scratch).map_err(|error| error.to_string());
        let _ = fs::remove_dir_all(&*scratch);
        state
    }
}

fn replay(log: &Path, scratch: &Path) -> Result<State, Box<dyn Error>> {
    let copy = scratch.join("copy");
    copy_tree(log, &copy)?;
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(async {
            let survivor = Survivor::open(&copy).await?;
            let name = successor_name(survivor.cluster(), 0);
            let member = NewMember::new(name, survivor.node(), [], scratch.join("result"));
            let store = survivor.log().store().to_string();
            Ok(survivor
                .unsafe_bootstrap(&member, &store, State::default())
                .await?)
        })
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return fs::copy(from, to).map(drop);
    }
    DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy_tree(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}
