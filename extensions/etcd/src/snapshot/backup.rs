//! Writes a state as a backup of quorate, which is what a new cluster of any engine begins with.
//!
//! Only a running node takes backups, and each would put its own clock and log into one. The members must begin with the same bytes, so this
//! writes version 1 of the format in `docs/log-format.md` itself. Later versions of quorate read it, as every released format.

use std::any::type_name;
use std::io::{self, Write};

use bytes::BufMut;
use consensus_api::ClusterName;
use quorate::{Membership, NodeId, Payload, Snapshot, StateMachine};

use crate::state::{Command, State};

/// How a backup begins.
pub(super) const MAGIC: &[u8; 8] = b"QRMBACK\n";
const VERSION: u32 = 1;
/// The bytes of the state between two checksums.
const PIECE_BYTES: usize = 1 << 20;
/// The entry that the state replaces.
const INDEX: u64 = 1;
/// The level of quorate that this form of a state needs: that of the first release.
const LEVEL: u32 = 0;
/// The form of a node's snapshot that says which version the members have agreed on.
const WITH_AGREEMENT: u64 = 3;
/// Stands for the name of a cluster that is not known.
const UNNAMED: &str = "(etcd)";

/// Writes the backup. It demands this program's version of the state machine, since the state may have accounts and its leases count
/// measured time: no earlier program joins the new cluster.
pub(super) fn write(state: &State, cluster: Option<&str>, out: &mut dyn Write) -> io::Result<()> {
    let mut version = Vec::new();
    version.put_u32_le(LEVEL);
    version.put_u32_le(state.machine_version());
    let mut counted = Counted(0);
    write_state(state, &version, &mut counted)?;

    let mut description = Vec::new();
    // Log time begins with the new cluster, and the time of the backup is not known.
    [INDEX, 0, 0, counted.0].into_iter().for_each(|number| description.put_u64_le(number));
    description.put_slice(&version);
    let cluster = cluster.filter(|name| ClusterName::new(name).is_some()).unwrap_or(UNNAMED);
    // A restore replaces the members and the engine.
    let members = Membership::of_voters([NodeId(1)]).map_err(io::Error::other)?.encode();
    let (service, commands) = (type_name::<State>(), Command::form().encode());
    for part in [cluster.as_bytes(), &b"raft"[..], service.as_bytes(), &members[..], &commands[..]] {
        description.put_u32_le(part.len() as u32);
        description.put_slice(part);
    }

    let mut out = Sealed { out, crc: 0, open_bytes: 0 };
    let length = (description.len() as u32).to_le_bytes();
    for part in [[&MAGIC[..], &VERSION.to_le_bytes()[..], &length[..]].concat(), description] {
        out.write_all(&part)?;
        out.seal()?;
    }
    write_state(state, &version, &mut out)?;
    out.seal()?;
    out.flush()
}

/// A node's snapshot: its form, log time, the agreed version, the bytes of sessions (none), and the state.
fn write_state(state: &State, version: &[u8], out: &mut dyn Write) -> io::Result<()> {
    let mut header = Vec::new();
    header.put_u64_le(WITH_AGREEMENT);
    header.put_u64_le(0);
    header.put_u32_le(version.len() as u32);
    header.put_slice(version);
    header.put_u64_le(0);
    out.write_all(&header)?;
    state.snapshot().write_to(out)
}

/// Counts what is written.
struct Counted(u64);

impl Write for Counted {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Puts a checksum behind each piece.
struct Sealed<'a> {
    out: &'a mut dyn Write,
    crc: u32,
    /// Those since the last checksum.
    open_bytes: usize,
}

impl Sealed<'_> {
    /// Ends the piece, if one was begun.
    fn seal(&mut self) -> io::Result<()> {
        if self.open_bytes == 0 {
            return Ok(());
        }
        self.open_bytes = 0;
        self.out.write_all(&self.crc.to_le_bytes())
    }
}

impl Write for Sealed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(PIECE_BYTES - self.open_bytes)];
        self.out.write_all(bytes)?;
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        self.open_bytes += bytes.len();
        if self.open_bytes == PIECE_BYTES {
            self.seal()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
