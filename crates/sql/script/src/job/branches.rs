//! Runs disjoint key ranges of a backfill, or of its revert, concurrently on all SQL nodes.
//!
//! 1. The job's own session splits the remaining keys into spans, and opens a branch of the journal for each.
//! 2. Further sessions on each node claim the branches, and run their batches.
//! 3. The job's session closes the branches, and runs whatever they have left, in key order.
//!
//! A branch therefore need not succeed. Its session abandons it at a lasting lock or at any error. Only the job's
//! session waits for blockers and reports errors, and it reports the error of the first failing row.

use std::time::{Duration, Instant};

use bytes::Bytes;
use ilmenite_base::ErrorClass;
use ilmenite_ddl::{BranchState, JournalHead, JournalWrite, OpenBranches, ScriptState};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{ParsedStatement, Statement};
use ilmenite_store::KeyRange;
use ilmenite_store::cluster_version::SAFE_DEFAULTS;
use ilmenite_table::{ByteRateLimiter, SizedKeyRange, split_evenly, split_range_by_size};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::backfill::as_parsed;
use super::batch_size::BatchSize;
use super::cursor::{BackfillCursor, Span};
use super::{Checkpoint, Runner, failpoint, is_lock_conflict};
use crate::backfill_plan::BackfillPlan;
use crate::refused;
use crate::revert::Pass;

const MAX_BRANCHES: usize = 64;
/// The least number of full batches in an average branch, whose claim and end cost a commit each.
const BRANCH_BATCHES: usize = 4;
/// The time after which a branch that meets locks is abandoned.
pub(super) const BRANCH_LOCK_WAIT: Duration = Duration::from_millis(200);
/// The time after which the branches of other nodes are closed, if this node has ended its own and none of them
/// commits.
const STALL_TIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The statement that the open branches run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct BranchStatement {
    text: String,
    max_rows: usize,
}

impl Runner {
    /// Returns whether the job can use several sessions. It needs only one under a speed limit.
    pub(super) fn allows_branches(&self, max_speed: u64) -> bool {
        let (engine, job) = (&self.session.engine, &self.task.job);
        let has_several = match engine.store.exclusive() {
            true => engine.ddl.branch_sessions(job) > 1,
            false => job.reorg.concurrency > 1,
        };
        has_several && max_speed == 0
    }

    /// Runs as much of a backfill in branches as they can, and advances `cursor` accordingly.
    pub(super) async fn backfill_in_branches(
        &mut self,
        parsed: &ParsedStatement,
        plan: &BackfillPlan,
        cursor: &mut BackfillCursor,
        max_rows: usize,
    ) -> Result<()> {
        let catalog = self.session.engine.catalog.clone();
        let rows = (cursor.total_rows(plan) as usize).saturating_sub(cursor.scanned_rows as usize);
        let count = MAX_BRANCHES.min(rows / BRANCH_BATCHES / max_rows.max(1));
        if count < 2
            || !plan.has_independent_rows
            || !self.allows_branches(self.task.job.reorg.max_write_speed)
        {
            return Ok(());
        }
        // The other sessions get only the text, which a masked secret or another `sql_mode` would give another meaning.
        let reparsed = self.session.parse(parsed.text.as_bytes()).await;
        if !reparsed.is_ok_and(|it| it[0].statement == parsed.statement)
            || !catalog.has_version(SAFE_DEFAULTS).await?
        {
            return Ok(());
        }
        let spans = self.spans_for_branches(cursor, plan, count).await?;
        if spans.len() < 2 {
            return Ok(());
        }
        let mut checkpoint = self.checkpoint.clone();
        let branch_checkpoint = |span| {
            let mut own = cursor.clone();
            own.set_spans(vec![span]);
            Checkpoint {
                file: checkpoint.file.clone(),
                backfill: Some(own),
                ..Checkpoint::default()
            }
            .encode()
        };
        let branches = spans
            .into_iter()
            .map(branch_checkpoint)
            .collect::<Result<Vec<_>>>()?;
        checkpoint.backfill = Some(cursor.clone());
        checkpoint.branch_statement = Some(BranchStatement {
            text: parsed.text.to_string(),
            max_rows,
        });
        let mut state = self.next_state(&mut checkpoint, 0, None)?;
        (_, state.percent) = checkpoint.file.progress(cursor.share(plan));
        let open = |write: &mut JournalWrite, txn: &mut _| {
            write.head.state = state;
            write.open_branches(txn, branches)
        };
        let head = self.task.journal.commit(&catalog, open).await?;
        self.supervise_branches(&head).await?;
        *cursor = cursor_of(&self.checkpoint)?;
        Ok(())
    }

