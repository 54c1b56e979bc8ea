//! Adds up the outputs of a finished task for its job. Only one page of outputs is in memory at a time.

use ilmenite_catalog::{IndexId, TableId};
use ilmenite_sort::RunSet;
use ilmenite_store::{EntryDigest, Timestamp};
use ilmenite_task::{SubtaskReader, Task, TaskError};

use crate::distinct_counts::{DistinctCounts, KeyColumns};
use crate::import::ImportDiagnostics;
use crate::inputs::{SubtaskPages, parse_output};
use crate::meta::{
    BuildMeta, FinishOutput, INGEST_STEP, IngestOutput, MERGE_STEP, MergeOutput, READ_STEP, ReadOutput,
    SORT_STEPS, SubtaskRange, VERIFY_STEP, VerifyPart, parse,
};

/// The number of ranges whose distinct counts are retained before they are added up. The ranges of a shuffle
/// are out of order if some were lost, so this exceeds their maximum number. Other ranges arrive in order.
const DISTINCT_RANGES: usize = 2048;

/// The entries of one index.
#[derive(Default)]
pub struct IndexTotals {
    pub id: IndexId,
    pub read: EntryDigest,
    pub ingested: EntryDigest,
    /// The size of the ingested entries, including the key prefixes that the digests omit.
    pub ingested_bytes: u64,
    columns: Option<KeyColumns>,
    distinct: Vec<DistinctCounts>,
}

impl IndexTotals {
    fn add_ingested(&mut self, ingested: &EntryDigest, prefix_len: usize, distinct: DistinctCounts) {
        self.ingested.merge(ingested);
        self.ingested_bytes += ingested.bytes + ingested.entries * prefix_len as u64;
        if let Some(columns) = self.columns.as_ref().filter(|_| !distinct.counts.is_empty()) {
            self.distinct.push(distinct);
            if self.distinct.len() == DISTINCT_RANGES {
                self.distinct = vec![DistinctCounts::sum(columns, self.distinct.iter().collect())];
            }
        }
    }

    /// Returns the number of distinct values of the first column, of the first two columns, and so on. The
    /// list is empty if they were not counted.
    pub fn distinct(&self) -> Vec<u64> {
        let sum = |columns| DistinctCounts::sum(columns, self.distinct.iter().collect()).counts;
        self.columns.as_ref().map(sum).unwrap_or_default()
    }
}

/// The result of a `backfill` task.
#[derive(Default)]
pub struct BackfillTotals {
    pub read_subtasks: u32,
    pub rows: u64,
    /// The totals of `BuildMeta::index_ids`, in the same order.
    pub indexes: Vec<IndexTotals>,
    /// The number of run files that the scans wrote, and the number of objects of all runs.
    pub runs: u64,
    pub objects: u64,
    /// The diagnostics of an import, and the number of rows that it skipped because of duplicate keys.
    pub diagnostics: ImportDiagnostics,
    pub conflicting: u64,
    /// The smallest generated AUTO_INCREMENT value of an import, and the number of its subtasks that had
    /// generated or explicit values.
    pub min_auto_id: Option<u64>,
    pub numbered_subtasks: u32,
}

impl BackfillTotals {
    pub async fn read(reader: &SubtaskReader, task: &Task, meta: &BuildMeta) -> Result<Self, TaskError> {
        let first = meta.steps_before_read();
        let index = |id: &IndexId| IndexTotals {
            id: *id,
            columns: meta.table.index_by_id(*id).and_then(KeyColumns::for_index),
            ..IndexTotals::default()
        };
        let mut totals = BackfillTotals {
            read_subtasks: task.planned(first + READ_STEP),
            indexes: meta.index_ids.iter().map(index).collect(),
            ..BackfillTotals::default()
        };
        // A shuffle repeats the steps for the ranges that it lost.
        let sorts = if meta.layout.is_some() { 2 } else { 1 };
        for step in first..first + sorts * SORT_STEPS {
            let mut subtasks = SubtaskPages::new(reader, SubtaskRange::for_step(task, step));
            while let Some(subtask) = subtasks.next().await? {
                match step % SORT_STEPS {
                    INGEST_STEP => {
                        let output: IngestOutput = parse_output(&subtask)?;
                        let (id, partition) = (output.index_id, output.partition);
                        totals.add_ingested(meta, id, partition, &output.ingested, output.distinct);
                    }
                    MERGE_STEP => {
                        totals.objects += parse_output::<MergeOutput>(&subtask)?.runs.summary().objects
                    }
                    _ if step == first => totals.add_read(meta, parse_output(&subtask)?),
                    _ => {
                        let output: ReadOutput = parse_output(&subtask)?;
                        output
                            .indexes
                            .iter()
                            .for_each(|index| totals.add_runs(&index.runs));
                    }
                }
            }
        }
        Ok(totals)
    }

    fn add_read(&mut self, meta: &BuildMeta, read: ReadOutput) {
        self.rows += read.rows;
        self.conflicting += read.conflicting;
        self.diagnostics.add(&read.diagnostics);
        let (generated, explicit) = (read.diagnostics.first_auto_id, read.diagnostics.greatest_own_id);
        self.min_auto_id = self.min_auto_id.into_iter().chain(generated).min();
        self.numbered_subtasks += u32::from(generated.or(explicit).is_some());
        for output in read.indexes {
            self.add_runs(&output.runs);
            if let Some(index) = self.indexes.iter_mut().find(|index| index.id == output.index_id) {
                index.read.merge(&output.entries);
            }
            self.add_ingested(
                meta,
                output.index_id,
                read.partition,
                &output.ingested,
                output.distinct,
            );
        }
    }

    fn add_runs(&mut self, runs: &RunSet) {
        self.runs += runs.summary().runs;
        self.objects += runs.summary().objects;
    }

    fn add_ingested(
        &mut self,
        meta: &BuildMeta,
        id: IndexId,
        partition: Option<TableId>,
        ingested: &EntryDigest,
        distinct: DistinctCounts,
    ) {
        if let Some(index) = self.indexes.iter_mut().find(|index| index.id == id) {
            index.add_ingested(ingested, meta.key_prefix(id, partition).len(), distinct);
        }
    }
}

/// The result of a `finish` task.
#[derive(Default)]
pub struct FinishTotals {
    /// For each of `BuildMeta::index_ids`, the digest that the table's rows require and that of the index.
    pub digests: Vec<[EntryDigest; 2]>,
    /// Whether other transactions have written keys of an in-place import.
    pub met_writers: bool,
    /// The snapshot that was verified, or `None` if there was nothing to read.
    pub ts: Option<Timestamp>,
}

impl FinishTotals {
    pub async fn read(reader: &SubtaskReader, task: &Task, meta: &BuildMeta) -> Result<Self, TaskError> {
        let mut totals = FinishTotals {
            digests: vec![Default::default(); meta.index_ids.len()],
            ..FinishTotals::default()
        };
        let mut subtasks = SubtaskPages::new(reader, SubtaskRange::for_step(task, VERIFY_STEP));
        while let Some(subtask) = subtasks.next().await? {
            if totals.ts.is_none() {
                totals.ts = Some(parse::<VerifyPart>(&subtask.meta)?.ts);
            }
            let output: FinishOutput = parse_output(&subtask)?;
            totals.met_writers |= output.met_writers;
            for (id, digest) in output.digests {
                if let Some(at) = meta.index_ids.iter().position(|other| *other == id) {
                    totals.digests[at][usize::from(output.of_index)].merge(&digest);
                }
            }
        }
        Ok(totals)
    }
}
