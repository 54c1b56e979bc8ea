//! Marks the tables that a query locks, because of a locking clause or because the query is in an expression of
//! a stored program. The scans of those tables take the locks, so no other operator is affected.

use ilmenite_error::{Error, Result};
use ilmenite_plan::{LockMode, LockWait};
use sqlparser::ast::{LockClause, LockType, NonBlock};

use crate::binder::Binder;
use crate::binder::from::split_name;

impl Binder<'_> {
    /// Sets the lock of each table of a query block. Returns whether any table is locked.
    pub(crate) fn lock_tables(&mut self, level: usize, clauses: &[LockClause]) -> Result<bool> {
        let block = &mut self.blocks[level];
        for clause in clauses {
            let mut sources: Vec<usize> = (0..block.sources.len()).collect();
            if let Some(name) = &clause.of {
                let (database, table) = split_name(name)?;
                let at = block
                    .sources
                    .iter()
                    .position(|source| source.is_named(database, table));
                let at = at.ok_or_else(|| Error::unresolved_table_lock(table))?;
                sources.retain(|source| block.belongs_to(*source, at));
            }
            let mode = mode_of(clause);
            for source in sources {
                let source = &mut block.sources[source];
                if let Some(table) = source.named_table()
                    && mode.is_for_update
                    && source.read_for.is_none()
                {
                    self.env.check_may_lock(table)?;
                }
                if source.table().is_some() && source.lock.is_none_or(|lock| !lock.is_for_update) {
                    source.lock = Some(mode);
                }
            }
        }
        for source in block.sources.iter_mut().filter(|source| source.lock.is_none()) {
            source.lock = source
                .table()
                .and_then(|table| self.env.context.implicit_lock(table));
        }
        let locks = block.sources.iter().any(|source| source.lock.is_some());
        self.env.locking_blocks.update(|count| count + usize::from(locks));
        Ok(locks)
    }
}

fn mode_of(clause: &LockClause) -> LockMode {
    LockMode {
        wait: match clause.nonblock {
            Some(NonBlock::Nowait) => LockWait::Nowait,
            Some(NonBlock::SkipLocked) => LockWait::SkipLocked,
            None => LockWait::Wait,
        },
        is_for_update: clause.lock_type == LockType::Update,
        is_implicit: false,
    }
}
