//! Applies a job's row transformations in memory.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ilmenite_alter::{DdlError, Result};
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_codec::row::RowWriter;
use ilmenite_codec::{HandleRef, RowDecoder, encode_record_key};
use ilmenite_store::KvBatch;
use ilmenite_table::{
    DmlSimulator, HandleMaker, NumberReader, RepartitionCopier, RowConverter, RowExtender, SimpleDml,
    handle_layout, row_column,
};
use ilmenite_task::TaskError;
use ilmenite_types::Datum;
use serde::{Deserialize, Serialize};

use super::batch::{RowStage, StagedBatch};
use super::checks::PartitioningValues;
use super::findings::Phase;
use crate::validate::Violation;

/// A transformation of the rows of the tables or partitions `from`, which are in `to` afterwards. Except for
/// a repartitioning, the two lists correspond by position.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct RowStep {
    pub from: Vec<TableId>,
    pub to: Vec<TableId>,
    pub transform: Transform,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Transform {
    /// Stores consecutive numbers in the column of the table's `row_numbering`.
    Number(Box<TableInfo>),
    /// Computes the shadow columns and new stored columns of a table that is being altered.
    Rewrite(Box<TableInfo>),
    /// Replaces the handles of `from` with those of `to`, and leaves the rows' values unchanged.
    Rekey {
        from: Box<TableInfo>,
        to: Box<TableInfo>,
    },
    /// Converts rows to the storage layout of another table with the same definition.
    Convert {
        from: Box<TableInfo>,
        to: Box<TableInfo>,
    },
    /// Moves rows to the new partitions of a table that is being repartitioned.
    Repartition(Box<TableInfo>),
    /// Updates or deletes rows.
    Dml(Box<(TableInfo, SimpleDml)>),
}

impl RowStep {
    pub(super) fn between(from: &TableInfo, to: &TableInfo, transform: Transform) -> Self {
        RowStep {
            from: from.physical_ids().collect(),
            to: to.physical_ids().collect(),
            transform,
        }
    }

    /// Replaces the ids that this step fills with the ids whose rows it needs for them. Returns whether there
    /// were any.
    pub(super) fn trace_back(&self, ids: &mut BTreeSet<TableId>) -> bool {
        let filled: Vec<usize> = (0..self.to.len())
            .filter(|at| ids.remove(&self.to[*at]))
            .collect();
        match self.transform {
            _ if filled.is_empty() => return false,
            Transform::Number(_) | Transform::Repartition(_) => ids.extend(&self.from),
            _ => ids.extend(filled.iter().filter_map(|at| self.from.get(*at))),
        }
        true
    }
}

enum Transformer {
    /// The last field is the greatest number so far.
    Number(Box<(NumberReader, RowWriter, u64)>),
    Rewrite(RowExtender),
    Rekey(Box<(RowDecoder, HandleMaker, Vec<Datum>)>),
    Convert(Box<RowConverter>),
    Repartition(Box<(RepartitionCopier, PartitioningValues)>),
    Dml(Box<DmlSimulator>),
}

