//! Runs a compare subtask, which merges one range of the sorted keys and examines each group of equal keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use ilmenite_alter::Result;
use ilmenite_sort::{Cascade, DuplicatePolicy, MergeMemory, MergeOptions, PlannedRange, RunShape};
use ilmenite_store::KvBatch;
use ilmenite_task::{Progress, SubtaskContext, TaskError};
use serde::{Deserialize, Serialize};

use super::findings::{Finding, Findings, MAX_EXAMPLES, Phase};
use super::keys::{KeyRule, split_key, split_value};
use super::meta::PreflightMeta;
use super::requests::sort_storage;
use super::task::PreflightOutput;
use crate::Backfill;
use crate::inputs::SubtaskPages;
use crate::meta::{SubtaskRange, parse, sort_error};

/// The maximum number of rows that an example lists.
const MAX_GROUP_ROWS: usize = 5;

#[derive(Serialize, Deserialize)]
pub(super) struct CompareMeta {
    pub range: PlannedRange,
    /// The scan subtasks whose runs may have keys in the range.
    pub inputs: SubtaskRange,
}

pub(super) async fn run(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &PreflightMeta,
) -> Result<PreflightOutput, TaskError> {
    let CompareMeta { range, inputs } = parse(&context.subtask.meta)?;
    let storage = sort_storage(engine, context).await?;
    let (mut inputs, mut runs) = (SubtaskPages::new(&context.subtasks, inputs), Vec::new());
    while let Some(input) = inputs.next_output::<PreflightOutput>().await? {
        let all = input
            .runs
            .load(&storage, &context.cancel)
            .await
            .map_err(sort_error)?;
        runs.extend(
            all.into_iter()
                .filter(|run| run.intersects(&range.start, &range.end)),
        );
    }
    let memory = MergeMemory::new(
        engine.slot_budget_bytes() as usize,
        &storage,
        RunShape::from_runs(&runs),
    );
    let _memory = engine
        .acquire_memory(memory.total_bytes() as u64, context)
        .await?;
    let options = MergeOptions {
        budget_bytes: memory.read_bytes,
        batch_bytes: memory.batch_bytes,
        duplicates: DuplicatePolicy::Allow,
    };
    let cascade = Cascade {
        storage: &storage,
        prefix: engine.run_prefix(context),
        memory,
        range: range.range(),
        cancel: &context.cancel,
    };
    let mut merge = cascade.open(runs, &options, || {}).await.map_err(sort_error)?;
    let (mut groups, mut batch) = (KeyGroups::default(), KvBatch::new());
    while merge.next_batch(&mut batch).await.map_err(sort_error)? {
        for (key, value) in batch.iter() {
            groups.add(meta, key, value)?;
        }
        context.progress(Progress {
            rows: merge.emitted().entries,
            rows_expected: range.entries,
            ..Progress::default()
        });
    }
    groups.end_group(meta)?;
    Ok(PreflightOutput {
        findings: groups.findings,
        ..PreflightOutput::default()
    })
}

/// The current group of entries with equal keys, and the findings from the earlier groups.
#[derive(Default)]
struct KeyGroups {
    key: Vec<u8>,
    has_parent: bool,
    rows: u64,
    /// The stored keys and index values of the group's first rows.
    first_rows: KvBatch,
    findings: Findings,
    /// The position in `findings` for each rule that needs no further examples.
    complete: BTreeMap<u16, usize>,
}

impl KeyGroups {
    fn add(&mut self, meta: &PreflightMeta, key: &[u8], value: &[u8]) -> Result<()> {
        if key != self.key {
            self.end_group(meta)?;
            key.clone_into(&mut self.key);
            (self.has_parent, self.rows) = (false, 0);
            self.first_rows.clear();
        }
        if value.is_empty() {
            self.has_parent = true;
            return Ok(());
        }
        let (stored_key, value) = split_value(value)?;
        // Equal elements of one row's array do not violate a multi-valued index.
        if self.first_rows.iter().all(|(known, _)| known != stored_key) {
            self.rows += 1;
            if self.first_rows.len() < MAX_GROUP_ROWS {
                self.first_rows.push(stored_key, value);
            }
        }
        Ok(())
    }

    fn end_group(&mut self, meta: &PreflightMeta) -> Result<()> {
        if self.rows == 0 || self.has_parent {
            return Ok(());
        }
        let (number, key) = split_key(&self.key)?;
        let rule = meta.key_rule(number)?;
        let phase = match rule {
            KeyRule::Reference(reference) => reference.violation.phase,
            _ if self.rows > 1 => Phase::Sort(number),
            _ => return Ok(()),
        };
        if let Some(at) = self.complete.get(&number) {
            self.findings.0[*at].rows += self.rows;
            return Ok(());
        }
        let mut rows: Vec<_> = self.first_rows.iter().collect();
        // Equal keys can be spelled differently. A build reports the entry with the smallest value.
        let value = rows.iter().map(|(_, value)| *value).min().unwrap_or_default();
        let violation = rule.violation(key, &Bytes::copy_from_slice(value))?;
        rows.sort_unstable();
        let keys = rows.iter().map(|(key, _)| Bytes::copy_from_slice(key)).collect();
        let at = self.findings.add(Finding::new(phase, violation, keys, self.rows));
        if self.findings.0[at].examples.len() == MAX_EXAMPLES {
            self.complete.insert(number, at);
        }
        Ok(())
    }
}
