//! Validates a data directory at startup, creates a new log if there is none, and applies the
//! [`RecoveryMode`] to a rejected log.

use std::sync::Arc;

use quorate_consensus_api::{Identity, SnapshotMark, StorageError, StoreId};

use super::set_aside;
use super::truncated_view::{Cut, TruncatedView};
use crate::config::{FileLogConfig, RecoveryMode};
use crate::disk::Folder;
use crate::error::{DamageKind, DamagedLog, ReadError};
use crate::format::copy_guard;
use crate::format::identity;
use crate::format::segment::{self, Segment, UNFINISHED};
use crate::reader;
use crate::recovery::read_buffer::ReadBuffer;
use crate::recovery::{self, RecoveredLog};
use crate::write::writer;
use crate::{location, replacement, snapshots};

/// A log that passed validation, or was newly created.
pub(crate) struct Validated {
    pub(crate) store: StoreId,
    /// True if the store replaced a damaged store.
    pub(crate) is_substitute: bool,
    pub(crate) recovery: RecoveredLog,
}

/// Recovers or creates the log in `directory`, and applies the recovery mode if the log is damaged.
/// Without a matching mode, a rejected log is not changed.
pub(crate) fn validate(
    folder: &Arc<dyn Folder>,
    identity: &Identity,
    config: FileLogConfig,
) -> Result<Validated, StorageError> {
    let directory = &**folder;
    let damage = match recover_or_create(directory, identity, config, None) {
        Ok(found) => return Ok(found),
        Err(ReadError::Other(error)) => return Err(error),
        Err(ReadError::Damaged(damage)) => damage,
    };
    let store = store_of(directory)?;
    match (config.confirmed, store) {
        (RecoveryMode::Quarantine, _) if damage.kind == DamageKind::Lost => quarantine(
            directory,
            identity,
            config,
            &damage,
            store.unwrap_or_default(),
        ),
        (mode, Some(store)) if mode.truncates(store) => {
            truncate(folder, identity, config, &damage, store)
        }
        _ => Err(ReadError::Damaged(damage).in_store(store).into()),
    }
}

/// Sets the damaged log of `rejected_store` aside, and creates an empty log in its place.
fn quarantine(
    directory: &dyn Folder,
    identity: &Identity,
    config: FileLogConfig,
    damage: &DamagedLog,
    rejected_store: StoreId,
) -> Result<Validated, StorageError> {
    set_aside::whole_log(directory, rejected_store)?;
    // Until the new log exists, `snapshots/IDENTITY` shows that the directory had a log.
    create(directory, identity, true)?;
    let mut found = recover_or_create(directory, identity, config, None)?;
    let cause = damage.description();
    let warning = format!(
        "store {rejected_store} was set aside, because {cause}; {} takes its place",
        found.store
    );
    found.recovery.warnings.push(warning);
    Ok(found)
}

/// Cuts the log of `store` off before `damage`, and before each earlier damage that then appears.
fn truncate(
    directory: &Arc<dyn Folder>,
    identity: &Identity,
    config: FileLogConfig,
    damage: &DamagedLog,
    store: StoreId,
) -> Result<Validated, StorageError> {
    let cut = plan_truncation(directory, damage, store)?;
    let directory = &**directory;
    if cut != Cut::NONE {
        set_aside::truncate_log(directory, cut, store)?;
    }
    let newest = snapshots::newest(directory)?;
    let cause = damage.description();
    match recover_or_create(directory, identity, config, newest.as_ref()) {
        Ok(mut found) => {
            let warning = format!("UNSAFE: acknowledged data was cut off, as requested: {cause}");
            found.recovery.warnings.push(warning);
            Ok(found)
        }
        Err(ReadError::Damaged(mut further)) => {
            further.says_unchanged = false;
            Err(further.to_error())
        }
        Err(ReadError::Other(error)) => Err(error),
    }
}

/// Returns the position before which the log of `store` is intact, and changes no file. The
/// position is [`Cut::NONE`] if the snapshot replaces all that is missing.
///
/// # Errors
/// Fails if no truncation gives an intact log.
pub(crate) fn plan_truncation(
    directory: &Arc<dyn Folder>,
    damage: &DamagedLog,
    store: StoreId,
) -> Result<Cut, StorageError> {
    let newest = snapshots::newest(&**directory)?;
    let first = recovery::list(&**directory)?.first().copied();
    let cut_before = |damage: &DamagedLog| {
        let seq = segment::seq_of(damage.file.file_name()?.to_str()?)?;
        let offset = damage.offset;
        Some(Cut { seq, offset })
    };
    let keeps_data = |cut: &Cut| first.is_some_and(|first| cut.keeps(first));
    let Some(cut) = cut_before(damage) else {
        return Err(damage.to_truncation_error(None));
    };
    let mut view = TruncatedView {
        directory: directory.clone(),
        cut: Some(cut).filter(keeps_data).unwrap_or(Cut::NONE),
    };
    // The loop ends, because each cut is before the previous cut.
    loop {
        let recovered = recovery::recover(&view, store, 1, newest.as_ref(), &mut |_| ());
        let further = match recovered.and_then(|log| read_all_entries(&view, &log)) {
            Ok(()) => return Ok(view.cut),
            Err(ReadError::Damaged(further)) => further,
            Err(ReadError::Other(error)) => return Err(error),
        };
        match cut_before(&further).filter(keeps_data) {
            Some(cut) if cut < view.cut => view.cut = cut,
            _ if view.cut == Cut::NONE => return Err(damage.to_truncation_error(None)),
            _ => return Err(damage.to_truncation_error(Some(&further))),
        }
    }
}

