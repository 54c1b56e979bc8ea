//! Lets statements run in the middle of another statement, as those of triggers and stored functions do.
//!
//! A nested statement uses ordinary savepoints. Staging would invalidate them, so it is disabled until the
//! outer statement resumes. Spilling keeps all savepoints and stays possible.

use super::{Transaction, TxnMode};
use crate::read_log::ReadList;

/// The per-statement state of a transaction, set aside while nested statements run.
pub struct SuspendedStatement {
    reads: ReadList,
    in_batch: bool,
}

/// A position in a transaction's recorded reads.
pub struct ReadMark {
    len: usize,
    merges: u32,
}

impl Transaction {
    /// Turns a single-statement transaction that has not been used yet into a pessimistic transaction of
    /// several statements.
    pub fn prepare_for_nesting(&mut self) {
        self.mode = TxnMode::Pessimistic;
        self.large.of_one_statement = false;
    }

    /// Suspends the current statement. The nested statements must call neither `begin_statement` nor
    /// `forget_savepoints`.
    pub fn suspend_statement(&mut self) -> SuspendedStatement {
        let log = self.reads.log.get();
        let reads = log.map(|log| std::mem::take(&mut log.0.lock().current));
        SuspendedStatement {
            reads: reads.unwrap_or_default(),
            in_batch: std::mem::replace(&mut self.large.in_batch, true),
        }
    }

    pub fn resume_statement(&mut self, statement: SuspendedStatement) {
        if let Some(log) = self.reads.log.get() {
            let mut lists = log.0.lock();
            lists.keep_current();
            lists.current = statement.reads;
        }
        self.large.in_batch = statement.in_batch;
    }

    /// Returns the position after the reads of the statements that have ended.
    pub fn mark_reads(&mut self) -> ReadMark {
        let (len, merges) = self.reads.log.get().map_or((0, 0), |log| {
            let mut lists = log.0.lock();
            lists.keep_current();
            (lists.earlier.reads.len(), lists.earlier.merges)
        });
        ReadMark { len, merges }
    }

    /// Forgets the reads of an attempt and of its nested statements, whose results nobody has seen. Reads
    /// that have been merged with older ones stay, which can fail the commit but cannot hide a change.
    pub fn discard_reads_since(&mut self, mark: &ReadMark) {
        self.discard_attempt_reads();
        if let Some(log) = self.reads.log.get() {
            let earlier = &mut log.0.lock().earlier;
            if earlier.merges == mark.merges {
                earlier.reads.truncate(mark.len);
            }
        }
    }
}
