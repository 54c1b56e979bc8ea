//! Reads the outputs of earlier subtasks page by page, and finds the runs that they refer to.

use std::collections::VecDeque;

use futures::{StreamExt, TryStreamExt, stream};
use ilmenite_alter::DdlError;
use ilmenite_catalog::{IndexId, TableId};
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::{RunMeta, RunSet};
use ilmenite_store::KeyRange;
use ilmenite_task::{Subtask, SubtaskContext, SubtaskReader, TaskError};
use serde::de::DeserializeOwned;

use crate::meta::{
    MERGE_STEP, MergeOutput, READ_STEP, ReadOutput, SORT_STEPS, SubtaskRange, parse, sort_error,
};

/// The number of subtasks that are in memory at a time.
const PAGE_SUBTASKS: u32 = 256;
/// The number of manifests that are fetched concurrently.
const CONCURRENT_MANIFESTS: usize = 16;

/// A cursor over consecutive subtasks.
pub(crate) struct SubtaskPages<'a> {
    reader: &'a SubtaskReader,
    unread: SubtaskRange,
    page: VecDeque<Subtask>,
}

impl<'a> SubtaskPages<'a> {
    pub(crate) fn new(reader: &'a SubtaskReader, subtasks: SubtaskRange) -> Self {
        SubtaskPages {
            reader,
            unread: subtasks,
            page: VecDeque::new(),
        }
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Subtask>, TaskError> {
        let unread = &mut self.unread.ordinals;
        if self.page.is_empty() && unread.start < unread.end {
            let end = unread.end.min(unread.start.saturating_add(PAGE_SUBTASKS));
            let page = self.reader.page(self.unread.step, unread.start..end).await?;
            let missing = || DdlError::bug("a subtask that the plan refers to does not exist");
            unread.start = page.last().ok_or_else(missing)?.ordinal + 1;
            self.page = page.into();
        }
        Ok(self.page.pop_front())
    }

    pub(crate) async fn next_output<T: DeserializeOwned>(&mut self) -> Result<Option<T>, TaskError> {
        self.next().await?.as_ref().map(parse_output).transpose()
    }

    /// Makes the next call return `subtask` again.
    pub(crate) fn put_back(&mut self, subtask: Subtask) {
        self.page.push_front(subtask);
    }

    /// Returns the subtasks that have not been returned yet.
    pub(crate) fn remaining(&self) -> SubtaskRange {
        let mut rest = self.unread.clone();
        rest.ordinals.start -= self.page.len() as u32;
        rest
    }
}

pub(crate) fn parse_output<T: DeserializeOwned>(subtask: &Subtask) -> Result<T, TaskError> {
    let missing = || DdlError::bug("a successful subtask has no output");
    Ok(parse(subtask.output.as_ref().ok_or_else(missing)?)?)
}

/// Returns the runs of an index that a read, merge or collect-conflicts subtask wrote, and the partition
/// that its output names.
pub(crate) fn subtask_runs(
    subtask: &Subtask,
    index_id: IndexId,
) -> Result<(Option<TableId>, RunSet), TaskError> {
    Ok(match subtask.step % SORT_STEPS {
        READ_STEP => {
            let output: ReadOutput = parse_output(subtask)?;
            let index = output
                .indexes
                .into_iter()
                .find(|index| index.index_id == index_id);
            (
                output.partition,
                index.map(|index| index.runs).unwrap_or_default(),
            )
        }
        MERGE_STEP => {
            let output: MergeOutput = parse_output(subtask)?;
            if output.index_id != index_id {
                return Err(DdlError::bug("a merge refers to the runs of another index").into());
            }
            (output.partition, output.runs)
        }
        _ => (None, parse_output(subtask)?),
    })
}

/// Loads the runs of an index that may have keys in `range`, from `own_runs` and from the outputs of
/// `inputs`.
pub(crate) async fn load_runs(
    context: &SubtaskContext,
    storage: &ObjectStorage,
    own_runs: &RunSet,
    inputs: Option<&SubtaskRange>,
    index_id: IndexId,
    range: &KeyRange,
) -> Result<Vec<RunMeta>, TaskError> {
    let mut sets = vec![own_runs.clone()];
    let mut subtasks = SubtaskPages::new(&context.subtasks, inputs.cloned().unwrap_or_default());
    while let Some(subtask) = subtasks.next().await? {
        let (_, set) = subtask_runs(&subtask, index_id)?;
        if set.summary().intersects(&range.start, &range.end) {
            sets.push(set);
        }
    }
    let load = |set: RunSet| async move {
        let mut runs = set.load(storage, &context.cancel).await?;
        runs.retain(|run| run.intersects(&range.start, &range.end));
        Ok::<_, ilmenite_sort::Error>(runs)
    };
    let runs = stream::iter(sets).map(load).buffered(CONCURRENT_MANIFESTS);
    runs.try_concat().await.map_err(sort_error)
}

/// Deletes the runs of an index that `consumed` wrote. Their manifests remain, so that this can be repeated.
pub(crate) async fn discard_runs(
    context: &SubtaskContext,
    storage: &ObjectStorage,
    consumed: &SubtaskRange,
    index_id: IndexId,
) -> Result<(), TaskError> {
    /// The number of objects that one request can delete.
    const REQUEST_OBJECTS: usize = 1000;
    let mut subtasks = SubtaskPages::new(&context.subtasks, consumed.clone());
    let mut objects = Vec::new();
    while let Some(subtask) = subtasks.next().await? {
        let (_, set) = subtask_runs(&subtask, index_id)?;
        let runs = set.load(storage, &context.cancel).await.map_err(sort_error)?;
        objects.extend(runs.iter().flat_map(RunMeta::objects));
        if objects.len() >= REQUEST_OBJECTS {
            storage
                .delete(&objects, &context.cancel)
                .await
                .map_err(sort_error)?;
            objects.clear();
        }
    }
    storage
        .delete(&objects, &context.cancel)
        .await
        .map_err(sort_error)
}
