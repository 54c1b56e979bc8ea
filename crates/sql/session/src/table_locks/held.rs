//! Tracks the table locks that a session holds.

use ilmenite_alter::{AlterAction, DdlStatement, TableName};
use ilmenite_catalog::{LockMode, SchemaView};
use ilmenite_error::{Error, Result};
use ilmenite_planner::same_name;

/// A session's record of its own table locks, against which its statements are checked. Other sessions see
/// these locks in the schema.
#[derive(Debug, Clone, Default)]
pub struct TableLocks {
    /// The database, table and mode of each lock from LOCK TABLES, or `None` if LOCK TABLES is not in effect.
    pub tables: Option<Vec<(String, String, LockMode)>>,
    /// Whether the session holds the global read lock (FLUSH TABLES WITH READ LOCK).
    pub all: bool,
}

impl TableLocks {
    /// Checks that these locks allow the access. Fails with error 1100 if the table is not locked, 1099 for a
    /// write to a read-locked table, or 1223 for a write under the global read lock.
    pub fn check(&self, database: &str, table: &str, writes: bool) -> Result<()> {
        if self.all && writes {
            return Err(Error::cant_update_with_read_lock());
        }
        let Some(tables) = &self.tables else {
            return Ok(());
        };
        let of_table =
            |(d, t, _): &&(String, String, LockMode)| same_name(d, database) && same_name(t, table);
        match tables.iter().filter(of_table).map(|(.., mode)| *mode).max() {
            None => Err(Error::table_not_locked(table)),
            Some(LockMode::Read) if writes => Err(Error::table_not_locked_for_write(table)),
            Some(_) => Ok(()),
        }
    }

    /// Returns whether LOCK TABLES is in effect.
    pub fn hold(&self) -> bool {
        self.tables.is_some()
    }

    /// Fails with error 1223 if the session holds the global read lock. Used by statements that change
    /// server-wide state.
    pub fn check_unfrozen(&self) -> Result<()> {
        match self.all {
            true => Err(Error::cant_update_with_read_lock()),
            false => Ok(()),
        }
    }

    /// Fails if the session holds any table lock. Used by statements whose target tables are not known in
    /// advance.
    pub fn check_none(&self) -> Result<()> {
        match self.hold() {
            true => Err(Error::lock_or_active_transaction()),
            false => self.check_unfrozen(),
        }
    }

    /// Moves the locks of renamed tables to their new names.
    pub fn follow(&mut self, renames: &[(TableName, TableName)]) {
        for (from, to) in renames {
            for (database, table, _) in self.tables.iter_mut().flatten() {
                if same_name(database, &from.schema.original) && same_name(table, &from.table.original) {
                    (*database, *table) = (to.schema.original.clone(), to.table.original.clone());
                }
            }
        }
    }

    /// Ends LOCK TABLES if all of its tables have been dropped, as in MySQL. Their locks ended with them.
    pub fn end_if_all_dropped(&mut self, view: &SchemaView) {
        self.tables.take_if(|tables| {
            tables
                .iter()
                .all(|(database, table, _)| view.table(database, table).is_none())
        });
    }

    /// Checks that these locks allow the schema change.
    pub fn check_ddl(&self, statement: &DdlStatement) -> Result<()> {
        self.check_unfrozen()?;
        if self.tables.is_none() {
            return Ok(());
        }
        let (renames, mut then) = (renames_of(statement), self.clone());
        for rename @ (from, _) in &renames {
            let (database, table) = (&from.schema.original, &from.table.original);
            if let Err(error) = then.check(database, table, true) {
                let was_renamed = self.check(database, table, true).is_ok();
                return Err(if was_renamed {
                    Error::no_such_table(database, table)
                } else {
                    error
                });
            }
            then.follow(std::slice::from_ref(rename));
        }
        for involved in statement.involved_objects() {
            let is_new = |(_, to): &(TableName, TableName)| {
                to.schema.lower == involved.schema && Some(&to.table.lower) == involved.table.as_ref()
            };
            if renames.iter().any(is_new) {
                continue;
            }
            match &involved.table {
                Some(table) if !table.is_empty() => self.check(&involved.schema, table, true)?,
                _ => return Err(Error::lock_or_active_transaction()),
            }
        }
        Ok(())
    }
}

/// Returns the statement's table renames as (from, to) pairs, in execution order.
pub fn renames_of(statement: &DdlStatement) -> Vec<(TableName, TableName)> {
    match statement {
        DdlStatement::RenameTables { renames } => renames.clone(),
        DdlStatement::AlterTable { table, actions } => {
            let to = actions.iter().rev().find_map(|action| match action {
                AlterAction::RenameTable(to) => Some(to.clone()),
                _ => None,
            });
            Vec::from_iter(to.map(|to| (table.clone(), to)))
        }
        _ => Vec::new(),
    }
}
