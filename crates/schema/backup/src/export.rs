//! The `export` task: protects a snapshot from garbage collection, writes row ranges as CSV, SQL or Parquet
//! files, and then writes their checksums.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::{background, json_codec};
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{ColumnInfo, TableId, TableInfo};
use ilmenite_codec::RowDecoder;
use ilmenite_codec::key::{decode_record_handle, record_range};
use ilmenite_formats::{Column, FileFormat, FileSchema};
use ilmenite_sort::PlannedRange;
use ilmenite_store::{KeyRange, KvBatch, Timestamp, key_successor};
use ilmenite_table::{RowExtender, handle_layout, row_column};
use ilmenite_task::{
    Cleanup, GatherInput, Plan, PlanInput, Progress, SubtaskContext, Task, TaskError, TaskKind, TaskState,
};
use ilmenite_types::Datum;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::copy::{checkpoint_of, cursor_of, one_timestamp, outputs, parse};
use crate::error::{Error, Result};
use crate::export_files::{
    ExportFileSetWriter, ExportLayout, ExportedFile, delete_files, disappeared, file_stem, write_sums,
};
use crate::jobs::{Backups, CheckpointTimer, SubtaskThrottle, failed};
use crate::scope::{BackupScope, overlap};
use crate::snapshot::{self, MultiRangeScan, PAGE_REGIONS, PlanCursor};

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

json_codec!(ExportSpec);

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
    /// The ids of the partitions in this key range. If it is set, `table` omits its partitions, because there
    /// can be thousands.
    #[serde(default)]
    physical_ids: Option<Vec<TableId>>,
    /// The zero-based position of this key range among the table's ranges.
    number: usize,
    piece: PlannedRange,
}

/// The input for planning one page of the write step.
#[derive(Serialize, Deserialize)]
struct ExportFacts {
    /// Each table with its database name and the regions that hold its rows.
    tables: Vec<(String, TableInfo, Vec<PlannedRange>)>,
    /// The position of the table and the key at which the next page starts.
    next: Option<(usize, Bytes)>,
}

/// The checkpoint of a subtask that writes rows.
#[derive(Default, Serialize, Deserialize)]
struct ExportCheckpoint {
    /// The key at which the next file starts.
    next: Bytes,
    files: Vec<ExportedFile>,
    progress: Progress,
}

pub(crate) struct ExportKind(pub Arc<Backups>);

fn rows_of(ids: impl Iterator<Item = TableId>) -> Vec<KeyRange> {
    let mut ids: Vec<_> = ids.collect();
    ids.sort_unstable();
    ids.into_iter().map(records_of).collect()
}

fn records_of(id: TableId) -> KeyRange {
    let (start, end) = record_range(id);
    KeyRange::new(start, end)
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

    async fn facts(&self, spec: &ExportSpec, cursor: PlanCursor) -> Result<ExportFacts> {
        let mut all = Vec::new();
        for (database, mut tables) in spec.scope.read(self.0.store(), spec.snapshot).await? {
            tables.retain(TableInfo::has_rows);
            all.extend(
                tables
                    .into_iter()
                    .map(|table| (database.name.original.clone(), table)),
            );
        }
        let (mut tables, mut from, mut count) = (Vec::new(), cursor.key, 0);
        for (at, (database, table)) in all.into_iter().enumerate().skip(cursor.table) {
            if count >= PAGE_REGIONS {
                let next = Some((at, Bytes::new()));
                return Ok(ExportFacts { tables, next });
            }
            let rows = rows_of(table.physical_ids());
            let (regions, next) = snapshot::regions(self.0.store(), &rows, &from).await?;
            (from, count) = (Bytes::new(), count + regions.len());
            tables.push((database, table, regions));
            if let Some(key) = next {
                let next = Some((at, key));
                return Ok(ExportFacts { tables, next });
            }
        }
        Ok(ExportFacts { tables, next: None })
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
        let resumed: ExportCheckpoint = checkpoint_of(context)?;
        files.resume(resumed.files);
        let mut rest = part.piece.range();
        rest.start = rest.start.max(resumed.next);
        let rows = match &part.physical_ids {
            Some(ids) => rows_of(ids.iter().copied()),
            None => rows_of(table.physical_ids()),
        };
        let mut pairs = MultiRangeScan::new(self.0.store(), spec.snapshot, &rows, &rest);
        let mut progress = Progress {
            rows_expected: part.piece.entries,
            ..resumed.progress
        };
        let (mut batch, mut timer) = (KvBatch::new(), CheckpointTimer::start());
        while pairs.next(&mut batch).await? {
            pace.throttle(batch.bytes()).await?;
            let (data, entries) = batch.into_parts();
            for (at, &(start, middle, end)) in entries.iter().enumerate() {
                background::yield_periodically(at);
                let (key, stored) = (
                    &data[start as usize..middle as usize],
                    data.slice(middle as usize..end as usize),
                );
                files.push(values.read(key, &stored, &zone)?).await?;
                progress.rows += 1;
                progress.bytes += u64::from(end - start);
                if let Some(files) = files.between_files().filter(|_| timer.is_due()) {
                    let checkpoint = json!(ExportCheckpoint {
                        next: key_successor(key),
                        files: files.to_vec(),
                        progress,
                    });
                    context
                        .report
                        .checkpoint(checkpoint)
                        .await
                        .map_err(Error::Failed)?;
                }
            }
            context.progress(progress);
            values.row.clear();
            batch = KvBatch::from_parts(data, entries);
        }
        files.finish(part.number == 0).await
    }

    async fn write_sums(&self, context: &SubtaskContext, spec: &ExportSpec) -> Result<ExportTotals> {
        let mut files: Vec<ExportedFile> = outputs(context, WRITE_STEP).await?;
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
        // The session wrote the definitions, and the task knows only the name of each database's first one.
        for name in spec.stems.iter().map(|stem| format!("{stem}-schema-create.sql")) {
            files
                .binary_search_by(|file| file.name.cmp(&name))
                .map_err(|_| disappeared(&name))?;
        }
        write_sums(&storage, &files, cancel).await?;
        Ok(ExportTotals::of(&files))
    }
}

