//! The `export` task: protects a snapshot from garbage collection, writes row ranges as CSV, SQL or Parquet
//! files, and then writes their checksums.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use ilmenite_base::background;
use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_codec::RowDecoder;
use ilmenite_codec::key::{decode_record_handle, record_range};
use ilmenite_formats::{Column, FileFormat, FileSchema};
use ilmenite_sort::PlannedRange;
use ilmenite_store::{KeyRange, KvBatch, Timestamp};
use ilmenite_table::{RowExtender, handle_layout, row_column};
use ilmenite_task::{Plan, PlanInput, Progress, SubtaskContext, Task, TaskError, TaskKind, TaskState};
use ilmenite_types::Datum;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::copy::{one_timestamp, outputs, parse};
use crate::error::{Error, Result};
use crate::export_files::{
    ExportFileSetWriter, ExportLayout, ExportedFile, delete_files, file_stem, write_sums,
};
use crate::jobs::{Backups, SubtaskThrottle, failed};
use crate::scope::BackupScope;
use crate::snapshot::{self, MultiRangeScan};

const SNAPSHOT_STEP: usize = 0;
const WRITE_STEP: usize = 1;
const SUMS_STEP: usize = 2;

/// The parameters of an export. The submitting session has already written the snapshot's table definitions
/// to the `*-schema*.sql` files.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ExportSpec {
    pub scope: BackupScope,
    pub snapshot: Timestamp,
    pub layout: ExportLayout,
    /// The time zone in which TIMESTAMP values are written.
    pub time_zone: String,
    /// The file name prefixes of this export, one per database.
    pub stems: Vec<String>,
}

/// The totals of a finished export.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct ExportTotals {
    pub files: u64,
    pub rows: u64,
    pub bytes: u64,
}

