//! The snapshot of a [`Shard`]. The *sealed half* is the state that a split has set aside, until its new group has received it.
//!
//! ```text
//!  0                                                        a group that has received nothing
//!  1  length u64, header  [length u64, the sealed half]     any other group; the half is present if the header names its group
//!  then, up to the end, the snapshot of the user's state
//! ```

use std::io::{self, Read, Write};

use consensus_api::{Failure, GroupId, SerdeSnapshot, Snapshot};
use serde::{Deserialize, Serialize};

use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::Shard;
use crate::shard::transfer::Incoming;
use crate::span::Span;

/// Format byte of an empty shard. A node treats an all-zero snapshot as no state, so a new group need not write it.
const BLANK: u8 = 0;
const FORMAT: u8 = 1;

#[derive(Default, Serialize, Deserialize)]
struct Header {
    span: Option<Span>,
    outgoing: Option<GroupId>,
    incoming: Option<Incoming>,
}

pub(crate) struct ShardSnapshot<T> {
    header: Header,
    half: Option<T>,
    state: T,
}

impl<T> ShardSnapshot<T> {
    pub(super) fn of<S: Partition<Snapshot = T>>(shard: &Shard<S>, version: u32) -> Self {
        let mut outgoing = shard.outgoing.as_ref();
        if mutated("shard/snapshot-without-the-half") {
            outgoing = None;
        }
        let (span, incoming) = (shard.span.clone(), shard.incoming.clone());
        Self {
            header: Header { span, outgoing: outgoing.map(|(to, _)| *to), incoming },
            half: outgoing.map(|(_, half)| half.snapshot_at(version)),
            state: shard.state.snapshot_at(version),
        }
    }
}

impl<T: Snapshot> Snapshot for ShardSnapshot<T> {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        if self.header.span.is_none() && self.header.incoming.is_none() {
            out.write_all(&[BLANK])?;
        } else {
            out.write_all(&[FORMAT])?;
            write_part(SerdeSnapshot(self.header), out)?;
            self.half.map_or(Ok(()), |half| write_part(half, out))?;
        }
        self.state.write_to(out)
    }
}

fn write_part(part: impl Snapshot, out: &mut dyn Write) -> io::Result<()> {
    let mut bytes = Vec::new();
    part.write_to(&mut bytes)?;
    out.write_all(&(bytes.len() as u64).to_le_bytes())?;
    out.write_all(&bytes)
}

fn read_part<T>(
    from: &mut dyn Read,
    read: impl FnOnce(&mut dyn Read) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut len = [0; 8];
    from.read_exact(&mut len)?;
    let mut part = from.take(u64::from_le_bytes(len));
    let value = read(&mut part)?;
    io::copy(&mut part, &mut io::sink())?;
    if part.limit() == 0 { Ok(value) } else { Err(Failure("the snapshot is cut short".to_owned())) }
}

fn read_header(from: &mut dyn Read) -> Result<Header, Failure> {
    let mut format = [0];
    from.read_exact(&mut format)?;
    match format {
        [BLANK] => Ok(Header::default()),
        [FORMAT] => read_part(from, SerdeSnapshot::read_from),
        [other] => {
            Err(Failure(format!("the snapshot of a partition has format {other}; use a newer program")))
        }
    }
}

pub(super) fn restore<S: Partition>(
    shard: &mut Shard<S>,
    version: u32,
    from: &mut dyn Read,
) -> Result<(), Failure> {
    let Header { span, outgoing, incoming } = read_header(from)?;
    (shard.span, shard.incoming, shard.outgoing) = (span, incoming, None);
    if let Some(to) = outgoing {
        let mut half = (shard.factory)();
        read_part(from, |part| half.restore_at(version, part))?;
        shard.outgoing = Some((to, half));
    }
    shard.state.restore_at(version, from)
}

pub(super) fn proofread<S: Partition>(version: u32, from: &mut dyn Read) -> Result<(), Failure> {
    if read_header(from)?.outgoing.is_some() {
        read_part(from, |part| S::proofread(version, part))?;
    }
    S::proofread(version, from)
}
