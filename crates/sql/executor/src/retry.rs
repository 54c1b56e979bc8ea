//! The retry policy for statements that fail because of a conflict with another transaction.

use std::time::{Duration, Instant};

use ilmenite_base::RetryPolicy;
use ilmenite_error::{Error, code};
use ilmenite_store::TxnMode;

use crate::statement::StatementContext;

/// The number of initial retries that run without a backoff delay, because the conflicting transaction has
/// usually finished already.
const IMMEDIATE_RETRIES: u32 = 2;

/// The number of rows that the attempts of a statement may read before a failed validation ends it. Each further
/// attempt of a large statement would take long, and would probably meet another insert.
const MAX_REVALIDATED_ROWS: u64 = 30_000;

const POLICY: RetryPolicy = RetryPolicy {
    max_attempts: 256,
    max_elapsed: Duration::from_secs(60),
    base_delay: Duration::from_millis(8),
    max_delay: Duration::from_millis(128),
};

/// The retry state of one statement, or of one LOAD DATA batch.
pub struct Retries {
    began: Instant,
    attempt: u32,
}

impl Default for Retries {
    fn default() -> Self {
        Retries {
            began: Instant::now(),
            attempt: 1,
        }
    }
}

impl Retries {
    /// Returns the number of the current attempt, starting at 1.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Returns whether to retry after `error`, and waits for the backoff delay if so. `own` is whether the
    /// transaction consists only of this statement and can be restarted with it. Otherwise the statement must
    /// be retried inside the transaction, which only a pessimistic transaction allows.
    pub async fn again(
        &mut self,
        error: &Error,
        mode: TxnMode,
        own: bool,
        statement: &StatementContext,
    ) -> bool {
        let optimistic = mode == TxnMode::Optimistic;
        // A duplicate key error in an optimistic attempt may be caused by a concurrent write, so retry with
        // locks to find out whether the duplicate is real. A deadlock victim can be retried only if its
        // transaction consists of this statement alone.
        let conflict = error.code == code::write_conflict
            || (optimistic && own && error.code == code::duplicate_entry)
            || (own && error.code == code::deadlock);
        if conflict && optimistic && own {
            // The optimistic attempt does not use up the retry time, because a large statement finds its
            // conflicts only when it commits.
            self.began = Instant::now();
        }
        let is_futile = error.code == code::deadlock
            && !error.is_row_lock_deadlock()
            && self.attempt > 1
            && statement.rows_read() > MAX_REVALIDATED_ROWS;
        if !conflict
            || is_futile
            || (optimistic && !own)
            || !POLICY.allows(self.attempt, self.began.elapsed())
            || statement.cancel.is_cancelled()
        {
            return false;
        }
        if self.attempt > IMMEDIATE_RETRIES {
            tokio::time::sleep(POLICY.delay(self.attempt - IMMEDIATE_RETRIES)).await;
        }
        self.attempt += 1;
        true
    }
}