    /// Returns the spans that earlier branches have left, or else about `count` parts of the cursor's only span.
    async fn spans_for_branches(
        &mut self,
        cursor: &BackfillCursor,
        plan: &BackfillPlan,
        count: usize,
    ) -> Result<Vec<Span>> {
        let mut span = cursor.span.clone();
        if !cursor.later_spans.is_empty() {
            return Ok([vec![span], cursor.later_spans.clone()].concat());
        }
        let mut ranges = Vec::new();
        match cursor.selection {
            Some(_) => span.partition_end = span.rest.start.clone(),
            None => ranges.extend(self.enter_partition(&mut span, plan).await?),
        }
        ranges.extend(span.later_ranges(&plan.ranges));
        let starts = self.until_stopped(self.starts_of_parts(ranges, count)).await?;
        let step = starts.len().div_ceil(count).max(1);
        Ok(span.split(starts.into_iter().step_by(step).skip(1)))
    }

    /// Splits `ranges` into at least `count` parts if it can, and returns their first keys.
    async fn starts_of_parts(&self, mut ranges: Vec<KeyRange>, count: usize) -> Result<Vec<Bytes>> {
        let store = &self.session.engine.store;
        if ranges.len() < count {
            for range in std::mem::take(&mut ranges) {
                let regions = store.regions(&range).await?;
                let regions = Vec::from_iter(regions.into_iter().map(SizedKeyRange::from_region));
                ranges.extend(split_range_by_size(&range, &regions, 0));
            }
        }
        let (parts, ts) = ((count / ranges.len().max(1)).max(1), store.timestamp().await?);
        let mut starts = Vec::new();
        for range in ranges {
            let split = split_evenly(store, range, ts, parts as u64).await?;
            starts.extend(split.into_iter().map(|part| part.start));
        }
        Ok(starts)
    }

    /// Reverts as much of the journal's last branches concurrently as they can, and returns the new head.
    pub(super) async fn revert_in_branches(&mut self) -> Result<JournalHead> {
        let catalog = &self.session.engine.catalog;
        let head = self
            .task
            .journal
            .commit(catalog, JournalWrite::reopen_branches)
            .await?;
        self.supervise_branches(&head).await
    }

    /// Lets all nodes run the branches that `head` has opened, and closes them.
    async fn supervise_branches(&mut self, head: &JournalHead) -> Result<JournalHead> {
        let open = head
            .open_branches
            .ok_or_else(|| Error::bug("no branches are open"))?;
        let (engine, job, stop) = (
            self.session.engine.clone(),
            &self.task.job,
            self.task.stop.child_token(),
        );
        let own_ended = CancellationToken::new();
        let own = async {
            let result = engine.ddl.run_branches(job.id, &stop).await;
            own_ended.cancel();
            result
        };
        let offering = async {
            if let Some(Err(error)) = stop
                .run_until_cancelled(engine.offer_branches(job.id, &job.reorg.target_scope))
                .await
            {
                tracing::warn!(job = job.id, %error, "cannot ask the other nodes to take part in a backfill");
            }
        };
        let watching = async {
            let _stop = stop.clone().drop_guard();
            self.until_stopped(self.await_branches(open, &own_ended)).await
        };
        let (own, (), watched) = tokio::join!(own, offering, watching);
        let head = self.close_branches(open).await?;
        watched.and(own.map_err(Error::from)).map(|()| head)
    }

    /// Waits until a branch has failed, or until this node's sessions have ended and no other branch advances.
    async fn await_branches(&self, open: OpenBranches, own_ended: &CancellationToken) -> Result<()> {
        let (mut known, mut known_since) = (Vec::new(), Instant::now());
        loop {
            let pause = tokio::time::sleep(POLL_INTERVAL);
            match own_ended.is_cancelled() {
                true => pause.await,
                false => drop(own_ended.run_until_cancelled(pause).await),
            }
            let has_ended = own_ended.is_cancelled();
            let branches = self.task.journal.branches(open).await?;
            let has = |state| branches.iter().any(|head| head.branch.state == state);
            let progress = Vec::from_iter(branches.iter().map(|head| (head.entries, head.state.batches)));
            if progress != known {
                (known, known_since) = (progress, Instant::now());
            }
            let is_idle = !has(BranchState::Running) || known_since.elapsed() > STALL_TIME;
            if has(BranchState::Failed) || (has_ended && is_idle) {
                return Ok(());
            }
        }
    }

