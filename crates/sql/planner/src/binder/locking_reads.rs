//! Marks the tables that a query locks, because of a locking clause or because the query is in an expression of
//! a stored program. The scans of those tables take the locks, so no other operator is affected.

use ilmenite_error::{Error, Result};
use ilmenite_parser::sql::{self, Lock};
use ilmenite_plan::{LockMode, LockWait};

use super::Binder;

impl Binder<'_> {
    /// Sets the lock of each table of a query block.  
    pub(super) fn lock_tables(&mut self, level: usize, clauses: &[&Lock]) -> Result<()> {
        let block = &mut self.blocks[level];
        for clause in clauses {
            let find = |name: &sql::TableName| {
                let mut sources = block.sources.iter();
                let at = sources.position(|source| source.is_named(name.database.as_deref(), &name.name));
                at.ok_or_else(|| Error::unresolved_table_lock(&name.name))
            };
            let named = clause.tables.iter().map(find).collect::<Result<Vec<_>>>()?;
            let is_locked =
                |source: &usize| named.is_empty() || named.iter().any(|at| block.belongs_to(*source, *at));
            let sources = Vec::from_iter((0..block.sources.len()).filter(is_locked));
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
        self.env.has_locking_reads.update(|has| has || block.has_locks());
        Ok(())
    }
}

fn mode_of(clause: &Lock) -> LockMode {
    LockMode {
        wait: match clause.wait {
            sql::LockWait::Nowait => LockWait::Nowait,
            sql::LockWait::SkipLocked => LockWait::SkipLocked,
            sql::LockWait::Wait => LockWait::Wait,
        },
        is_for_update: clause.for_update,
        is_implicit: false,
    }
}
