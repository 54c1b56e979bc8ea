//! Encodes the keys that have to be compared between rows as entries of one sort.
//!
//! An entry's key is the number of its rule (2 bytes), followed by an index key. Its value is empty for a
//! parent row. Otherwise it has the length of the row's stored key (4 bytes), that key, and the index value.

use bytes::Bytes;
use ilmenite_alter::{DdlError, Result};
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{ColumnId, IndexId, IndexInfo, TableInfo};
use ilmenite_codec::key::decode_record_handle;
use ilmenite_codec::{IndexDecoder, IndexEncoder, IndexLayout};
use ilmenite_store::KvBatch;
use ilmenite_table::{
    IndexCodec, RowExtender, decode_duplicate, foreign_key_layout, handle_text, values_text,
};
use ilmenite_task::TaskError;
use ilmenite_types::FieldType;
use serde::{Deserialize, Serialize};

use super::batch::{RowStage, StagedBatch};
use super::checks::ReferenceViolation;
use super::findings::Phase;
use crate::conflict::repartition_duplicate_error;
use crate::validate::Violation;

/// A constraint on the rows that have the same key.
#[derive(Serialize, Deserialize)]
pub(super) enum KeyRule {
    /// A new index. It has sort entries only if it is unique.
    Index(Box<TableInfo>, IndexId),
    /// A unique index, or the clustered key, of a table whose partitions were merged.
    Merged(Box<TableInfo>, Option<IndexId>),
    Reference(Box<Reference>),
}

/// A new foreign key whose parent rows or index exist only in the simulation.
#[derive(Serialize, Deserialize)]
pub(super) struct Reference {
    pub child: (TableInfo, Vec<ColumnId>),
    pub parent: (TableInfo, Vec<ColumnId>),
    /// See `ForeignKey::parent_types`.
    pub parent_types: Vec<FieldType>,
    pub violation: ReferenceViolation,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum KeyRole {
    /// The rows can violate the rule.
    Checked,
    /// The rows are the parents of a `Reference`.
    Parent,
}

impl Reference {
    fn layout(&self, role: KeyRole) -> Result<IndexLayout> {
        let (table, columns) = match role {
            KeyRole::Checked => &self.child,
            KeyRole::Parent => &self.parent,
        };
        Ok(foreign_key_layout(
            table,
            columns,
            &self.parent_types,
            self.parent.0.id,
        )?)
    }
}

fn find_index(table: &TableInfo, id: IndexId) -> Result<&IndexInfo> {
    table
        .index_by_id(id)
        .ok_or_else(|| DdlError::bug(format!("index {id} is missing from the table")))
}

impl KeyRule {
    /// Decodes an index key and value that violate the rule.
    pub(super) fn violation(&self, key: &[u8], value: &Bytes) -> Result<Violation> {
        let (rule, values) = match self {
            KeyRule::Index(table, id) | KeyRule::Merged(table, Some(id)) => {
                let index = find_index(table, *id)?;
                let values = IndexCodec::new(table, index)?.values(key, value, None)?;
                (
                    index.name.original.clone(),
                    decode_duplicate(table, index, &values),
                )
            }
            KeyRule::Merged(table, None) => (
                "PRIMARY".to_owned(),
                handle_text(table, &decode_record_handle(key)?.to_owned()),
            ),
            KeyRule::Reference(reference) => {
                let (layout, mut values) = (reference.layout(KeyRole::Checked)?, Vec::new());
                IndexDecoder::for_index_columns(&layout)?.decode(key, value, None, &mut values)?;
                let types = layout.columns.iter().map(|column| &column.field_type);
                (
                    reference.violation.constraint.clone(),
                    values_text(types.zip(&values)),
                )
            }
        };
        let error = match self {
            KeyRule::Index(table, _) => DdlError::DuplicateEntry {
                entry: values.clone(),
                key: format!("{}.{rule}", table.name),
            },
            KeyRule::Merged(..) => repartition_duplicate_error(),
            KeyRule::Reference(reference) => reference.violation.error.clone(),
        };
        Ok(Violation {
            at: 0,
            error,
            rule,
            values,
        })
    }
}

fn damaged_entry() -> DdlError {
    DdlError::bug("a sort entry of a row validation is truncated")
}

/// Returns the rule's number and the index key of a sort entry.
pub(super) fn split_key(key: &[u8]) -> Result<(u16, &[u8])> {
    let (rule, rest) = key.split_first_chunk().ok_or_else(damaged_entry)?;
    Ok((u16::from_be_bytes(*rule), rest))
}

/// Returns the row's stored key and the index value of a sort entry.
pub(super) fn split_value(value: &[u8]) -> Result<(&[u8], &[u8])> {
    let (length, rest) = value.split_first_chunk().ok_or_else(damaged_entry)?;
    rest.split_at_checked(u32::from_be_bytes(*length) as usize)
        .ok_or_else(damaged_entry)
}

pub(super) struct KeyStage {
    number: u16,
    role: KeyRole,
    /// The index's name, or `None` for a foreign key, whose keys do not depend on the row's partition.
    index_name: Option<String>,
    extender: RowExtender,
    /// The encoder of the keys, or `None` if the rows' own keys are compared.
    encoder: Option<IndexEncoder>,
    buffers: [Vec<u8>; 4],
}

impl KeyStage {
    pub(super) fn new(rule: &KeyRule, number: u16, role: KeyRole) -> Result<Self> {
        let mut stage = KeyStage {
            number,
            role,
            index_name: None,
            extender: RowExtender::default(),
            encoder: None,
            buffers: Default::default(),
        };
        match rule {
            KeyRule::Index(table, id) | KeyRule::Merged(table, Some(id)) => {
                let index = find_index(table, *id)?;
                stage.index_name = Some(index.name.original.clone());
                stage.extender = RowExtender::for_indexes_of_complete_rows(table, &[*id])?;
                stage.encoder = Some(IndexCodec::new(table, index)?.encoder()?);
            }
            KeyRule::Merged(_, None) => {}
            KeyRule::Reference(reference) => {
                stage.encoder = Some(IndexEncoder::new(&reference.layout(role)?)?)
            }
        }
        Ok(stage)
    }

