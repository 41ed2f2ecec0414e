//! [`Extension`]: the end of a snapshot's header. A writer stored only the parts that it knew, so
//! any suffix of them may be missing.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{ChangePosition, Failure, Index, Wire};

use crate::applier::command_gap::get_commands_end;
use crate::applier::control::ControlState;
use crate::applier::late_entries::LateEntries;
use crate::applier::restore_point::RestorePoint;
use crate::applier::skipped::Skipped;
use crate::comparison::record::Record;
use crate::format::snapshot_header::SnapshotHeader;

/// Precedes the agreed schema. No restore point begins with these bytes.
const SCHEMA_MARK: &[u8; 8] = b"\xffschema\xff";

/// The decoded extension of a [`SnapshotHeader`].
pub(crate) struct Extension {
    pub(crate) control: ControlState,
    pub(crate) skipped: Skipped,
    pub(crate) commands_end: ChangePosition,
    pub(crate) late: LateEntries,
    /// The encoded schema that the members have agreed on, or no bytes.
    pub(crate) schema: Bytes,
    pub(crate) compared: Record,
    pub(crate) restore_point: Option<Box<RestorePoint>>,
}

impl Extension {
    /// Decodes the extension of the snapshot of entry `index`.
    pub(crate) fn decode(header: &SnapshotHeader, index: Index) -> Result<Self, Failure> {
        let mut control = ControlState::default();
        let mut skipped = Skipped::after(index);
        let mut from = header.extension.clone();
        if !from.is_empty() {
            let cut_short = || Failure("the header of the snapshot is cut short".to_owned());
            control = ControlState::take(&mut from).map_err(|_| cut_short())?;
            skipped = Skipped::default();
            skipped.extend_from(&mut from).map_err(|_| cut_short())?;
        }
        Ok(Self {
            control,
            skipped,
            commands_end: get_commands_end(&mut from, index),
            late: LateEntries::decode(&mut from, index, header.time),
            schema: take_schema(&mut from),
            compared: Record::decode(&mut from),
            restore_point: RestorePoint::decode(&mut from),
        })
    }
}

/// Appends the encoded `schema`, unless it is empty.
pub(super) fn put_schema(schema: &Bytes, out: &mut BytesMut) {
    if !schema.is_empty() {
        out.extend_from_slice(SCHEMA_MARK);
        schema.put(out);
    }
}

fn take_schema(from: &mut Bytes) -> Bytes {
    if !from.starts_with(SCHEMA_MARK) {
        return Bytes::new();
    }
    *from = from.slice(SCHEMA_MARK.len()..);
    Bytes::take(from).unwrap_or_default()
}
