//! Plans the steps of a backfill task. Each planner is a pure function of the task, the outputs of finished
//! subtasks, and facts that were gathered from the store beforehand.

use bytes::Bytes;
use ilmenite_alter::{DdlError, ImportInto};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{IndexId, TableId};
use ilmenite_sort::{PlannedRange, RunMeta, merge_groups, needs_merge, plan_ranges};
use ilmenite_store::KeyRange;
use ilmenite_table::{SizedKeyRange, cut_range};
use ilmenite_task::{Plan, PlanInput, Subtask, TaskError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::meta::{
    BackfillRowSource, BuildMeta, COPIES, IngestMeta, MERGE_STEP, MergeMeta, MergeOutput,
    PartialStatisticsFile, READ_STEP, ReadMeta, ReadOutput, parse, value,
};
use super::sizing::{ingest_target_bytes, merge_budget_bytes};

/// The input for planning read-index: the key range and regions of each partition that had rows at the
/// snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadFacts {
    pub tables: Vec<(KeyRange, Vec<SizedKeyRange>)>,
}

/// The input for planning merge-sort and write&ingest.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct IngestFacts {
    /// The start keys of the regions of each partition and index, in ascending order and without the index
    /// prefix.
    pub boundaries: Vec<(Option<TableId>, IndexId, Vec<Bytes>)>,
    /// The memory budget of one subtask, in bytes. It determines whether the runs need a merge-sort step.
    pub budget_bytes: u64,
    /// The minimum size of a planned ingest range, in bytes. A range is smaller only if there is no more
    /// data.
    pub range_bytes_min: u64,
}

pub(super) fn outputs<T: DeserializeOwned>(subtasks: Option<&Vec<Subtask>>) -> Result<Vec<T>, TaskError> {
    let missing = || TaskError::from(DdlError::bug("a successful subtask has no output"));
    subtasks
        .into_iter()
        .flatten()
        .map(|subtask| Ok(parse(subtask.output.as_ref().ok_or_else(missing)?)?))
        .collect()
}

/// Checks that the planned ranges cover `whole` exactly, with no gap or overlap.
pub(crate) fn check_cover(whole: &KeyRange, ranges: &[KeyRange]) -> Result<(), TaskError> {
    let joined = ranges
        .windows(2)
        .all(|pair| pair[0].end == pair[1].start && !pair[0].is_empty());
    let ends = ranges.first().map(|r| &r.start) == Some(&whole.start)
        && ranges.last().map(|r| &r.end) == Some(&whole.end);
    if joined && ends {
        return Ok(());
    }
    Err(DdlError::bug(format!("planned ranges do not cover {whole:?}: {ranges:?}")).into())
}

pub(crate) fn plan_read(input: &PlanInput<'_>) -> Result<Plan, TaskError> {
    let facts: ReadFacts = parse(&input.facts)?;
    if facts.tables.is_empty() {
        return Ok(Plan {
            subtasks: Vec::new(),
            reason: "the table has no rows".into(),
        });
    }
    let meta: BuildMeta = parse(&input.task.meta)?;
    let bytes = |pieces: &[SizedKeyRange]| pieces.iter().map(|piece| piece.bytes).sum::<u64>();
    let all: u64 = facts.tables.iter().map(|(_, pieces)| bytes(pieces)).sum();
    let mut subtasks = Vec::new();
    for (range, pieces) in &facts.tables {
        let ranges = cut_range(range, pieces, input.slots);
        check_cover(range, &ranges)?;
        let whole = ranges.len() == 1 && meta.import.is_none() && meta.layout.is_none();
        let alone = whole && facts.tables.len() == 1;
        let of_table = u128::from(meta.rows) * u128::from(bytes(pieces)) / u128::from(all.max(1));
        let rows = (of_table as u64).div_ceil(ranges.len() as u64);
        for range in ranges {
            subtasks.push(value(&ReadMeta {
                range,
                whole,
                alone,
                source: BackfillRowSource::Table,
                rows,
                lost: Vec::new(),
            })?);
        }
    }
    let reason = format!(
        "split the table into {} ranges for {} slots",
        subtasks.len(),
        input.slots
    );
    Ok(Plan { subtasks, reason })
}

/// The target number of subtasks that read import files, and the lower and upper bounds on the target size of
/// each. Small files are grouped into one subtask because each subtask costs two commits.
const FILE_GROUPS: u64 = 256;
const FILE_GROUP_BYTES: (u64, u64) = (1 << 20, 32 << 20);

