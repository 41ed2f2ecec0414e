//! [`Repair`]: the subcommands that apply an operator's decision to the log of a stopped node, so
//! that its service needs no option for it.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::Subcommand;
use quorate_consensus_api::{
    ClusterName, EngineName, Identity, Incarnation, NodeId, StartError, StorageError, StoreId,
};
use quorate_text::{printable, printable_path, program_name, shell_word};
use serde_json::json;

use super::print;
use crate::config::{FileLogConfig, RecoveryMode};
use crate::disk::Folder;
use crate::error::{DamageKind, DamagedLog, ReadError};
use crate::format::{copy_guard, identity};
use crate::log::{FileLog, LOCK};
use crate::startup::{set_aside, validation};
use crate::stopped::{StoppedLog, no_log};
use crate::{reader, recovery};

/// The subcommands that change the directory of a log.
#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Repair {
    /// Confirm that a copied or moved directory holds the node's newest state, and that the
    /// original will never be used again. Not for a backup of the directory if the node has run
    /// since.
    AcceptMoved {
        /// Data directory of the log.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Print one JSON object instead of text.
        #[arg(long)]
        json: bool,
    },
    /// UNSAFE: let a node whose last write was torn vote without waiting for a lost member, which
    /// may lose the last acknowledged writes. Only if the status reports `torn_tail`.
    AcceptTorn {
        /// Data directory of the log.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Print one JSON object instead of text.
        #[arg(long)]
        json: bool,
    },
    /// Set a damaged log aside, so that the node rejoins its cluster at its next start. Leave an
    /// intact log as it is.
    Quarantine {
        /// Data directory of the log.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Print one JSON object instead of text.
        #[arg(long)]
        json: bool,
    },
    /// UNSAFE: cut a damaged log off before the damage, which loses acknowledged data. Only if no
    /// majority is left to readmit the node.
    Truncate {
        /// Data directory of the log.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Accept the loss of data, for the disk with this store ID only. Without this option, the
        /// damage is only shown.
        #[arg(long, value_name = "STORE")]
        accept_loss_of: Option<String>,
        /// Print one JSON object instead of text.
        #[arg(long)]
        json: bool,
    },
}

/// The result of a repair, with the text for the operator.
enum RepairOutcome {
    Changed(String),
    Unchanged(String),
}

impl Repair {
    const fn is_json(&self) -> bool {
        let (Self::AcceptMoved { json, .. }
        | Self::AcceptTorn { json, .. }
        | Self::Quarantine { json, .. }
        | Self::Truncate { json, .. }) = self;
        *json
    }

    /// Repairs the log, and prints the result.
    pub(super) fn execute(&self) -> Result<(), StartError> {
        let outcome = match self {
            Self::AcceptMoved { directory, .. } => accept_moved(&locate(directory)?)?,
            Self::AcceptTorn { directory, .. } => accept_torn(&locate(directory)?)?,
            Self::Quarantine { directory, .. } => quarantine(&locate(directory)?)?,
            Self::Truncate {
                directory,
                accept_loss_of,
                ..
            } => truncate(&locate(directory)?, accept_loss_of.as_deref())?,
        };
        let (is_changed, text) = match outcome {
            RepairOutcome::Changed(text) => (true, text),
            RepairOutcome::Unchanged(text) => (false, text),
        };
        let line = if self.is_json() {
            json!({ "changed": is_changed, "text": text }).to_string()
        } else {
            text
        };
        Ok(print(&line)?)
    }
}

/// Returns the directory of the log. Fails unless this process runs as the log's user, because the
/// node could not open another user's files.
pub fn locate(path: &Path) -> Result<PathBuf, StorageError> {
    fs::read_dir(path).map_err(StorageError::io("cannot open", path))?;
    let path = StoppedLog::locate(path).ok_or_else(|| no_log(path))?;
    crate::restore_mark::check_log(&path)?;
    let user = [LOCK, identity::FILE]
        .iter()
        .find_map(|name| fs::metadata(path.join(name)).ok())
        .map(|file| file.uid());
    if let Some(user) = user
        && user != rustix::process::geteuid().as_raw()
    {
        let problem = format!(
            "its files belong to user {user}; run this command as that user: sudo -u '#{user}' ..."
        );
        return Err(StorageError::io("cannot change", path)(io::Error::other(
            problem,
        )));
    }
    Ok(path)
}

fn accept_moved(path: &Path) -> Result<RepairOutcome, StorageError> {
    let log = FileLog::open(path)?;
    let directory = &*log.resources.directory;
    validation::exists(directory)?;
    let owner = identity::owner(directory)?;
    let name = format!(
        "node {} of cluster {}",
        owner.node,
        printable(&owner.cluster)
    );
    match copy_guard::check(directory, owner.store, false) {
        Ok(()) => Ok(RepairOutcome::Unchanged(format!(
            "Nothing was done: the log of {name} was not copied or moved."
        ))),
        Err(StorageError::Moved { .. }) => {
            copy_guard::renew(directory, owner.store)?;
            Ok(RepairOutcome::Changed(format!(
                "Done: {} is now the directory of {name}. Start the node as usual.\n\
                 Delete the original and all other copies: a node that starts on any of them can lose acknowledged writes.",
                printable_path(path)
            )))
        }
        Err(error) => Err(error),
    }
}

