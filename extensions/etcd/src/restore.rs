//! The command `restore`: initializes a member of a new cluster from a snapshot of this server or
//! of etcd, or from a past state in an archive or in a stopped member's directory.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, BufWriter, Seek, Write};
use std::path::Path;

use quorate::admin::EngineKind;
use quorate::backup::{BackupInfo, OpenBackup, write_backup};
use quorate::internal::{Destination, RestoreSource, ServiceSignature, byte_size};
use quorate::offline::{NewMember, Until, replay};
use quorate::storage::StoppedLog;
use quorate::{MultiPaxos, Paxos, Raft};
use quorate_consensus_api::ClusterName;
use quorate_etcd::{
    State, snapshot_lacks_majority, snapshot_to_backup, snapshot_to_backup_unverified,
};
use quorate_program::{Explanation, LogFormat, Logging};
use quorate_text::{printable, printable_path};

use crate::flags::{EngineChoice, RestoreFlags, Settings};
use crate::lifecycle::{DataDirectory, Origin};
use crate::wal_directory;

/// Fills the data directory of a member of the new cluster. The directory must be missing or empty,
/// or hold an interrupted restore.
///
/// # Errors
/// A message that describes the fault in the snapshot or the flags. The directory is left as it
/// was.
pub async fn restore(
    file: &Path,
    mut settings: Settings,
    flags: RestoreFlags,
) -> Result<(), Explanation> {
    settings.resolve_own_urls(true).await;
    let settings = &settings;
    let data = &settings.data;
    let given = Origin::from_flags(settings)?;
    let existed = settings.data.exists();
    let directory = DataDirectory::open(data, &settings.log)?;
    let restored = async {
        let mut destination = Destination::begin_within(data, &settings.log, None)?;
        for file in directory.files() {
            destination.include(file)?;
        }
        wal_directory::check(data, &settings.log)?;
        let backup = tempfile::tempfile_in(data);
        let restore = Restore {
            file,
            settings,
            flags,
            given,
            directory: &directory,
            backup: backup
                .map_err(|error| format!("cannot write to {}: {error}", data.display()))?,
        };
        let state = restore.run(destination).await?;
        Ok::<_, Explanation>((restore, state))
    };
    let (restore, state) = restored.await.inspect_err(|_| {
        if !existed {
            let _ = fs::remove_dir(data);
        }
    })?;
    println!(
        "The state takes {} of memory, which counts against the quota.",
        byte_size(state.size_bytes())
    );
    println!(
        "{} holds the data of {}; start it with the same flags",
        printable_path(data),
        printable(&settings.announcement.name)
    );
    restore.warn(&state.startup_warnings(&settings.server));
    Ok(())
}

/// A restore in progress. The snapshot goes through a file in quorate's backup format, so that the
/// state is not in memory twice.
struct Restore<'a> {
    file: &'a Path,
    settings: &'a Settings,
    flags: RestoreFlags,
    /// The origin according to the flags.
    given: Origin,
    directory: &'a DataDirectory,
    /// A file without a name, which an interruption does not leave behind.
    backup: File,
}

