//! [`Notes`]: the file `NOTES`, with the lost tail of each log, and its node's record of the peers.
//!
//! A lost tail is durable before the log is cut. All other changes are written in the background.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    LogSummary, LostTail, MessageError, Note, StorageError, StoreId, Wire, wire,
};
use quorate_lock::lock;
use quorate_mutation::mutated;

use crate::disk::{File, Folder};
use crate::format::operation::LogId;
use crate::format::segment;
use crate::index::logs::Logs;
use crate::recovery::lost_tail::LostEntries;

pub(crate) const FILE: &str = "NOTES";
const MAGIC: [u8; 8] = *b"QRMNOTES";
const VERSION: u32 = 1;

/// Minimum time between two writes in the background. The groups of a host share each write.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The notes of all logs in a directory.
#[derive(Default)]
pub(crate) struct Notes(Mutex<State>);

#[derive(Default)]
struct State {
    /// The store ID of the directory.
    store: StoreId,
    logs: BTreeMap<LogId, LogNotes>,
    /// Whether the file lacks a change.
    is_changed: bool,
    /// The earliest time of the next write in the background.
    next_write: Option<Instant>,
}

/// The notes of one log.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct LogNotes {
    lost_tail: Option<LostTail>,
    is_tail_accepted: bool,
    peer_states: Bytes,
}

wire!(LogNotes {
    lost_tail,
    is_tail_accepted,
    peer_states
});
wire!(LogId { group, number });

impl Notes {
    /// Reads the notes of `logs`, and durably adds the entries that the start is about to cut off.
    pub(crate) fn recover(
        &self,
        directory: &dyn Folder,
        store: StoreId,
        logs: &Logs,
        lost: &LostEntries,
    ) -> Result<(), StorageError> {
        let stored = load(directory, store)?;
        // A damaged file may have recorded a lost tail.
        let lost = stored.as_ref().map_or(&LostEntries::Unknown, |_| lost);
        let mut stored = stored.unwrap_or_default();
        stored.retain(|id, _| logs.get(*id).is_some());
        let mut has_new_tail = false;
        // A node acknowledges no entry before it has stored a term or a promise.
        for (id, _) in logs.iter().filter(|it| it.1.summary.hard_state.is_some()) {
            if let Some(tail) = lost.of(id) {
                let notes = stored.entry(id).or_default();
                notes.lost_tail = Some(notes.lost_tail.map_or(tail, |known| known.union(tail)));
                notes.is_tail_accepted = false;
                has_new_tail = true;
            }
        }
        *lock(&self.0) = State {
            store,
            logs: stored,
            ..State::default()
        };
        has_new_tail &= !mutated("file/lost-tail-not-stored");
        if has_new_tail {
            self.write(directory)?;
        }
        Ok(())
    }

    /// Adds the lost tail of the log `id` to its `summary`.
    pub(crate) fn complete(&self, id: LogId, summary: &mut LogSummary) {
        if let Some(notes) = lock(&self.0).logs.get(&id) {
            summary.lost_tail = notes.lost_tail;
            summary.is_tail_accepted = notes.is_tail_accepted;
        }
    }

    pub(crate) fn peer_states(&self, id: LogId) -> Bytes {
        let state = lock(&self.0);
        let notes = state.logs.get(&id);
        notes.map_or_default(|notes| notes.peer_states.clone())
    }

    /// Records a note of the log `id` in memory. Returns whether the file was current until now.
    pub(crate) fn keep(&self, id: LogId, note: Note) -> bool {
        let mut state = lock(&self.0);
        let notes = state.logs.entry(id).or_default();
        match note {
            Note::TailRecovered => (notes.lost_tail, notes.is_tail_accepted) = (None, false),
            Note::PeerStates(states) => notes.peer_states = states,
            _ => return false, // `Note` is not exhaustive
        }
        !std::mem::replace(&mut state.is_changed, true)
    }

    /// Drops the notes of a removed log from the next write on.
    pub(crate) fn forget(&self, id: LogId) {
        lock(&self.0).logs.remove(&id);
    }

    /// Accepts all lost tails in memory. Returns whether there is any.
    #[cfg(feature = "tool")]
    pub(crate) fn accept_lost_tails(&self) -> bool {
        let logs = &mut lock(&self.0).logs;
        for notes in logs.values_mut() {
            notes.is_tail_accepted = notes.lost_tail.is_some();
        }
        logs.values().any(|notes| notes.is_tail_accepted)
    }

    /// Returns the time until a write is due, or `None` if the file lacks no change.
    pub(crate) fn due_in(&self) -> Option<Duration> {
        let state = lock(&self.0);
        let remaining = |at: Instant| at.saturating_duration_since(Instant::now());
        state
            .is_changed
            .then(|| state.next_write.map_or_default(remaining))
    }

