//! Defines the pages in which the steps of a build are planned, and groups the files of an import.
//!
//! A page is a function of the task, the previous page's cursor, the outputs of finished subtasks and the
//! store's regions. A planner decides what to read next from what it has read so far, so it runs in
//! `TaskKind::gather`, and `TaskKind::plan` only unpacks its result. The decisions themselves are pure
//! functions in `sizing` and in the `sort` crate.

use ilmenite_alter::{DdlError, ImportInto};
use ilmenite_store::KeyRange;
use ilmenite_task::{GatherInput, NextPage, Plan, PlanInput, TaskError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::meta::{parse, to_value};

/// One page of a step's plan.
#[derive(Serialize, Deserialize)]
pub(crate) struct PlanPage {
    subtasks: Vec<Value>,
    reason: String,
    /// The cursor of the next page, or `None` if this page is the last.
    next: Option<Value>,
    /// Whether the next page needs the outputs of all subtasks so far.
    pub waits: bool,
}

impl PlanPage {
    pub(crate) fn new(
        subtasks: Vec<Value>,
        reason: String,
        next: Option<impl Serialize>,
    ) -> Result<PlanPage, TaskError> {
        Ok(PlanPage {
            next: next.as_ref().map(to_value).transpose()?,
            ..PlanPage::last(subtasks, reason)
        })
    }

    pub(crate) fn last(subtasks: Vec<Value>, reason: String) -> PlanPage {
        PlanPage {
            subtasks,
            reason,
            next: None,
            waits: false,
        }
    }

    /// Returns the plan for the page that `TaskKind::gather` returned as its facts.
    pub(crate) fn unpack(input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        let page: PlanPage = parse(&input.facts)?;
        let next = match page.next {
            Some(cursor) if page.waits => NextPage::AfterSubtasks(cursor),
            Some(cursor) => NextPage::Now(cursor),
            None => NextPage::None,
        };
        Ok(Plan {
            subtasks: page.subtasks,
            reason: page.reason,
            next,
        })
    }
}

/// Returns the cursor that the step's previous page left, or `None` for the first page.
pub(crate) fn parse_cursor<T: DeserializeOwned>(input: &GatherInput<'_>) -> Result<Option<T>, TaskError> {
    Ok(input.cursor.map(parse).transpose()?)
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

/// The target number of subtasks that read import files, and the lower and upper bounds on the target size of
/// each. Small files are grouped into one subtask because each subtask costs two commits.
const FILE_GROUPS: u64 = 256;
const FILE_GROUP_BYTES: (u64, u64) = (1 << 20, 32 << 20);

/// Groups the parts of the import files into subtasks. Returns the (file number, part number) pairs of each
/// subtask.
pub fn file_groups(import: &ImportInto) -> Vec<Vec<(usize, usize)>> {
    let max_bytes = (import.bytes() / FILE_GROUPS).clamp(FILE_GROUP_BYTES.0, FILE_GROUP_BYTES.1);
    let mut groups: Vec<(u64, Vec<(usize, usize)>)> = Vec::new();
    for (at, file) in import.files.iter().enumerate().filter(|(_, file)| file.bytes > 0) {
        for part in 0..file.parts().count() {
            match groups.last_mut() {
                Some((bytes, parts)) if file.divisions.is_empty() && *bytes + file.bytes <= max_bytes => {
                    *bytes += file.bytes;
                    parts.push((at, part));
                }
                _ => groups.push((file.bytes, vec![(at, part)])),
            }
        }
    }
    groups.into_iter().map(|(_, parts)| parts).collect()
}

#[cfg(test)]
mod tests {
    use ilmenite_base::ErrorClass;
    use ilmenite_table::{SizedKeyRange, split_range};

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
                check_cover(&whole, &split_range(&whole, pieces, slots)).unwrap();
            }
        }
        let cut = split_range(&whole, cases[2], 2);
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