    fn encode(&mut self, batch: &StagedBatch, at: usize, out: &mut KvBatch) -> ilmenite_table::Result<()> {
        let [key, value, extended, sort_value] = &mut self.buffers;
        let mut push = |key: &[u8], value: &[u8]| {
            sort_value.clear();
            if self.role == KeyRole::Checked {
                let stored_key = batch.stored_key(at);
                sort_value.extend_from_slice(&(stored_key.len() as u32).to_be_bytes());
                sort_value.extend_from_slice(stored_key);
                sort_value.extend_from_slice(value);
            }
            out.push_prefixed(&self.number.to_be_bytes(), key, sort_value);
        };
        let Some(encoder) = &mut self.encoder else {
            push(batch.rows.key(at), &[]);
            return Ok(());
        };
        let (handle, row) = (decode_record_handle(batch.rows.key(at))?, batch.rows.row(at));
        let row = self.extender.extend_shared(&row, handle, extended)?;
        if !self.extender.index_includes_row(0) {
            return Ok(());
        }
        if self.index_name.is_some() {
            encoder.set_table(batch.table_id(at));
        }
        let mut entries = encoder.entries(row, handle)?;
        // A key with a NULL is not unique. It has no duplicates and refers to no parent.
        while let Some(is_unique) = entries.next(key, value)? {
            if is_unique {
                push(key, value);
            }
        }
        Ok(())
    }
}

#[boxed_async]
impl RowStage for KeyStage {
    async fn apply(&mut self, batch: &mut StagedBatch) -> Result<(), TaskError> {
        let mut entries = std::mem::take(&mut batch.sort_entries);
        for at in 0..batch.rows.len() {
            ilmenite_base::background::yield_periodically(at);
            if let Err(error) = self.encode(batch, at, &mut entries) {
                let cause = self.index_name.clone().map(|name| (name, String::new()));
                batch.report(Phase::Scan, Violation::from_expression_error(at, error, cause)?);
            }
        }
        batch.sort_entries = entries;
        Ok(())
    }
}
