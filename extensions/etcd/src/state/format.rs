//! [`StateSnapshot`], and its encoding in the node's snapshots and backups.
//!
//! | format | fixture in `tests/released/data` |
//! |---|---|
//! | without limits, by 0.1.1 | `0896e3d/etcd-raft.tar.xz` |
//! | with limits | `c346846/etcd-raft.tar.xz` |

use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::BytesMut;
use quorate::machine::{Failure, LogTime, Payload, Snapshot};
use quorate_coordination::StoreSnapshot;

use crate::accounts::Accounts;
use crate::state::quotas::Quotas;
use crate::state::tokens::{ExtendedTokens, TokenId};
use crate::state::{Alarms, Members};

/// Magic of a snapshot without accounts. It is followed by the members, with a length prefix (u32,
/// little-endian), and the store's snapshot.
const MAGIC: &[u8; 8] = b"QRETCD01";
/// Magic of a snapshot with accounts. It is followed by the length-prefixed accounts, and then by
/// the same parts as [`MAGIC`]. It is used only if there are accounts.
const MAGIC_WITH_ACCOUNTS: &[u8; 8] = b"QRETCD02";
/// Magic of a snapshot with alarms. It is followed by the length-prefixed alarms, and then by
/// either of the other two formats.
const MAGIC_WITH_ALARMS: &[u8; 8] = b"QRETCD03";
/// Magic of a snapshot with quotas or extended tokens. It is followed by a length-prefixed
/// [`LimitsPart`], and then by any other format.
const MAGIC_WITH_LIMITS: &[u8; 8] = b"QRETCD05";
/// Maximum encoded size of the members' announcements.
const MEMBERS_BYTES_MAX: u32 = 16 << 20;

/// A point-in-time snapshot of a [`State`](crate::State). It shares its data with the live state.
#[derive(Clone, Debug)]
pub struct StateSnapshot {
    pub(crate) store: StoreSnapshot,
    pub(crate) members: Members,
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) alarms: Alarms,
    pub(crate) quotas: Quotas,
    pub(crate) tokens: ExtendedTokens,
    pub(crate) time: LogTime,
}

/// The parts of an encoded snapshot that precede the store.
pub(crate) struct SnapshotHeader {
    pub(crate) limits: LimitsPart,
    pub(crate) alarms: Alarms,
    pub(crate) accounts: Accounts,
    pub(crate) members: Members,
}

/// The quotas, the extended tokens, and the log time by which a restarted member checks tokens
/// until it applies a command.
type LimitsPart = (Quotas, Vec<(TokenId, u64)>, LogTime);

impl Snapshot for StateSnapshot {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        let tokens = self.tokens.to_list();
        if !self.quotas.is_empty() || !tokens.is_empty() {
            out.write_all(MAGIC_WITH_LIMITS)?;
            write_part::<LimitsPart>(&(self.quotas, tokens, self.time), out)?;
        }
        if !self.alarms.is_empty() {
            out.write_all(MAGIC_WITH_ALARMS)?;
            write_part(&self.alarms, out)?;
        }
        if self.accounts.is_untouched() {
            out.write_all(MAGIC)?;
        } else {
            out.write_all(MAGIC_WITH_ACCOUNTS)?;
            write_part(&*self.accounts, out)?;
        }
        write_part(&self.members, out)?;
        self.store.write_to(out)
    }
}

pub(crate) fn encoded(part: &impl Payload) -> io::Result<BytesMut> {
    let mut bytes = BytesMut::new();
    part.encode(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

/// Writes `part` with its length as a prefix.
fn write_part<T: Payload>(part: &T, out: &mut dyn Write) -> io::Result<()> {
    let part = encoded(part)?;
    out.write_all(
        &u32::try_from(part.len())
            .map_err(io::Error::other)?
            .to_le_bytes(),
    )?;
    out.write_all(&part)
}

/// Reads the parts of a snapshot that precede the store.
pub(crate) fn read_header(from: &mut dyn Read) -> Result<SnapshotHeader, Failure> {
    let mut magic = [0; MAGIC.len()];
    from.read_exact(&mut magic)?;
    let mut limits = LimitsPart::default();
    if &magic == MAGIC_WITH_LIMITS {
        limits = read_part(from, u32::MAX)?;
        from.read_exact(&mut magic)?;
    }
    let mut alarms = Alarms::new();
    if &magic == MAGIC_WITH_ALARMS {
        alarms = read_part(from, u32::MAX)?;
        from.read_exact(&mut magic)?;
    }
    let mut accounts = match &magic {
        MAGIC => Accounts::default(),
        MAGIC_WITH_ACCOUNTS => read_part(from, u32::MAX)?,
        _ => {
            return Err(Failure(
                "the snapshot was not written by quorate-etcd".to_owned(),
            ));
        }
    };
    accounts.recompute_derived();
    let members = read_part(from, MEMBERS_BYTES_MAX)?;
    Ok(SnapshotHeader {
        limits,
        alarms,
        accounts,
        members,
    })
}

/// Reads a length-prefixed part of at most `bytes_max` bytes.
fn read_part<T: Payload>(from: &mut dyn Read, bytes_max: u32) -> Result<T, Failure> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    if length > bytes_max {
        return Err(Failure(format!(
            "a part of the snapshot would take {length} bytes"
        )));
    }
    // Allocate for the bytes that arrive, not for the untrusted length.
    let mut part = Vec::new();
    from.take(length.into()).read_to_end(&mut part)?;
    if part.len() < length as usize {
        return Err(Failure("the snapshot ends early".to_owned()));
    }
    T::decode(part.into()).map_err(|error| Failure(error.to_string()))
}
