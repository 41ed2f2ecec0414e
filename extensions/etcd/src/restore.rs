//! The command `restore`: initializes a member of a new cluster from a snapshot of this server or of etcd.

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use quorate::admin::NewCluster;
use quorate::backup::{BackupError, BackupInfo, restore_backup};
use quorate::engine::Engine;
use quorate::{FileLog, MultiPaxos, Paxos, Raft};
use quorate_etcd::{State, snapshot_to_backup};

use crate::flags::{EngineChoice, Origin, Settings};
use crate::run::{create_data_directory, save_origin};

/// Temporary file with the snapshot in quorate's backup format. Going through a file avoids holding the state in memory twice.
const BACKUP: &str = "restoring";

/// Creates and fills the data directory of a member of the new cluster.
///
/// # Errors
/// A message that describes the fault in the snapshot or the flags. No new directory is left behind.
pub async fn restore(file: &Path, settings: &Settings) -> Result<(), String> {
    let data = settings.data.display();
    if settings.data.exists() {
        return Err(format!("{data} exists already; choose another --data-dir, or remove it"));
    }
    create_data_directory(settings).map_err(|error| format!("{data}: {error}"))?;
    if let Err(problem) = import_snapshot(file, settings).await {
        // A member would treat the partial directory as new, and start without keys.
        let _ = fs::remove_dir_all(&settings.data);
        return Err(problem);
    }
    println!("{data} holds the data of {}; start it with the same flags", settings.announcement.name);
    Ok(())
}

async fn import_snapshot(file: &Path, settings: &Settings) -> Result<(), String> {
    let (backup, path) = (settings.data.join(BACKUP), file.display());
    let backup_error = |error: io::Error| format!("{}: {error}", backup.display());
    let snapshot = File::open(file).map_err(|error| format!("{path}: {error}"))?;
    // The file contains password hashes.
    let out = File::options().write(true).create_new(true).mode(0o600).open(&backup).map_err(backup_error)?;
    let warnings =
        snapshot_to_backup(snapshot, &mut BufWriter::new(out)).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => format!("{path}: {error}"),
            _ => format!("{path} cannot be copied into {}: {error}", settings.data.display()),
        })?;
    warnings.iter().for_each(|warning| eprintln!("quorate-etcd: {path}: {warning}"));
    let restored = match settings.engine {
        EngineChoice::Raft => restore_with::<Raft>(&backup, settings).await,
        EngineChoice::MultiPaxos => restore_with::<MultiPaxos>(&backup, settings).await,
        EngineChoice::Paxos => restore_with::<Paxos>(&backup, settings).await,
    };
    restored.map_err(|problem| format!("{path}: {problem}"))?;
    fs::remove_file(&backup).map_err(backup_error)?;
    save_origin(settings)
}

async fn restore_with<E: Engine>(backup: &Path, settings: &Settings) -> Result<(), String> {
    let open = || async { tokio::fs::File::open(backup).await.map_err(|error| error.to_string()) };
    let message = |error: BackupError| error.to_string();
    let old_cluster = BackupInfo::read(open().await?).await.map_err(message)?.cluster;
    let Origin { cluster, id, members, .. } = &settings.origin;
    if old_cluster.as_str() == cluster {
        return Err(format!(
            "the snapshot's cluster was also called {cluster}; give the new cluster another --initial-cluster-token, the same on all members"
        ));
    }
    let new = NewCluster { name: cluster.clone(), members: members.iter().map(|(id, _)| *id).collect() };
    let log = FileLog::open(&settings.log).map_err(|error| error.to_string())?;
    let backup = open().await?;
    let restored =
        restore_backup::<E, _>(old_cluster.as_str(), backup, &new, (*id, log), State::default()).await;
    restored.map(drop).map_err(message)
}