    /// Closes the branches, and continues from the state that they have left.
    pub(super) async fn close_branches(&mut self, open: OpenBranches) -> Result<JournalHead> {
        failpoint("script::branches::close")?;
        let merge = |state: &mut ScriptState, branches: &[JournalHead]| match open.reverts {
            true => Ok(()),
            false => Ok(merge_cursors(state, branches)?),
        };
        let head = self
            .task
            .journal
            .close_branches(&self.session.engine.catalog, open, merge)
            .await?;
        if !self.task.reverts {
            (self.checkpoint, self.state) = (Checkpoint::of(&head.state)?, head.state.clone());
        }
        Ok(head)
    }

    /// Claims and runs branches until none is left.
    pub(super) async fn run_branches(&mut self, open: OpenBranches) -> Result<()> {
        let (journal, catalog) = (self.task.journal.clone(), self.session.engine.catalog.clone());
        let mut backfill = match open.reverts {
            true => None,
            false => Some(self.plan_branches().await?),
        };
        while let Some((branch, head)) = journal.claim_branch(&catalog, open).await? {
            self.task.journal = branch;
            let result = match &mut backfill {
                Some((batch, plan, size)) => Box::pin(self.backfill_branch(head, (batch, plan), size)).await,
                None => Box::pin(self.revert_branch(head)).await,
            };
            let state = match &result {
                Ok(()) => BranchState::Done,
                Err(error) if is_lock_conflict(error) => BranchState::Abandoned,
                Err(error) if matches!(error.class(), ErrorClass::Transient | ErrorClass::Cancelled) => {
                    BranchState::Abandoned
                }
                Err(_) => BranchState::Failed,
            };
            let end = |write: &mut JournalWrite, _: &mut _| {
                write.head.branch.state = state;
                Ok(())
            };
            self.task.journal.commit(&catalog, end).await?;
            if !result.as_ref().is_err_and(is_lock_conflict) {
                result?;
            }
        }
        Ok(())
    }

    /// Returns the statement of the branches' batches, its plan, and the size of the first batch.
    async fn plan_branches(&mut self) -> Result<(ParsedStatement, BackfillPlan, BatchSize)> {
        let missing = || Error::bug("the branches have no statement");
        let BranchStatement { text, max_rows } =
            self.checkpoint.branch_statement.clone().ok_or_else(missing)?;
        let statements = self.session.parse(text.as_bytes()).await?;
        let statement = match &statements[0].statement {
            Statement::Batch(batch) => &batch.statement,
            Statement::Query(query) => &**query,
            _ => return Err(missing()),
        };
        let plan = self
            .plan_backfill(async |ctx| BackfillPlan::new(ctx, statement).await)
            .await?;
        let plan = plan.ok().filter(|plan| plan.has_independent_rows);
        let plan = plan.ok_or_else(|| refused("the schema has changed since the branches were opened"))?;
        Ok((
            as_parsed(&plan.statement, &statements[0]),
            plan,
            BatchSize::new(max_rows),
        ))
    }

    async fn backfill_branch(
        &mut self,
        head: JournalHead,
        statement: (&ParsedStatement, &BackfillPlan),
        size: &mut BatchSize,
    ) -> Result<()> {
        self.recorder()?.journal = self.task.journal.clone();
        (self.checkpoint, self.state) = (Checkpoint::of(&head.state)?, head.state);
        let mut cursor = cursor_of(&self.checkpoint)?;
        cursor.adopt(statement.1)?;
        self.run_batches(statement, &mut cursor, size).await
    }

    async fn revert_branch(&mut self, mut head: JournalHead) -> Result<()> {
        let (first, limiter) = (head.branch.first_entry, ByteRateLimiter::default());
        while head.entries > first {
            self.begin_revert_step()?;
            head = self.revert_rows(Pass::Transaction, first, &limiter).await?;
        }
        Ok(())
    }
}

fn cursor_of(checkpoint: &Checkpoint) -> Result<BackfillCursor> {
    checkpoint
        .backfill
        .clone()
        .ok_or_else(|| Error::bug("the checkpoint of a branch has no cursor"))
}

/// Gives the cursor in `state` the spans that `branches` have left.
fn merge_cursors(state: &mut ScriptState, branches: &[JournalHead]) -> Result<()> {
    let mut checkpoint = Checkpoint::of(state)?;
    let (mut cursor, mut spans) = (cursor_of(&checkpoint)?, Vec::new());
    let scanned_before = cursor.scanned_rows;
    for head in branches {
        let own = cursor_of(&Checkpoint::of(&head.state)?)?;
        cursor.scanned_rows += own.scanned_rows - scanned_before;
        spans.extend((head.branch.state != BranchState::Done).then_some(own.span));
    }
    cursor.set_spans(spans);
    (checkpoint.backfill, checkpoint.branch_statement) = (Some(cursor), None);
    state.checkpoint = checkpoint.encode()?;
    Ok(())
}