/// Groups the parts of the import files into subtasks. Returns the (file number, part number) pairs of each
/// subtask.
pub(crate) fn file_groups(import: &ImportInto) -> Vec<Vec<(usize, usize)>> {
    let most_bytes = (import.bytes() / FILE_GROUPS).clamp(FILE_GROUP_BYTES.0, FILE_GROUP_BYTES.1);
    let mut groups: Vec<(u64, Vec<(usize, usize)>)> = Vec::new();
    for (at, file) in import.files.iter().enumerate().filter(|(_, file)| file.bytes > 0) {
        for part in 0..file.parts().count() {
            match groups.last_mut() {
                Some((bytes, parts)) if file.divisions.is_empty() && *bytes + file.bytes <= most_bytes => {
                    *bytes += file.bytes;
                    parts.push((at, part));
                }
                _ => groups.push((file.bytes, vec![(at, part)])),
            }
        }
    }
    groups.into_iter().map(|(_, parts)| parts).collect()
}

/// Plans the first step of a build: subtasks for the table's existing rows, followed by subtasks for the
/// parts of any import files, in file order.
pub(super) fn plan_build(input: &PlanInput<'_>) -> Result<Plan, TaskError> {
    let meta: BuildMeta = parse(&input.task.meta)?;
    let mut plan = plan_read(input)?;
    let Some(import) = &meta.import else {
        return Ok(plan);
    };
    let groups = file_groups(import);
    plan.reason = format!(
        "{} files in {} parts; {}",
        import.files.len(),
        groups.len(),
        plan.reason
    );
    for parts in groups {
        plan.subtasks
            .push(value(&ReadMeta::of(BackfillRowSource::Files(parts), 0))?);
    }
    Ok(plan)
}

/// Returns a run's metadata without its histogram. The histogram is needed only for planning and makes up
/// most of the metadata, which is stored again for every range that the run overlaps.
pub(super) fn to_read(run: &RunMeta) -> RunMeta {
    RunMeta {
        histogram: Vec::new(),
        ..run.clone()
    }
}

/// Returns the runs that read-index wrote for an index, for one partition or, if `partition` is `None`, for
/// all of them.
fn runs_of(partition: Option<TableId>, index: IndexId, reads: &[ReadOutput]) -> Vec<RunMeta> {
    let of_index = reads
        .iter()
        .filter(|read| partition.is_none() || read.partition == partition)
        .flat_map(|r| &r.indexes)
        .filter(|i| i.index_id == index);
    of_index.flat_map(|i| i.runs.iter().cloned()).collect()
}

pub(crate) fn plan_merge(input: &PlanInput<'_>) -> Result<Plan, TaskError> {
    let meta: BuildMeta = parse(&input.task.meta)?;
    let facts: IngestFacts = parse(&input.facts)?;
    let reads: Vec<ReadOutput> = outputs(input.earlier.get(READ_STEP))?;
    let budget = facts.budget_bytes as usize;
    let mut subtasks = Vec::new();
    let mut reasons = Vec::new();
    for (partition, index_id) in meta.parts() {
        let runs = runs_of(partition, index_id, &reads);
        if runs.is_empty() {
            continue;
        }
        let decision = needs_merge(&runs, merge_budget_bytes(facts.budget_bytes));
        reasons.push(format!("{}: {}", meta.index_name(index_id), decision.reason));
        if decision.merge {
            for runs in merge_groups(&runs, budget) {
                let runs = runs.iter().map(to_read).collect();
                subtasks.push(value(&MergeMeta {
                    partition,
                    index_id,
                    runs,
                })?);
            }
        }
    }
    if reasons.is_empty() {
        reasons.push("no sorted runs".into());
    }
    Ok(Plan {
        subtasks,
        reason: reasons.join("; "),
    })
}

