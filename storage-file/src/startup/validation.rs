//! Validates a data directory at startup, creates a new log if there is none, and applies the [`RecoveryMode`] to a rejected log.

use consensus_api::{Identity, SnapshotMark, StorageError, StoreId};

use crate::aside;
use crate::attach::remove_leftovers;
use crate::config::FileLogConfig;
use crate::copy_guard;
use crate::disk::Folder;
use crate::identity;
use crate::operation;
use crate::reader;
use crate::recovery::{self, RecoveredLog};
use crate::segment::{self, REMEDY, Segment};
use crate::snapshots;
use crate::window::Window;
use crate::writer;

/// The operator's decision about a log that would be rejected at startup. Each error about a damaged log names the store ID.
///
/// A node that loses its votes or acknowledgements can make the cluster lose committed entries: the node may vote for 2 leaders in one
/// term, or promise the same slot twice. Replicating the log again does not help, because the log does not contain votes. Only a
/// **membership change** helps. Once a membership without the node is committed, the node's earlier votes no longer count. When the node
/// is added again, it cannot vote until it holds the whole log. A damaged, lost or outdated log must therefore never be replaced by an
/// empty log without such a change. With [`Quarantine`](Self::Quarantine), the cluster makes that change.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub enum RecoveryMode {
    /// Accepts only an intact log in its original directory. The default.
    #[default]
    Strict,
    /// Accepts a directory that was moved or copied. The directory must hold the node's newest state, and no other copy may ever be used
    /// again.
    AcceptMoved,
    /// Lets a node with a damaged log rejoin the cluster automatically, without the log's content. All files but the snapshots are
    /// renamed to `*.aside`, and the node starts a new store in quarantine. The node cannot vote, and its messages do not count, until
    /// the cluster has readmitted it and the leader has replicated everything to it. Readmission requires a majority without this node,
    /// and an engine that supports membership changes.
    ///
    /// This mode can be set permanently. Each start then reads the whole log instead of only its summary.
    Quarantine,
    /// **Unsafe.** Truncates the log of the given store before the first damage. Later votes, promises and entries are lost although they
    /// were acknowledged: the cluster may lose acknowledged writes, and its members may diverge permanently. Use this mode to save what
    /// is left after the loss of a majority, and remove it after one start. The truncated data is kept in `*.aside` files.
    UnsafeTruncate(StoreId),
    /// Former name of [`UnsafeTruncate`](Self::UnsafeTruncate), with the same effect.
    #[deprecated(note = "it is called `UnsafeTruncate`")]
    #[doc(hidden)]
    UnsafeCut(StoreId),
}

/// Former name of [`RecoveryMode`].
#[deprecated(note = "it is called `RecoveryMode`")]
pub type Confirmed = RecoveryMode;

#[allow(non_upper_case_globals, reason = "they were variants")]
impl RecoveryMode {
    /// Former name of [`Strict`](Self::Strict).
    #[deprecated(note = "it is called `Strict`")]
    pub const Nothing: Self = Self::Strict;
    /// Former name of [`AcceptMoved`](Self::AcceptMoved).
    #[deprecated(note = "it is called `AcceptMoved`")]
    pub const Moved: Self = Self::AcceptMoved;
}

impl RecoveryMode {
    /// Returns whether this mode allows truncating a damaged log of `store`.
    #[allow(deprecated, reason = "the former name does the same")]
    fn truncates(self, store: StoreId) -> bool {
        matches!(self, Self::UnsafeTruncate(named) | Self::UnsafeCut(named) if named == store)
    }
}

/// A log that passed validation, or was newly created.
pub(crate) struct Validated {
    pub(crate) store: StoreId,
    /// True if the store replaced a damaged store.
    pub(crate) is_substitute: bool,
    pub(crate) recovery: RecoveredLog,
}

/// Recovers or creates the log in `folder`, and applies the recovery mode if the log is damaged. Without a matching mode, a rejected log
/// is not changed.
pub(crate) fn validate(
    folder: &dyn Folder,
    identity: &Identity,
    config: FileLogConfig,
) -> Result<Validated, StorageError> {
    let mut refusal = match find(folder, identity, config, None) {
        Err(refusal) if is_of_contents(&refusal) => refusal,
        found => return found,
    };
    let store = store_of(folder)?;
    match (config.confirmed, store) {
        (RecoveryMode::Quarantine, _) if is_lost(&refusal) => {
            let refused = store.unwrap_or_default();
            aside::all(folder, refused)?;
            // Until the new log exists, `snapshots/IDENTITY` shows that the directory had a log.
            create(folder, identity, true)?;
            let mut found = find(folder, identity, config, None)?;
            let refusal = refusal.to_string();
            let cause = refusal.split(REMEDY).next().unwrap_or_default();
            let cause = cause.trim_end_matches("; ").trim_end_matches(". Nothing was changed");
            let note =
                format!("store {refused} was set aside, because {cause}; {} takes its place", found.store);
            found.recovery.notes.push(note);
            Ok(found)
        }
        (mode, Some(named)) if mode.truncates(named) => {
            let newest = snapshots::newest(folder)?;
            // The loop ends, because each truncation removes segments or shortens a segment.
            while let StorageError::Corrupt { file, offset, .. } = &refusal {
                let is_cut = aside::cut(folder, file, *offset, named)?;
                match find(folder, identity, config, newest.as_ref()) {
                    Err(_) if !is_cut => break,
                    Err(next) => refusal = next,
                    Ok(mut found) => {
                        let note = format!("UNSAFE: acknowledged data was cut off, as requested: {refusal}");
                        found.recovery.notes.push(note);
                        return Ok(found);
                    }
                }
            }
            Err(refusal)
        }
        _ => Err(naming(refusal, store)),
    }
}