impl ExportTotals {
    pub fn of(files: &[ExportedFile]) -> ExportTotals {
        ExportTotals {
            files: files.len() as u64,
            rows: files.iter().map(|file| file.rows).sum(),
            bytes: files.iter().map(|file| file.bytes).sum(),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct ExportPart {
    database: String,
    table: TableInfo,
    /// The zero-based position of this key range among the table's ranges.
    number: usize,
    piece: PlannedRange,
}

pub(crate) struct ExportKind(pub Arc<Backups>);

fn rows_of(table: &TableInfo) -> Vec<KeyRange> {
    let mut ids: Vec<_> = table.physical_ids().collect();
    ids.sort_unstable();
    let ranges = ids.into_iter().map(record_range);
    ranges.map(|(start, end)| KeyRange::new(start, end)).collect()
}

/// Decodes selected columns from stored rows, computing virtual columns as needed.
struct ExportRowDecoder {
    decoder: RowDecoder,
    extension: RowExtender,
    row: Vec<Datum>,
}

impl ExportRowDecoder {
    fn of(table: &TableInfo, columns: &[&ColumnInfo]) -> ilmenite_table::Result<ExportRowDecoder> {
        let read = columns.iter().map(|column| row_column(column));
        let is_computed =
            |column: &ColumnInfo| column.is_virtual() && columns.iter().any(|of| of.id == column.id);
        Ok(ExportRowDecoder {
            decoder: RowDecoder::new(&read.collect::<Result<Vec<_>, _>>()?, &handle_layout(table)?)?,
            extension: RowExtender::new(table, is_computed)?,
            row: Vec::new(),
        })
    }

    fn read(
        &mut self,
        key: &[u8],
        stored: &Bytes,
        zone: &jiff::tz::TimeZone,
    ) -> ilmenite_table::Result<&[Datum]> {
        let handle = decode_record_handle(key)?;
        self.row.clear();
        let stored = self.extension.extended(stored, handle)?;
        self.decoder.decode(&stored, handle, Some(zone), &mut self.row)?;
        Ok(&self.row)
    }
}

impl ExportKind {
    pub(crate) const NAME: &'static str = "export";

    /// Returns the planning input: each table with its database name and the regions that hold its rows.
    async fn facts(&self, spec: &ExportSpec) -> Result<Vec<(String, TableInfo, Vec<PlannedRange>)>> {
        let mut facts = Vec::new();
        for (database, tables) in spec.scope.read(self.0.store(), spec.snapshot).await? {
            for table in tables.into_iter().filter(TableInfo::has_rows) {
                let regions = snapshot::regions(self.0.store(), &rows_of(&table)).await?;
                facts.push((database.name.original.clone(), table, regions));
            }
        }
        Ok(facts)
    }

    async fn write(
        &self,
        context: &SubtaskContext,
        spec: &ExportSpec,
        part: &ExportPart,
    ) -> Result<Vec<ExportedFile>> {
        let (id, cancel, table) = (context.task.id, &context.cancel, &part.table);
        let mut pace = SubtaskThrottle::new(&self.0, id, cancel, None);
        pace.look().await?;
        let (storage, budget) = (self.0.storage(id).await?, self.0.slot_budget_bytes());
        // Reserve twice the file size, because the output vector grows by doubling.
        let _memory = self
            .0
            .config
            .memory
            .acquire(budget.min(2 * spec.layout.file_bytes + (32 << 20)), cancel)
            .await?;
        // SQL output omits generated columns, because an INSERT cannot assign them.
        let is_written =
            |column: &&ColumnInfo| spec.layout.format != FileFormat::Sql || !column.is_generated();
        let columns: Vec<&ColumnInfo> = table.public_columns().filter(is_written).collect();
        let zone = ilmenite_types::time_zone(&spec.time_zone);
        let zone = zone.ok_or_else(|| Error::Refused(format!("unknown time zone {}", spec.time_zone)))?;
        let column = |column: &&ColumnInfo| Column {
            name: column.name.original.clone(),
            field_type: column.field_type.clone(),
        };
        let content = FileSchema {
            table: table.name.original.clone(),
            names_columns: true,
            columns: columns.iter().map(column).collect(),
            zone: (zone.clone(), spec.time_zone.clone()),
        };
        let begin = format!(
            "{}.{}.{:06}",
            file_stem(&part.database),
            file_stem(&table.name.original),
            part.number
        );
        let mut files = ExportFileSetWriter::new(&storage, &spec.layout, content, begin, cancel)?;
        let mut values = ExportRowDecoder::of(table, &columns)?;
        let mut pairs = MultiRangeScan::new(
            self.0.store(),
            spec.snapshot,
            &rows_of(table),
            &part.piece.range(),
        );
        let mut progress = Progress {
            rows_expected: part.piece.entries,
            ..Default::default()
        };
        let mut batch = KvBatch::new();
        while pairs.next(&mut batch).await? {
            pace.go_on(batch.bytes()).await?;
            let (data, entries) = batch.into_parts();
            for (at, &(start, middle, end)) in entries.iter().enumerate() {
                background::at(at);
                let (key, stored) = (
                    &data[start as usize..middle as usize],
                    data.slice(middle as usize..end as usize),
                );
                files.push(values.read(key, &stored, &zone)?).await?;
            }
            progress.rows += entries.len() as u64;
            progress.bytes += data.len() as u64;
            context.progress(progress);
            values.row.clear();
            batch = KvBatch::from_parts(data, entries);
        }
        files.finish(part.number == 0).await
    }

    async fn write_sums(
        &self,
        context: &SubtaskContext,
        mut files: Vec<ExportedFile>,
    ) -> Result<ExportTotals> {
        let (storage, cancel) = (self.0.storage(context.task.id).await?, &context.cancel);
        let there = storage.list("", cancel).await?.into_iter();
        for object in there.filter(|object| object.path.contains("-schema") && object.path.ends_with(".sql"))
        {
            let text = storage
                .get_range(&object.path, 0..object.bytes, |_| Ok(()), cancel)
                .await?;
            files.push(ExportedFile::of(object.path, 0, &text));
        }
        files.sort_by(|a, b| a.name.cmp(&b.name));
        write_sums(&storage, &files, cancel).await?;
        Ok(ExportTotals::of(&files))
    }
}

fn plan_write(input: &PlanInput<'_>) -> Result<Plan, TaskError> {
    let tables: Vec<(String, TableInfo, Vec<PlannedRange>)> = parse(&input.facts)?;
    let regions = tables.iter().flat_map(|(.., regions)| regions);
    let piece_bytes = snapshot::piece_bytes(regions.map(|region| region.bytes).sum(), input.slots);
    let (mut subtasks, count) = (Vec::new(), tables.len());
    for (database, table, regions) in tables {
        for (number, piece) in snapshot::join(regions, piece_bytes).into_iter().enumerate() {
            subtasks.push(json!(ExportPart {
                database: database.clone(),
                table: table.clone(),
                number,
                piece,
            }));
        }
    }
    Ok(Plan {
        reason: format!("{} ranges of {count} tables", subtasks.len()),
        subtasks,
    })
}

#[async_trait]
impl TaskKind for ExportKind {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn steps(&self) -> &'static [&'static str] {
        &["snapshot", "write", "sums"]
    }

    async fn gather(&self, task: &Task, step: usize) -> Result<Value, TaskError> {
        match step {
            WRITE_STEP => Ok(json!(self.facts(&parse(&task.meta)?).await.map_err(failed)?)),
            _ => Ok(Value::Null),
        }
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        match input.step {
            WRITE_STEP => plan_write(input),
            SUMS_STEP => {
                let files: Vec<ExportedFile> = outputs(input, WRITE_STEP)?;
                Ok(Plan {
                    reason: format!("{} files", files.len()),
                    subtasks: vec![json!(files)],
                })
            }
            _ => Ok(one_timestamp()),
        }
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let (spec, part): (ExportSpec, _) = (parse(&context.task.meta)?, &context.subtask.meta);
        let done = match context.subtask.step {
            SNAPSHOT_STEP => {
                let held = snapshot::hold(self.0.store(), context.task.id, &spec.scope, Some(spec.snapshot));
                held.await.map(|()| Value::Null)
            }
            WRITE_STEP => self
                .write(&context, &spec, &parse(part)?)
                .await
                .map(|files| json!(files)),
            _ => self
                .write_sums(&context, parse(part)?)
                .await
                .map(|all| json!(all)),
        };
        done.map_err(failed)
    }

    async fn clean_up(&self, task: &Task) -> Result<(), TaskError> {
        snapshot::release(self.0.store(), task.id).await.map_err(failed)?;
        if task.state == TaskState::Reverting
            && let Some(storage) = self.0.storage_to_clear(task.id).await.map_err(failed)?
        {
            let spec: ExportSpec = parse(&task.meta)?;
            delete_files(&storage, &spec.stems).await.map_err(failed)?;
        }
        self.0.forget_uri(task.id).await.map_err(failed)
    }
}

impl Backups {
    /// Returns the file, row and byte totals of an export task that has succeeded.
    pub async fn exported(tasks: &ilmenite_task::Tasks, task: &Task) -> Result<ExportTotals> {
        let subtasks = tasks.subtasks(task.id).await?;
        let last = subtasks.into_iter().find(|subtask| subtask.step == SUMS_STEP);
        parse(&last.and_then(|subtask| subtask.output).unwrap_or_default()).map_err(Error::Failed)
    }
}
