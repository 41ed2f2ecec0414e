//! The check that a program reads the rows of a table with the [`RowType`] that has written them.
//!
//! The stored types are not replicated state: during an upgrade, they differ between replicas by
//! the added variants. So digests and sizes omit them, and they only ever cause an error.

use std::any::TypeId;
use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_consensus_api::Payload;
use quorate_serde_check::{EditKind, TypeSchema};
use redb::ReadableTable;

use crate::Result;
use crate::format::{Interval, Path, RowType, StoredType, Writer, shown_name};
use crate::table::RowId;

thread_local! {
    /// The encoded schema of each type of values, which is slow to derive.
    static SCHEMAS: RefCell<BTreeMap<TypeId, Bytes>> = const { RefCell::new(BTreeMap::new()) };
}

impl RowType {
    pub(crate) fn of<V: Payload, I: RowId>() -> Self {
        let value = SCHEMAS.with_borrow_mut(|schemas| {
            let schema = schemas.entry(TypeId::of::<V>());
            schema
                .or_insert_with(|| V::type_schema().encode().into())
                .clone()
        });
        let id = I::NAME.into();
        Self { id, value }
    }

    /// Fails if `table` has rows that this type would read differently. Otherwise returns whether
    /// this type should replace the stored type before a write.
    pub(crate) fn check(
        &self,
        table: &[u8],
        types: &impl ReadableTable<&'static [u8], StoredType<'static>>,
        rows: &impl ReadableTable<Path<'static>, &'static [u8]>,
    ) -> Result<bool> {
        let Some(stored) = types.get(table)? else {
            return Ok(true);
        };
        let (id, value) = stored.value();
        if self.id == id && self.value == value {
            return Ok(false);
        }
        let mut all_rows = Interval::default().as_keys(table, |paths| rows.range(paths))?;
        if all_rows.next().transpose()?.is_none() {
            return Ok(true);
        }
        let changed = |edit: String| {
            let table = shown_name(table);
            Err(format!(
                "this program has changed the type of {table}, which has rows of the earlier type: \
                 {edit}; undo that edit, and add a variant at the end or migrate to a new table"
            )
            .into())
        };
        if self.id != id {
            let [old, new] = [id, &self.id].map(String::from_utf8_lossy);
            return changed(format!("the IDs were `{old}`, and are now `{new}`"));
        }
        let mut has_all_variants = true;
        for edit in TypeSchema::decode(&self.value).edits_since(&TypeSchema::decode(value)) {
            match edit.kind {
                EditKind::AddedVariant => {}
                // A program that was rolled back fails only at a row with that variant.
                EditKind::RemovedVariant => has_all_variants = false,
                // Old and new replicas would write different rows for a new field in JSON too.
                EditKind::AddedField | EditKind::RemovedField | EditKind::Breaking => {
                    return changed(edit.to_string());
                }
            }
        }
        Ok(has_all_variants)
    }
}

impl Writer<'_> {
    /// Checks and stores the type of the rows that are written to `table` next.
    pub(crate) fn declare(&mut self, table: &[u8], of: &RowType) -> Result<()> {
        if of.check(table, &self.types, &self.rows)? {
            self.types.insert(table, (&of.id[..], &of.value[..]))?;
        }
        Ok(())
    }
}
