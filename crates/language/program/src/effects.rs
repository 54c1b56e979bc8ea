//! Classifies the statements that a procedure may run, but a function or trigger may not, because it runs
//! inside another statement.

use ilmenite_error::{Error, Result};
use ilmenite_parser::{
    BindingStatement, ProgramKind, ReplicaStatement, SetItem, Statement, TransactionStatement,
};

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Effects {
    pub sends_result_sets: bool,
    /// Whether the program has PREPARE, EXECUTE or DEALLOCATE PREPARE.
    pub has_dynamic_sql: bool,
    /// Whether the program ends a transaction, explicitly or implicitly.
    pub commits: bool,
    pub sets_autocommit: bool,
    /// The keyword of a statement that administers the server, such as FLUSH, if the program has one.
    pub administers: Option<&'static str>,
}

impl Effects {
    /// Fails if a function or trigger may not have these effects. The errors have MySQL's precedence.
    pub fn check_in_function_or_trigger(self, caller: ProgramKind) -> Result<()> {
        Err(if self.has_dynamic_sql {
            Error::not_allowed_in_function_or_trigger("Dynamic SQL")
        } else if self.sends_result_sets {
            Error::no_result_set_allowed(caller.as_str().to_lowercase())
        } else if self.sets_autocommit {
            Error::autocommit_in_function_or_trigger()
        } else if self.commits {
            Error::commit_in_function_or_trigger()
        } else if let Some(keyword) = self.administers {
            Error::not_allowed_in_function_or_trigger(keyword)
        } else {
            return Ok(());
        })
    }

    /// Adds the effects of a statement. The match is exhaustive, so that a new statement must be classified.
    pub(crate) fn add(&mut self, statement: &Statement) {
        use TransactionStatement::{Begin, Commit, Rollback};
        match statement {
            Statement::Query(query) => self.sends_result_sets |= query.has_result_set(),
            Statement::BinaryLog(log) if log.purges() => self.administers = Some("PURGE"),
            Statement::Admin(_)
            | Statement::Backup(_)
            | Statement::BackupLogs(_)
            | Statement::BinaryLog(_)
            | Statement::Binding(BindingStatement::Show)
            | Statement::Explain(_)
            | Statement::Export(_)
            | Statement::ImportInto(_)
            | Statement::Maintain { .. }
            | Statement::RecommendIndex(_)
            | Statement::Replica(ReplicaStatement::ShowStatus { .. })
            | Statement::Show(_) => self.sends_result_sets = true,
            Statement::Prepare { .. } | Statement::Execute { .. } | Statement::Deallocate { .. } => {
                self.has_dynamic_sql = true;
            }
            Statement::Replica(ReplicaStatement::Reset { .. }) => self.administers = Some("RESET"),
            Statement::Flush(_) | Statement::FlushStatistics(..) | Statement::FlushWithReadLock(_) => {
                self.administers = Some("FLUSH");
            }
            Statement::Shutdown => self.administers = Some("SHUTDOWN"),
            Statement::Ddl(ddl) => self.commits |= !ddl.is_temporary(),
            Statement::Account(_)
            | Statement::Binding(_)
            | Statement::Batch(_)
            | Statement::CancelImport(_)
            | Statement::LockTables(_)
            | Statement::ReloadTls
            | Statement::Replica(_)
            | Statement::Statistics { .. }
            | Statement::Transaction(Begin { .. } | Commit(_) | Rollback(_))
            | Statement::UnlockTables => self.commits = true,
            // SET PASSWORD commits, and MySQL reports it like SET autocommit.
            Statement::Set(items) => {
                self.sets_autocommit |= items.iter().any(|item| match item {
                    SetItem::Variable { name, .. } => name == "autocommit",
                    other => matches!(other, SetItem::Password { .. }),
                });
            }
            Statement::Call(_)
            | Statement::Do(_)
            | Statement::GetDiagnostics(_)
            | Statement::Kill { .. }
            | Statement::LoadData(_)
            | Statement::QueryInto { .. }
            | Statement::Signal(_)
            | Statement::Transaction(_)
            | Statement::Unreadable(_)
            | Statement::Use(_) => {}
        }
    }
}