fn plan_write(input: &PlanInput<'_>) -> Result<Plan, TaskError> {
    let (ExportFacts { tables, next }, cursor) = (parse(&input.facts)?, cursor_of(input.cursor)?);
    let regions = tables.iter().flat_map(|(.., regions)| regions);
    let bytes = cursor.bytes + regions.map(|region| region.bytes).sum::<u64>();
    let piece_bytes = snapshot::piece_bytes(bytes, input.slots);
    let (mut subtasks, count, mut parts) = (Vec::new(), tables.len(), 0);
    for (at, (database, mut table, regions)) in tables.into_iter().enumerate() {
        // Only the first table of a page can have subtasks in an earlier page.
        parts = if at == 0 { cursor.parts } else { 0 };
        let ids: Vec<_> = table.physical_ids().map(|id| (id, records_of(id))).collect();
        table.partition = None;
        for piece in snapshot::join(regions, piece_bytes) {
            let range = piece.range();
            let within = ids.iter().filter(|(_, rows)| overlap(rows, &range).is_some());
            subtasks.push(json!(ExportPart {
                database: database.clone(),
                table: table.clone(),
                physical_ids: Some(within.map(|(id, _)| *id).collect()),
                number: parts,
                piece,
            }));
            parts += 1;
        }
    }
    let next = next.map(|(table, key)| PlanCursor {
        table,
        parts: if key.is_empty() { 0 } else { parts },
        key,
        bytes,
    });
    Ok(Plan {
        reason: format!("{} ranges of {count} tables", subtasks.len()),
        subtasks,
        next: snapshot::next_page(next),
    })
}

#[boxed_async]
impl TaskKind for ExportKind {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn steps(&self) -> &'static [&'static str] {
        &["snapshot", "write", "sums"]
    }

    /// Two attempts write identical files under the same names.
    fn may_overlap(&self, _: &Task, step: usize) -> bool {
        step == WRITE_STEP
    }

    async fn gather(&self, input: &GatherInput<'_>) -> Result<Value, TaskError> {
        let spec = input.task.meta.parsed::<ExportSpec>()?;
        match input.step {
            WRITE_STEP => Ok(json!(
                self.facts(&spec, cursor_of(input.cursor)?)
                    .await
                    .map_err(failed)?
            )),
            _ => Ok(Value::Null),
        }
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        match input.step {
            WRITE_STEP => plan_write(input),
            SUMS_STEP => Ok(Plan::last_page(vec![Value::Null], "one list of all files")),
            _ => Ok(one_timestamp()),
        }
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let (spec, part) = (context.task.meta.parsed::<ExportSpec>()?, &context.subtask.meta);
        let done = match context.subtask.step {
            SNAPSHOT_STEP => {
                let held = snapshot::hold(self.0.store(), context.task.id, &spec.scope, Some(spec.snapshot));
                held.await.map(|()| Value::Null)
            }
            WRITE_STEP => self
                .write(&context, &spec, &parse(part)?)
                .await
                .map(|files| json!(files)),
            _ => self.write_sums(&context, &spec).await.map(|all| json!(all)),
        };
        done.map_err(failed)
    }

    async fn clean_up(&self, task: &Task) -> Result<Cleanup, TaskError> {
        snapshot::release(self.0.store(), task.id).await.map_err(failed)?;
        if task.state == TaskState::Reverting
            && let Some(storage) = self.0.storage_to_clear(task.id).await.map_err(failed)?
        {
            let spec = task.meta.parsed::<ExportSpec>()?;
            delete_files(&storage, &spec.stems).await.map_err(failed)?;
        }
        self.0.forget_uri(task.id).await.map_err(failed)?;
        Ok(Cleanup::Done)
    }
}

impl Backups {
    /// Returns the file, row and byte totals of an export task that has succeeded.
    pub async fn exported(tasks: &ilmenite_task::Tasks, task: &Task) -> Result<ExportTotals> {
        let last = tasks.reader(task).page(SUMS_STEP, 0..1).await?.pop();
        parse(&last.and_then(|subtask| subtask.output).unwrap_or_default()).map_err(Error::Failed)
    }
}