pub(crate) fn plan_ingest(input: &PlanInput<'_>) -> Result<Plan, TaskError> {
    let meta: BuildMeta = parse(&input.task.meta)?;
    let facts: IngestFacts = parse(&input.facts)?;
    let reads: Vec<ReadOutput> = outputs(input.earlier.get(READ_STEP))?;
    let merges: Vec<MergeOutput> = outputs(input.earlier.get(MERGE_STEP))?;
    let mut subtasks = Vec::new();
    let mut reasons = Vec::new();
    for (partition, index_id) in meta.parts() {
        let of_index = |m: &&MergeOutput| m.partition == partition && m.index_id == index_id;
        let merged: Vec<&MergeOutput> = merges.iter().filter(of_index).collect();
        let runs: Vec<RunMeta> = if merged.is_empty() {
            runs_of(partition, index_id, &reads)
        } else {
            merged.iter().flat_map(|m| m.runs.iter().cloned()).collect()
        };
        if runs.is_empty() {
            continue;
        }
        let again = needs_merge(&runs, merge_budget_bytes(facts.budget_bytes));
        if again.merge {
            let message = format!(
                "too many sorted runs to ingest even after merging ({}); increase ilmenite_ddl_memory_budget",
                again.reason
            );
            return Err(TaskError::new(ErrorClass::Resource, message));
        }
        let total: u64 = runs.iter().map(RunMeta::raw_bytes).sum();
        let target = ingest_target_bytes(total, input.slots, facts.range_bytes_min);
        let boundaries = facts
            .boundaries
            .iter()
            .find(|(of, id, _)| (*of, *id) == (partition, index_id))
            .map_or(&[][..], |(.., b)| b);
        let ranges = plan_ranges(&runs, target, boundaries);
        check_runs_covered(&runs, &ranges)?;
        reasons.push(format!(
            "{}: {} ranges from {} sorted runs",
            meta.index_name(index_id),
            ranges.len(),
            runs.len()
        ));
        for range in ranges {
            let of_range: Vec<RunMeta> = runs
                .iter()
                .filter(|run| run.intersects(&range.start, &range.end))
                .map(to_read)
                .collect();
            subtasks.push(value(&IngestMeta {
                partition,
                index_id,
                range,
                runs: of_range,
                gathered: Vec::new(),
            })?);
        }
    }
    if let Some(adding_up) = statistics_of(&reads) {
        subtasks.push(value(&adding_up)?);
    }
    if reasons.is_empty() {
        reasons.push("no sorted runs".into());
    }
    Ok(Plan {
        subtasks,
        reason: reasons.join("; "),
    })
}

/// Returns the subtask that merges the partial table statistics of the read subtasks and stores the result.
/// Returns `None` if any read subtask collected no statistics.
fn statistics_of(reads: &[ReadOutput]) -> Option<IngestMeta> {
    let gathered: Option<Vec<PartialStatisticsFile>> =
        reads.iter().map(|read| read.gathered.clone()).collect();
    Some(IngestMeta {
        gathered: gathered.filter(|pieces| !pieces.is_empty())?,
        partition: None,
        index_id: COPIES,
        range: PlannedRange {
            start: Bytes::new(),
            end: Bytes::new(),
            bytes: 0,
            entries: 0,
        },
        runs: Vec::new(),
    })
}

fn check_runs_covered(runs: &[RunMeta], ranges: &[PlannedRange]) -> Result<(), TaskError> {
    let (Some(min), Some(max)) = (
        runs.iter().map(|r| &r.min_key).min(),
        runs.iter().map(|r| &r.max_key).max(),
    ) else {
        return Ok(());
    };
    let whole = KeyRange {
        start: min.clone(),
        end: ilmenite_sort::after_key(max),
    };
    let ranges: Vec<KeyRange> = ranges.iter().map(PlannedRange::range).collect();
    check_cover(&whole, &ranges)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: &str, end: &str) -> KeyRange {
        KeyRange::new(start.as_bytes().to_vec(), end.as_bytes().to_vec())
    }

    fn piece(start: &str, end: &str, mib: u64) -> SizedKeyRange {
        SizedKeyRange {
            range: range(start, end),
            bytes: mib << 20,
        }
    }

    /// Planning must not require a gap-free list of regions, because a large, busy table never reports one.
    #[test]
    fn planned_ranges_cover_the_table_even_with_stale_regions() {
        let whole = range("b", "y");
        let cases: [&[SizedKeyRange]; 4] = [
            &[],
            &[piece("", "c", 900), piece("c", "", 900)],
            &[piece("a", "m", 40), piece("m", "n", 40), piece("n", "z", 40)],
            // These regions are stale: outside the range, overlapping and out of order.
            &[
                piece("x", "z", 90),
                piece("c", "d", 90),
                piece("zz", "", 90),
                piece("a", "c", 1),
            ],
        ];
        for pieces in cases {
            for slots in [0, 1, 2, 64] {
                check_cover(&whole, &cut_range(&whole, pieces, slots)).unwrap();
            }
        }
        let cut = cut_range(&whole, cases[2], 2);
        assert_eq!(cut, [range("b", "m"), range("m", "n"), range("n", "y")]);
    }

    /// Planned key ranges that have a gap or overlap must fail with an internal error. The build must neither
    /// treat them as covering the whole table nor retry the planning forever.
    #[test]
    fn gap_or_overlap_in_planned_ranges_is_reported_as_a_bug() {
        let whole = range("b", "y");
        for bad in [
            vec![],
            vec![range("b", "c")],
            vec![range("b", "c"), range("d", "y")],
            vec![range("b", "d"), range("c", "y")],
            vec![range("a", "y")],
        ] {
            let error = check_cover(&whole, &bad).unwrap_err();
            assert_eq!(error.class, ErrorClass::Bug, "{bad:?}");
        }
    }
}