/// Reads every entry. Recovery skips the checksums of small entries that are stored together, so
/// their damage is visible only to a reader.
fn read_all_entries(directory: &dyn Folder, recovery: &RecoveredLog) -> Result<(), ReadError> {
    for (_, log) in recovery.logs.iter() {
        reader::read_all_entries(directory, &log.extents, |_| Ok(()))?;
    }
    Ok(())
}

/// Returns the directory's store ID from `IDENTITY`, `snapshots/IDENTITY` or a segment header,
/// whichever is still readable.
pub(crate) fn store_of(directory: &dyn Folder) -> Result<Option<StoreId>, StorageError> {
    if let Some(store) = identity::store_of(directory)?.or(snapshots::store_of(directory)?) {
        return Ok(Some(store));
    }
    let headers = recovery::list(directory)?.into_iter();
    let mut segments = headers.filter_map(|seq| Segment::open(directory, seq).ok().flatten());
    Ok(segments.next().map(|segment| segment.header.store))
}

/// Recovers the log, or creates a log if there is none. After an unsafe truncation, the snapshot
/// `newest` may replace missing segments.
fn recover_or_create(
    directory: &dyn Folder,
    identity: &Identity,
    config: FileLogConfig,
    newest: Option<&SnapshotMark>,
) -> Result<Validated, ReadError> {
    let (store, is_substitute) = if exists(directory)? {
        identity::check(directory, identity)?
    } else {
        if directory.is_real() {
            location::check_no_log_beside(directory.path())?;
        }
        create(directory, identity, false)?
    };
    match copy_guard::check(directory, store, config.files_renumbered) {
        Err(StorageError::Moved { copy, .. }) if config.confirmed.accepts(copy) => {}
        checked => checked?,
    }
    // Simulation needs a deterministic I/O order.
    let threads = if config.inline {
        1
    } else {
        recovery::threads()
    };
    let recovery = recovery::recover(directory, store, threads, newest, &mut |_| ())?;
    if config.confirmed == RecoveryMode::Quarantine || config.confirmed.truncates(store) {
        read_all_entries(directory, &recovery)?;
    }
    Ok(Validated {
        store,
        is_substitute,
        recovery,
    })
}

/// Creates a new log. Returns its store ID, and whether it replaces a log that was set aside.
fn create(
    directory: &dyn Folder,
    identity: &Identity,
    is_substitute: bool,
) -> Result<(StoreId, bool), StorageError> {
    let names = directory
        .list()
        .map_err(StorageError::io("cannot list", directory.path()))?;
    let is_substitute = is_substitute || names.iter().any(|name| set_aside::is_aside(name));
    remove_leftovers(directory, &recovery::list(directory)?)?;
    let random = directory.random().map_err(StorageError::io(
        "cannot generate an id for",
        directory.path(),
    ))?;
    let store = StoreId(random.max(1));
    writer::create_first(directory, store)?;
    identity::create(directory, identity, store, is_substitute)?;
    Ok((store, is_substitute))
}

/// Returns whether `directory` holds a log. Fails if `IDENTITY` is missing but other parts of a log
/// exist.
pub(crate) fn exists(directory: &dyn Folder) -> Result<bool, ReadError> {
    let names = directory
        .list()
        .map_err(StorageError::io("cannot list", directory.path()))?;
    if names.iter().any(|name| name == replacement::NEXT) {
        return Err(replacement::interrupted(directory.path()).into());
    }
    if names.iter().any(|name| name == identity::FILE) {
        return Ok(true);
    }
    if let Some(snapshot_store) = snapshots::store_of(directory)? {
        let file = directory.path().join(identity::FILE);
        let fault =
            format!("it is missing, though the snapshots of store {snapshot_store} are there");
        return Err(DamagedLog::lost(file, 0, fault).into());
    }
    // `IDENTITY` is written last, so without it only an empty segment 1 from an interrupted
    // creation may exist.
    let segments = recovery::list(directory)?;
    if segments.iter().any(|seq| *seq != 1) || (segments == [1] && holds_batches(directory)?) {
        let file = directory.path().join(identity::FILE);
        return Err(DamagedLog::lost(file, 0, "it is missing, though there are segments").into());
    }
    Ok(false)
}

/// Returns whether segment 1 is longer than its header.
fn holds_batches(directory: &dyn Folder) -> Result<bool, ReadError> {
    let Some(segment) = Segment::open(directory, 1)? else {
        return Ok(false);
    };
    Ok(ReadBuffer::new(&segment, directory)?.file_bytes() > segment::HEADER_BYTES)
}

/// Removes temporary files and the spares (preallocated, unused segment files) with the given
/// segment numbers.
pub(super) fn remove_leftovers(directory: &dyn Folder, spares: &[u64]) -> Result<(), StorageError> {
    let remove = || {
        for name in directory
            .list()?
            .into_iter()
            .filter(|name| name.ends_with(UNFINISHED))
        {
            directory.remove(&name)?;
        }
        // Newest first, and each removal is durable before the next, so that a crash leaves no gap
        // in the numbers.
        for seq in spares.iter().rev() {
            directory.remove(&segment::file_name(*seq))?;
            directory.sync()?;
        }
        Ok(())
    };
    remove().map_err(StorageError::io(
        "cannot remove unused files from",
        directory.path(),
    ))
}