    /// Records that a write of the changes so far will follow.
    pub(crate) fn schedule_write(&self) {
        let mut state = lock(&self.0);
        state.is_changed = false;
        state.next_write = Some(Instant::now() + WRITE_INTERVAL);
    }

    /// Replaces the file durably.
    pub(crate) fn write(&self, directory: &dyn Folder) -> Result<(), StorageError> {
        let state = lock(&self.0);
        let bytes = encode(state.store, &state.logs);
        drop(state);
        segment::write_atomically(directory, FILE, &bytes).map_err(StorageError::io(
            "cannot write",
            directory.path().join(FILE),
        ))
    }

    /// Replaces the file. After a failure, the next write includes the changes.
    pub(crate) fn write_or_defer(&self, directory: &dyn Folder) {
        if let Err(error) = self.write(directory) {
            tracing::debug!(%error, "the notes of the log are written later");
            lock(&self.0).is_changed = true;
        }
    }
}

/// Returns whether a log in `directory` has a lost tail that no operator has accepted.
#[cfg(feature = "tool")]
pub(crate) fn has_lost_tail(directory: &dyn Folder, store: StoreId) -> Result<bool, StorageError> {
    let is_open = |notes: &LogNotes| notes.lost_tail.is_some() && !notes.is_tail_accepted;
    Ok(load(directory, store)?.is_none_or(|logs| logs.values().any(is_open)))
}

/// Reads the notes of `store`. Returns `None` if the file is damaged.
fn load(
    directory: &dyn Folder,
    store: StoreId,
) -> Result<Option<BTreeMap<LogId, LogNotes>>, StorageError> {
    let path = directory.path();
    let names = directory.list();
    let names = names.map_err(StorageError::io("cannot list", path))?;
    if !names.iter().any(|name| name == FILE) {
        return Ok(Some(BTreeMap::new()));
    }
    let file = directory.open(FILE);
    let file = file.map_err(StorageError::io("cannot open", path.join(FILE)))?;
    // A sector that cannot be read counts as damage.
    let bytes = read(&*file).ok();
    Ok(bytes.and_then(|bytes| decode(&bytes, store).ok()))
}

fn read(file: &dyn File) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; file.size()? as usize];
    file.read_at(&mut bytes, 0)?;
    Ok(bytes)
}

fn encode(store: StoreId, logs: &BTreeMap<LogId, LogNotes>) -> BytesMut {
    let mut out = BytesMut::new();
    (MAGIC, VERSION).put(&mut out);
    store.put(&mut out);
    Vec::from_iter(logs.clone()).put(&mut out);
    crc32c::crc32c(&out).put(&mut out);
    out
}

/// Decodes the file. The file of another store has no notes of `store`.
fn decode(bytes: &[u8], store: StoreId) -> Result<BTreeMap<LogId, LogNotes>, MessageError> {
    let damaged = MessageError("it is damaged");
    let (content, checksum) = bytes.split_last_chunk().ok_or(damaged)?;
    let from = &mut Bytes::copy_from_slice(content);
    let is_intact = u32::from_le_bytes(*checksum) == crc32c::crc32c(content);
    if !is_intact || <([u8; 8], u32)>::take(from)? != (MAGIC, VERSION) {
        return Err(damaged);
    }
    if StoreId::take(from)? != store {
        return Ok(BTreeMap::new());
    }
    Ok(Vec::take(from)?.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{Generation, GroupId, Index, NodeId};

    use super::*;

    #[test]
    fn notes_match_documented_bytes_and_any_damage_is_found() {
        let id = LogId {
            group: GroupId(7),
            number: 2,
        };
        let notes = LogNotes {
            lost_tail: Some(LostTail {
                first: Index(3),
                last: Index(4),
                generation: Generation::new(5, NodeId(6)),
            }),
            is_tail_accepted: true,
            peer_states: "ab".into(),
        };
        let logs = BTreeMap::from([(id, notes)]);
        let bytes = encode(StoreId(9), &logs);
        let fields = [
            &b"QRMNOTES\x01\0\0\0"[..],
            &9_u128.to_le_bytes(),
            b"\x01\0\0\0\x07\0\0\0",
            &2_u64.to_le_bytes(),
            &[1],
            &[3_u64, 4, 5, 6].map(u64::to_le_bytes).concat(),
            b"\x01\x02\0\0\0ab",
        ];
        assert_eq!(bytes[..bytes.len() - 4], fields.concat());
        assert_eq!(decode(&bytes, StoreId(9)), Ok(logs));
        assert_eq!(decode(&bytes, StoreId(8)), Ok(BTreeMap::new()));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert!(decode(&flipped, StoreId(9)).is_err(), "{at}");
            assert!(decode(&bytes[..at], StoreId(9)).is_err(), "{at}");
        }
    }
}