/// Returns the identity with which the node of `directory` attaches its log.
fn identity_of(directory: &dyn Folder) -> Result<Identity, StartError> {
    let identity::Owner {
        store,
        node,
        cluster,
        engine,
        ..
    } = identity::owner(directory).map_err(StorageError::from)?;
    Ok(Identity {
        cluster: ClusterName::new(&cluster).ok_or(StartError::ClusterName { name: cluster })?,
        node: NodeId(node),
        // The name of an engine is static, and the process ends after this command.
        engine: EngineName(engine.leak()),
        store,
        incarnation: Incarnation::default(),
    })
}

/// Cuts a torn tail like a start, and accepts the lost tails of all logs in the directory.
fn accept_torn(path: &Path) -> Result<RepairOutcome, StartError> {
    let mut log = FileLog::open(path)?;
    let directory = log.resources.directory.clone();
    if !validation::exists(&*directory).map_err(StorageError::from)? {
        return Err(no_log(path).into());
    }
    let identity = identity_of(&*directory)?;
    log.attach_logs(&identity, true)?;
    let node = identity.node;
    let notes = &log.resources.shared.notes;
    if !notes.accept_lost_tails() {
        return Ok(RepairOutcome::Unchanged(format!(
            "Nothing was done: node {node} has lost no write that it may have acknowledged."
        )));
    }
    notes.write(&*directory)?;
    Ok(RepairOutcome::Changed(format!(
        "Done: the vote of node {node} counts again. Start the node as usual.\n\
         Remove the lost members from the cluster. If one of their disks turns up, keep it offline: it may have the lost writes, which the cluster would overwrite."
    )))
}

/// Reads the whole log, and returns the place at which data is lost, if any. Fails with any other
/// reason for which a node refuses the log.
fn damage(directory: &dyn Folder) -> Result<Option<DamagedLog>, StorageError> {
    let read = || -> Result<(), ReadError> {
        if !validation::exists(directory)? {
            return Err(no_log(directory.path()).into());
        }
        let store = identity::owner(directory)?.store;
        copy_guard::check(directory, store, false)?;
        let found = recovery::recover(directory, store, recovery::threads(), None, &mut |_| ())?;
        found
            .logs
            .iter()
            .try_for_each(|(_, log)| reader::read_all_entries(directory, &log.extents, |_| Ok(())))
    };
    match read() {
        Ok(()) => Ok(None),
        Err(ReadError::Damaged(damage)) if damage.kind == DamageKind::Lost => Ok(Some(damage)),
        Err(error) => Err(error.into()),
    }
}

const INTACT: &str =
    "Nothing was done: the log is intact. The subcommand `verify` also checks the snapshots.";

fn quarantine(path: &Path) -> Result<RepairOutcome, StorageError> {
    let log = FileLog::open(path)?;
    let directory = &*log.resources.directory;
    let names = directory
        .list()
        .map_err(StorageError::io("cannot list", path))?;
    if names.iter().any(|name| set_aside::is_aside(name))
        && matches!(validation::exists(directory), Ok(false))
    {
        return Ok(RepairOutcome::Unchanged(
            "Nothing was done: the log is set aside already. Start the node.".to_owned(),
        ));
    }
    let Some(damage) = damage(directory)? else {
        return Ok(RepairOutcome::Unchanged(INTACT.to_owned()));
    };
    set_aside::for_next_start(
        directory,
        validation::store_of(directory)?.unwrap_or_default(),
    )?;
    Ok(RepairOutcome::Changed(format!(
        "{}.\n\
         Done: the files of the log were renamed to *.aside. Start the node as usual, with the addresses of all current members.\n\
         The node has no vote until it has received the whole state. That needs a running majority without this node.\n\
         Keep the *.aside files until `{} status` shows the node as a voter.",
        printable(&damage.description()),
        program_name()
    )))
}

/// Cuts a damaged log off before the damage, if `accepted` is the log's store ID in hexadecimal.
/// Without `accepted`, only describes the loss.
fn truncate(path: &Path, accepted: Option<&str>) -> Result<RepairOutcome, StartError> {
    let log = FileLog::open(path)?;
    let directory = log.resources.directory.clone();
    let Some(damage) = damage(&*directory)? else {
        return Ok(RepairOutcome::Unchanged(INTACT.to_owned()));
    };
    let identity = identity_of(&*directory)?;
    let Identity { node, store, .. } = identity;
    validation::plan_truncation(&directory, &damage, store)?;
    let damage = printable(&damage.description());
    let Some(accepted) = accepted else {
        return Ok(RepairOutcome::Unchanged(format!(
            "{damage}.\n\
             If the log is cut off there, the node forgets votes and entries that it has acknowledged: writes may be lost, and members \
             may differ permanently. If a majority runs without this node, use the subcommand `quarantine`, which loses nothing.\n\
             Nothing was done. To cut the log off: --accept-loss-of {store}"
        )));
    };
    if u128::from_str_radix(accepted.trim(), 16).map(StoreId) != Ok(store) {
        let problem =
            format!("what may be lost was not accepted for its disk, which is store {store}");
        return Err(StartError::Log { node, problem });
    }
    drop(log);
    let config = FileLogConfig::default().confirmed(RecoveryMode::UnsafeTruncate(store));
    let last = FileLog::open_with_config(path, config)?
        .attach_logs(&identity, true)?
        .outline
        .last();
    Ok(RepairOutcome::Changed(format!(
        "{damage}.\n\
         Done: acknowledged data was cut off, and the log ends at entry {last}. The removed data is in the *.aside files.\n\
         Bootstrap a new cluster from the best survivor: {} recover {}",
        program_name(),
        shell_word(&path.to_string_lossy())
    )))
}