pub(super) struct TransformStage {
    /// The destination of each table or partition that the step applies to.
    destinations: BTreeMap<TableId, TableId>,
    transformer: Transformer,
    /// The number of rows so far, which also serves as a new hidden row id.
    rows: i64,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl TransformStage {
    pub(super) fn new(step: &RowStep) -> Result<Self> {
        let transformer = match &step.transform {
            Transform::Number(table) => {
                let numbers = NumberReader::for_table(table)?
                    .ok_or_else(|| DdlError::bug("the table has no column to number"))?;
                let last = numbers.column.numbering.first.saturating_sub(1);
                Transformer::Number(Box::new((numbers, RowWriter::new(), last)))
            }
            Transform::Rewrite(table) => Transformer::Rewrite(RowExtender::for_new_columns(table)?),
            Transform::Rekey { from, to } => {
                let columns = to.columns.iter().map(row_column).collect::<Result<Vec<_>, _>>()?;
                let decoder = RowDecoder::new(&columns, &handle_layout(from)?)?;
                Transformer::Rekey(Box::new((decoder, HandleMaker::new(to)?, Vec::new())))
            }
            Transform::Convert { from, to } => Transformer::Convert(Box::new(RowConverter::new(from, to)?)),
            Transform::Dml(change) => Transformer::Dml(Box::new(DmlSimulator::new(&change.0, &change.1)?)),
            Transform::Repartition(table) => {
                // The copier writes no entries here, so a worker need not load the models of VECTOR indexes.
                let mut table = table.clone();
                table.indexes.retain(|index| !index.is_vector());
                table.retained_indexes.clear();
                if let Some(layout) = table
                    .repartition_target
                    .as_mut()
                    .and_then(|new| new.layout.as_mut())
                {
                    layout.table.indexes.retain(|index| !index.is_vector());
                }
                let (copier, target) = RepartitionCopier::for_repartitioning(&table)?
                    .zip(table.after_repartitioning())
                    .ok_or_else(|| DdlError::bug("a repartitioning has no target layout"))?;
                Transformer::Repartition(Box::new((copier.only_rows(), PartitioningValues::new(&target)?)))
            }
        };
        Ok(TransformStage {
            destinations: step
                .from
                .iter()
                .copied()
                .zip(step.to.iter().copied().cycle())
                .collect(),
            transformer,
            rows: 0,
            key: Vec::new(),
            value: Vec::new(),
        })
    }

    fn transform(
        &mut self,
        (from, to): (TableId, TableId),
        handle: HandleRef<'_>,
        row: &Bytes,
        out: &mut KvBatch,
    ) -> ilmenite_table::Result<()> {
        self.rows += 1;
        let (new_handle, row) = match &mut self.transformer {
            Transformer::Number(state) => {
                let (numbers, writer, last) = &mut **state;
                match numbers.read(row, handle)?.filter(|_| numbers.column.is_shadow) {
                    Some(number) => {
                        *last = number.max(*last);
                        (None, &row[..])
                    }
                    None => {
                        // The error names the same row as that of the job.
                        let column = &numbers.column;
                        match column.is_shadow {
                            true => column.check_fit(*last, 1)?,
                            false => column
                                .check_fit(column.numbering.first.saturating_sub(1), self.rows as u64)?,
                        }
                        *last += 1;
                        numbers.column.write(row, *last, writer, &mut self.value)?;
                        (None, &self.value[..])
                    }
                }
            }
            Transformer::Rewrite(extender) => (None, extender.extend_shared(row, handle, &mut self.value)?),
            Transformer::Rekey(state) => {
                let (decoder, handles, values) = &mut **state;
                values.clear();
                decoder.decode(row, handle, None, values)?;
                (Some(handles.handle(values, Some(self.rows), None)?), &row[..])
            }
            Transformer::Convert(converter) => {
                let handle = converter.convert(row, handle, self.rows, &mut self.value)?;
                (Some(handle), &self.value[..])
            }
            Transformer::Dml(dml) => match dml.apply((row, handle), self.rows as u64, &mut self.value)? {
                Some(row) => (None, row),
                None => return Ok(()),
            },
            Transformer::Repartition(state) => {
                return match state.0.copy(from, row, handle, out)? {
                    true => Ok(()),
                    false => Err(state.0.no_partition_error(from, row, handle)),
                };
            }
        };
        self.key.clear();
        encode_record_key(
            to,
            new_handle.as_ref().map_or(handle, |new| new.as_ref()),
            &mut self.key,
        );
        out.push(&self.key, row);
        Ok(())
    }
}

#[boxed_async]
impl RowStage for TransformStage {
    async fn apply(&mut self, batch: &mut StagedBatch) -> Result<(), TaskError> {
        batch.replace_rows(|batch, at, out| {
            let (from, handle, row) = (batch.table_id(at), batch.rows.handle(at)?, batch.rows.row(at));
            let Some(&to) = self.destinations.get(&from) else {
                out.push(batch.rows.key(at), &row);
                return Ok(());
            };
            let Err(error) = self.transform((from, to), handle, &row, out) else {
                return Ok(());
            };
            let (phase, cause) = match &mut self.transformer {
                Transformer::Number(state) => {
                    let number = u128::from(state.2) + 1;
                    (
                        Phase::Numbering,
                        Some((state.0.column.name.clone(), number.to_string())),
                    )
                }
                Transformer::Rewrite(extender) => (Phase::Scan, extender.failed_column()),
                Transformer::Repartition(state) => (Phase::Scan, state.1.describe_last(&state.0)),
                Transformer::Rekey(_) | Transformer::Convert(_) | Transformer::Dml(_) => (Phase::Scan, None),
            };
            batch.report(phase, Violation::from_expression_error(at, error, cause)?);
            Ok(())
        })
    }
}