impl Restore<'_> {
    /// Fills the directory, and returns the restored state.
    async fn run(&self, destination: Destination) -> Result<State, Explanation> {
        match self.flags.until {
            None if !self.file.is_dir() => match self.convert() {
                Err(_) if self.is_plain_backup().await => self.convert_past_state(Until::End)?,
                converted => {
                    converted?;
                    self.check_majority()?;
                }
            },
            Some(_) if !self.file.is_dir() && self.convert().is_ok() => {
                return Err(Explanation::new(
                    self.snapshot_error(&"a snapshot has only one state"),
                )
                .with_remedy("leave out --until, or restore from an archive"));
            }
            until => self.convert_past_state(until.unwrap_or_default())?,
        }
        let origin = self.origin().await?;
        self.directory.save_origin(&origin)?;
        Ok(self.create_log(destination, &origin).await?)
    }

    fn warn(&self, warnings: &[String]) {
        for warning in warnings {
            eprintln!("quorate-etcd: {}", printable(&self.snapshot_error(warning)));
        }
    }

    /// Returns whether the file is an intact file of `quorate backup`, which is no snapshot.
    async fn is_plain_backup(&self) -> bool {
        match tokio::fs::File::open(self.file).await {
            Ok(file) => BackupInfo::read(file).await.is_ok(),
            Err(_) => false,
        }
    }

    /// Refuses a snapshot that may lack acknowledged writes, unless the operator accepts that.
    fn check_majority(&self) -> Result<(), Explanation> {
        let lacks_majority = File::open(self.file).and_then(snapshot_lacks_majority);
        let lacks_majority = lacks_majority.map_err(|error| self.snapshot_error(&error))?;
        if !lacks_majority || self.flags.accepts_missing_writes {
            return Ok(());
        }
        let cause = "it was saved without a majority, so it may lack acknowledged writes";
        Err(Explanation::new(self.snapshot_error(&cause))
            .with_remedy("use another snapshot, or add --accept-missing-writes"))
    }

    /// Converts the snapshot into the backup.
    fn convert(&self) -> Result<(), String> {
        let snapshot = File::open(self.file).map_err(|error| self.snapshot_error(&error))?;
        let convert = if self.flags.skips_hash_check {
            snapshot_to_backup_unverified
        } else {
            snapshot_to_backup
        };
        let warnings =
            convert(snapshot, &mut self.create_backup()?).map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData => self.snapshot_error(&error),
                _ => self.write_error(&error),
            })?;
        self.warn(&warnings);
        Ok(())
    }

    /// Replays an archive, a backup or a stopped member's log, and writes the state before `until`
    /// into the backup.
    fn convert_past_state(&self, until: Until) -> Result<(), Explanation> {
        // The log shows the progress.
        Logging::new(LogFormat::from_environment()?).init();
        let mut source = RestoreSource::open(self.file)?;
        let loss = source.loss(Some(until), Some(&ServiceSignature::of::<State>()))?;
        drop(source);
        let end = loss.from;
        let is_of_member = StoppedLog::locate(self.file).is_some();
        if until == Until::End && is_of_member && !self.flags.accepts_missing_writes {
            let cause = "other members may hold acknowledged writes that this member lacks";
            return Err(
                Explanation::new(self.snapshot_error(&cause)).with_remedy(format!(
                    "choose the member with the longest log, and accept its end with --until {end}"
                )),
            );
        }
        println!("{loss}\nGive --until {end} for the other members.");
        let replay = replay(self.file).from(end).until(end);
        let replay = replay.open(State::default())?;
        let info = replay.info().clone();
        let past = replay.into_state();
        self.warn(&past.restore_warnings());
        let state = past.into_restored();
        let state = state.map_err(|failure| self.snapshot_error(&failure))?;
        Ok(self.write_state(info.cluster, &state)?)
    }

    /// Replaces the backup by a backup of `state`.
    fn write_state(&self, cluster: ClusterName, state: &State) -> Result<(), String> {
        let mut backup = self.create_backup()?;
        write_backup(cluster, state, &mut backup)
            .and_then(|()| backup.flush())
            .map_err(|error| self.write_error(&error))
    }

    /// Returns the member's origin in the cluster that begins with the backup.
    async fn origin(&self) -> Result<Origin, String> {
        let info = self.describe_backup().await?;
        Ok(self.given.restored(info.cluster.as_str(), info.checksum))
    }

    /// Creates the member's log in `destination` from the backup, and returns the state.
    async fn create_log(&self, destination: Destination, origin: &Origin) -> Result<State, String> {
        let member = NewMember::new(
            &origin.cluster,
            origin.id,
            origin.members.iter().map(|(id, _)| *id),
            &self.settings.log,
        );
        let engine = match self.settings.engine {
            EngineChoice::Raft => EngineKind::of::<Raft>(),
            EngineChoice::MultiPaxos => EngineKind::of::<MultiPaxos>(),
            EngineChoice::Paxos => EngineKind::of::<Paxos>(),
        };
        let opened = OpenBackup::open(self.open_backup()?).await;
        let source = RestoreSource::backup(self.file.display().to_string(), opened)?;
        let restoring = source.restore(Until::End, destination, engine, &member, State::default());
        Ok(restoring.await?)
    }

    /// Truncates the backup.
    fn create_backup(&self) -> Result<BufWriter<File>, String> {
        let truncated = self.backup.set_len(0);
        truncated.map_err(|error| self.write_error(&error))?;
        self.rewound_backup().map(BufWriter::new)
    }

    fn open_backup(&self) -> Result<tokio::fs::File, String> {
        self.rewound_backup().map(tokio::fs::File::from_std)
    }

    /// Returns a handle of the backup. All handles share one position.
    fn rewound_backup(&self) -> Result<File, String> {
        let rewound = (&self.backup).rewind();
        let handle = rewound.and_then(|()| self.backup.try_clone());
        handle.map_err(|error| self.write_error(&error))
    }

    async fn describe_backup(&self) -> Result<BackupInfo, String> {
        BackupInfo::read(self.open_backup()?)
            .await
            .map_err(|error| self.snapshot_error(&error))
    }

    fn snapshot_error(&self, error: &dyn Display) -> String {
        format!("{}: {error}", self.file.display())
    }

    fn write_error(&self, error: &io::Error) -> String {
        format!(
            "{} cannot be copied into {}: {error}",
            self.file.display(),
            self.settings.data.display()
        )
    }
}
