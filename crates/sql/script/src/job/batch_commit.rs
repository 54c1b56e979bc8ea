//! Commits the batch of a backfill or of its revert in a task of its own, so that the next batch can run meanwhile.
//!
//! The batches still commit in order. The committing batch holds its locks, so the next one either is independent of
//! it, or fails and runs again afterwards.

use std::time::{Duration, Instant};

use ilmenite_base::ErrorClass;
use ilmenite_ddl::ScriptState;
use ilmenite_error::{Error, Result};
use ilmenite_executor::spawn_parallel;
use tokio::task::JoinHandle;

use super::cursor::BackfillCursor;
use super::{Checkpoint, Runner, failpoint};

/// A batch whose statement has succeeded in the session's open transaction.
pub(super) struct ExecutedBatch {
    pub began: Instant,
    /// The most rows that it could have.
    pub size: usize,
    pub changed_rows: u64,
    /// The size of the rows that it has read.
    pub bytes: usize,
    /// The completed share of the statement, and its cursor, after the batch.
    pub share: f64,
    pub cursor: BackfillCursor,
    /// Whether it reads the rows of other batches only with locks.
    pub may_overlap: bool,
}

pub(super) struct CommittingBatch {
    pub batch: ExecutedBatch,
    state: ScriptState,
    checkpoint: Checkpoint,
    commit: BackgroundCommit,
}

#[must_use]
pub(super) struct BackgroundCommit(JoinHandle<Result<Instant>>);

impl BackgroundCommit {
    /// Returns the time at which the transaction has committed.
    pub(super) async fn end(self) -> Result<Instant> {
        let lost = |error| {
            Error::other(
                ErrorClass::Transient,
                format!("a batch's commit has not ended: {error}"),
            )
        };
        self.0.await.map_err(lost)?
    }
}

impl Runner {
    /// Returns whether a transaction may begin before the previous one has committed. Both write the journal's head,
    /// which is a write conflict on a remote store.
    pub(super) fn can_overlap_commits(&self) -> bool {
        self.session.engine.store.exclusive()
    }

    /// Begins to commit the session's transaction, so that the session can begin another one.
    pub(super) fn commit_in_background(&mut self) -> BackgroundCommit {
        let mut txn = self.session.split_off_transaction();
        BackgroundCommit(spawn_parallel(async move {
            txn.commit().await.map(|()| Instant::now())
        }))
    }

    pub(super) fn begin_commit(&mut self, batch: ExecutedBatch) -> Result<CommittingBatch> {
        let mut checkpoint = self.checkpoint.clone();
        checkpoint.backfill = Some(batch.cursor.clone());
        let state = self.next_state(&mut checkpoint, batch.changed_rows, Some(batch.share))?;
        *self.recorder()?.next_state.lock() = Some(state.clone());
        Ok(CommittingBatch {
            batch,
            state,
            checkpoint,
            commit: self.commit_in_background(),
        })
    }

    /// Returns the committed batch, and the time for which it has held its locks.
    pub(super) async fn end_commit(
        &mut self,
        committing: CommittingBatch,
    ) -> Result<(ExecutedBatch, Duration)> {
        let ended = committing.commit.end().await?;
        (self.state, self.checkpoint) = (committing.state, committing.checkpoint);
        failpoint("script::checkpoint::after")?;
        let time = ended - committing.batch.began;
        Ok((committing.batch, time))
    }
}