/// Returns whether `error` reports damaged data or a copied directory, the errors to which a recovery mode may apply.
fn is_of_contents(refusal: &StorageError) -> bool {
    matches!(refusal, StorageError::Corrupt { .. } | StorageError::Foreign { field: copy_guard::FIELD, .. })
}

/// Returns whether `error` reports permanent data loss. Otherwise another version or setting can still read the log. If all nodes of a
/// cluster quarantined such a log, no node could replicate it again.
fn is_lost(refusal: &StorageError) -> bool {
    let StorageError::Corrupt { problem, .. } = refusal else { return false };
    !problem.contains(operation::NEWER) && !problem.contains(recovery::WHOLE)
}

/// Appends the store ID to the message of a [`StorageError::Corrupt`].
pub(crate) fn naming(mut refusal: StorageError, store: Option<StoreId>) -> StorageError {
    if let (StorageError::Corrupt { problem, .. }, Some(store)) = (&mut refusal, store) {
        *problem = format!("{problem} (this is store {store})");
    }
    refusal
}

/// Returns the directory's store ID from `IDENTITY`, `snapshots/IDENTITY` or a segment header, whichever is still readable.
pub(crate) fn store_of(folder: &dyn Folder) -> Result<Option<StoreId>, StorageError> {
    if let Some(store) = identity::store_of(folder)?.or(snapshots::store_of(folder)?) {
        return Ok(Some(store));
    }
    let headers = recovery::list(folder)?.into_iter();
    let mut segments = headers.filter_map(|seq| Segment::open(folder, seq).ok().flatten());
    Ok(segments.next().map(|segment| segment.header.store))
}

/// Recovers the log, or creates a log if there is none. After an unsafe truncation, the snapshot `newest` may replace missing segments.
fn find(
    folder: &dyn Folder,
    identity: &Identity,
    config: FileLogConfig,
    newest: Option<&SnapshotMark>,
) -> Result<Validated, StorageError> {
    let (store, is_substitute) =
        if is_there(folder)? { identity::check(folder, identity)? } else { create(folder, identity, false)? };
    copy_guard::check(folder, store, config.takes_copies())?;
    // Simulation needs a deterministic I/O order.
    let threads = if config.inline { 1 } else { recovery::threads() };
    let recovery = recovery::recover(folder, store, threads, newest, &mut |_| ())?;
    if config.confirmed == RecoveryMode::Quarantine || config.confirmed.truncates(store) {
        // Recovery skips the checksums of small entries that are stored together, so the damage may be visible only to a reader.
        recovery
            .logs
            .iter()
            .try_for_each(|(_, log)| reader::read_through(folder, &log.extents, |_| Ok(())))?;
    }
    Ok(Validated { store, is_substitute, recovery })
}

/// Creates a new log. Returns its store ID, and whether it replaces a log that was set aside.
fn create(
    folder: &dyn Folder,
    identity: &Identity,
    is_substitute: bool,
) -> Result<(StoreId, bool), StorageError> {
    let names = folder.list().map_err(StorageError::io("cannot list", folder.path()))?;
    let is_substitute = is_substitute || names.iter().any(|name| aside::is_aside(name));
    remove_leftovers(folder, &recovery::list(folder)?)?;
    let random = folder.random().map_err(StorageError::io("cannot generate an id for", folder.path()))?;
    let store = StoreId(random.max(1));
    writer::create_first(folder, store)?;
    identity::create(folder, identity, (store, is_substitute))?;
    Ok((store, is_substitute))
}

/// Returns whether `folder` holds a log. Fails if `IDENTITY` is missing but other parts of a log exist.
pub(crate) fn is_there(folder: &dyn Folder) -> Result<bool, StorageError> {
    let names = folder.list().map_err(StorageError::io("cannot list", folder.path()))?;
    if names.iter().any(|name| name == identity::FILE) {
        return Ok(true);
    }
    if let Some(gone) = snapshots::store_of(folder)? {
        let file = folder.path().join(identity::FILE);
        let problem = format!("it is missing, though the snapshots of store {gone} are there; {REMEDY}");
        return Err(StorageError::Corrupt { file, offset: 0, problem });
    }
    // `IDENTITY` is written last, so without it only an empty segment 1 from an interrupted creation may exist.
    let segments = recovery::list(folder)?;
    if segments.iter().any(|seq| *seq != 1) || (segments == [1] && holds_batches(folder)?) {
        let file = folder.path().join(identity::FILE);
        let problem = format!("it is missing, though there are segments; {REMEDY}");
        return Err(StorageError::Corrupt { file, offset: 0, problem });
    }
    Ok(false)
}

/// Returns whether segment 1 is longer than its header.
fn holds_batches(folder: &dyn Folder) -> Result<bool, StorageError> {
    let Some(segment) = Segment::open(folder, 1)? else { return Ok(false) };
    Ok(Window::new(&segment, folder)?.file_bytes() > segment::HEADER_BYTES)
}
