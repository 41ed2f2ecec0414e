//! Validates or refuses a folder, and carries out the operator's answer to a refusal.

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

/// What the operator confirms after the log of a node was refused. Each refusal names the store.
///
/// A node that forgets its votes or acknowledgements can make its cluster lose committed entries: it may vote for two leaders in one
/// term, or promise the same slot twice. Receiving the whole log again does not help, because the log does not contain votes. Only a
/// **membership change** helps. Once a membership without the node is committed, its earlier votes no longer count; and when it is added
/// again, it cannot vote until it holds the whole log. So a damaged, lost or outdated log is never replaced by an empty one without such
/// a change, which [`Quarantine`](Self::Quarantine) leaves to the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub enum RecoveryMode {
    /// Accepts only an intact log in its original folder. The default.
    #[default]
    Strict,
    /// The folder was moved or copied. It holds the newest state of its node, and no other copy will ever be used again.
    AcceptMoved,
    /// If the log is damaged, the node rejoins by itself without its content. Everything but the snapshots is set aside, under names that
    /// end in `aside`, and the node begins a new store in quarantine: it cannot vote, and its messages do not count, until the cluster
    /// has readmitted it and the leader has sent it everything. That requires a majority without this node, and an engine that can change
    /// its members.
    ///
    /// Meant to be set permanently. Each start then reads the whole log, not only its summary.
    Quarantine,
    /// **Unsafe.** If this store is damaged, its log is cut before the damage. The votes, promises and entries after that are forgotten,
    /// although they were acknowledged: the cluster may lose writes that it has answered, and its members may differ for ever. Use it to
    /// save what is left after the loss of a majority, and remove it after one start. The part that is cut off is set aside.
    UnsafeTruncate(StoreId),
    /// The former name of [`UnsafeTruncate`](Self::UnsafeTruncate). It does the same.
    #[deprecated(note = "it is called `UnsafeTruncate`")]
    #[doc(hidden)]
    UnsafeCut(StoreId),
}

/// The former name of [`RecoveryMode`].
#[deprecated(note = "it is called `RecoveryMode`")]
pub type Confirmed = RecoveryMode;

#[allow(non_upper_case_globals, reason = "they were variants")]
impl RecoveryMode {
    /// The former name of [`Strict`](Self::Strict).
    #[deprecated(note = "it is called `Strict`")]
    pub const Nothing: Self = Self::Strict;
    /// The former name of [`AcceptMoved`](Self::AcceptMoved).
    #[deprecated(note = "it is called `AcceptMoved`")]
    pub const Moved: Self = Self::AcceptMoved;
}

impl RecoveryMode {
    /// Whether the damaged log of this store is to be truncated.
    #[allow(deprecated, reason = "the former name does the same")]
    fn truncates(self, store: StoreId) -> bool {
        matches!(self, Self::UnsafeTruncate(named) | Self::UnsafeCut(named) if named == store)
    }
}

pub(crate) struct Validated {
    pub(crate) store: StoreId,
    /// It replaced a refused one.
    pub(crate) is_substitute: bool,
    pub(crate) recovery: RecoveredLog,
}

/// Finds or creates the log in `folder`. Changes nothing if the log is refused.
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
            // Until the new log exists, the snapshots prove that there was one.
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
            // Each cut removes segments or shortens one, so this ends.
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

/// Whether a refusal concerns data that the log holds or has lost.
fn is_of_contents(refusal: &StorageError) -> bool {
    matches!(refusal, StorageError::Corrupt { .. } | StorageError::Foreign { field: copy_guard::FIELD, .. })
}

/// Whether data is lost for good. Otherwise another version or another setting can still read it. If all nodes of a cluster gave up such
/// a log, none could supply it again.
fn is_lost(refusal: &StorageError) -> bool {
    let StorageError::Corrupt { problem, .. } = refusal else { return false };
    !problem.contains(operation::NEWER) && !problem.contains(recovery::WHOLE)
}

/// Adds the number of the store to the refusal.
pub(crate) fn naming(mut refusal: StorageError, store: Option<StoreId>) -> StorageError {
    if let (StorageError::Corrupt { problem, .. }, Some(store)) = (&mut refusal, store) {
        *problem = format!("{problem} (this is store {store})");
    }
    refusal
}

/// The id of the store that is or was in the folder, from whatever file still has it.
pub(crate) fn store_of(folder: &dyn Folder) -> Result<Option<StoreId>, StorageError> {
    if let Some(store) = identity::store_of(folder)?.or(snapshots::store_of(folder)?) {
        return Ok(Some(store));
    }
    let headers = recovery::list(folder)?.into_iter();
    let mut segments = headers.filter_map(|seq| Segment::open(folder, seq).ok().flatten());
    Ok(segments.next().map(|segment| segment.header.store))
}

/// Recovers the log in the folder. If it was cut, the `newest` snapshot may replace missing segments.
fn find(
    folder: &dyn Folder,
    identity: &Identity,
    config: FileLogConfig,
    newest: Option<&SnapshotMark>,
) -> Result<Validated, StorageError> {
    let (store, is_substitute) =
        if is_there(folder)? { identity::check(folder, identity)? } else { create(folder, identity, false)? };
    copy_guard::check(folder, store, config.takes_copies())?;
    // A simulator needs the same operations in the same order in each run.
    let threads = if config.inline { 1 } else { recovery::threads() };
    let recovery = recovery::recover(folder, store, threads, newest, &mut |_| ())?;
    if config.confirmed == RecoveryMode::Quarantine || config.confirmed.truncates(store) {
        // A start does not check small entries that are stored together. So the refusal may have come from a reader.
        recovery
            .logs
            .iter()
            .try_for_each(|(_, log)| reader::read_through(folder, &log.extents, |_| Ok(())))?;
    }
    Ok(Validated { store, is_substitute, recovery })
}

/// Creates a new log, which may replace one that was set aside.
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

/// Whether there is a log. A log that lacks only its IDENTITY is refused.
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
    // The identity is written last, so without it there can only be the remains of an interrupted creation.
    let segments = recovery::list(folder)?;
    if segments.iter().any(|seq| *seq != 1) || (segments == [1] && holds_batches(folder)?) {
        let file = folder.path().join(identity::FILE);
        let problem = format!("it is missing, though there are segments; {REMEDY}");
        return Err(StorageError::Corrupt { file, offset: 0, problem });
    }
    Ok(false)
}

fn holds_batches(folder: &dyn Folder) -> Result<bool, StorageError> {
    let Some(segment) = Segment::open(folder, 1)? else { return Ok(false) };
    Ok(Window::new(&segment, folder)?.file_bytes() > segment::HEADER_BYTES)
}
