//! Counts finished statements in the session's status variables, such as `Com_select` and `Rows_sent`.

use ilmenite_executor::StatementOutcome;
use ilmenite_parser::{
    Account, Ddl, Maintenance, ProgramDdl, ProgramKind, ReplicaStatement, ShowTarget, Statement,
    TransactionStatement, sql,
};
use ilmenite_session::{Counter, StatusCounters};

/// Counts a statement, whose `outcome` is `None` if it failed.
pub(crate) fn count(counters: &StatusCounters, statement: &Statement, outcome: Option<&StatementOutcome>) {
    let command = command_of(statement);
    counters.increment(command);
    let Some(outcome) = outcome else { return };
    counters.add(Counter::Rows_sent, outcome.rows_sent.unwrap_or(0));
    let rows = match command {
        Counter::Com_insert
        | Counter::Com_insert_select
        | Counter::Com_replace
        | Counter::Com_replace_select
        | Counter::Com_load => Counter::Innodb_rows_inserted,
        Counter::Com_update => Counter::Innodb_rows_updated,
        Counter::Com_delete => Counter::Innodb_rows_deleted,
        _ => return,
    };
    counters.add(rows, outcome.affected);
}

fn command_of(statement: &Statement) -> Counter {
    match statement {
        Statement::Query(query) | Statement::QueryInto { query, .. } => command_of_query(query),
        Statement::LoadData(_) => Counter::Com_load,
        Statement::ImportInto(_) => Counter::Com_import,
        Statement::Export(_) => Counter::Com_export,
        Statement::Backup(_) | Statement::BackupLogs(_) => Counter::Com_backup,
        Statement::Explain(_) => Counter::Com_explain,
        Statement::Ddl(ddl) => command_of_ddl(ddl),
        Statement::Show(show) => command_of_show(&show.what),
        Statement::Account(account) => command_of_account(account),
        Statement::Admin(_) => Counter::Com_admin_commands,
        Statement::Set(_) => Counter::Com_set_option,
        Statement::Transaction(transaction) => match transaction {
            TransactionStatement::Begin { .. } => Counter::Com_begin,
            TransactionStatement::Commit(_) => Counter::Com_commit,
            TransactionStatement::Rollback(_) => Counter::Com_rollback,
            TransactionStatement::Savepoint(_) => Counter::Com_savepoint,
            TransactionStatement::RollbackTo(_) => Counter::Com_rollback_to_savepoint,
            TransactionStatement::ReleaseSavepoint(_) => Counter::Com_release_savepoint,
        },
        Statement::Prepare { .. } => Counter::Com_prepare_sql,
        Statement::Execute { .. } => Counter::Com_execute_sql,
        Statement::Deallocate { .. } => Counter::Com_dealloc_sql,
        Statement::Use(_) => Counter::Com_change_db,
        Statement::Kill { .. } => Counter::Com_kill,
        Statement::Do(_) => Counter::Com_do,
        Statement::Call(_) => Counter::Com_call_procedure,
        Statement::Flush(_) | Statement::FlushWithReadLock(_) | Statement::FlushStatistics(..) => {
            Counter::Com_flush
        }
        Statement::LockTables(_) => Counter::Com_lock_tables,
        Statement::UnlockTables => Counter::Com_unlock_tables,
        Statement::ReloadTls => Counter::Com_alter_instance,
        Statement::Replica(ReplicaStatement::Reset { .. }) => Counter::Com_reset,
        Statement::Replica(ReplicaStatement::ShowStatus { .. }) => Counter::Com_show_other,
        Statement::BinaryLog(statement) if !statement.purges() => Counter::Com_show_other,
        Statement::Shutdown => Counter::Com_shutdown,
        Statement::Maintain { kind, .. } => match kind {
            Maintenance::Analyze(_) | Maintenance::Histogram(..) => Counter::Com_analyze,
            Maintenance::Optimize => Counter::Com_optimize,
            Maintenance::Check => Counter::Com_check,
            Maintenance::Repair => Counter::Com_repair,
            Maintenance::Checksum => Counter::Com_checksum,
        },
        _ => Counter::Com_other,
    }
}

fn command_of_query(query: &sql::Statement) -> Counter {
    match query {
        sql::Statement::Insert(insert) => {
            let selects = matches!(insert.source, sql::InsertSource::Query(_));
            match (insert.replace, selects) {
                (false, false) => Counter::Com_insert,
                (false, true) => Counter::Com_insert_select,
                (true, false) => Counter::Com_replace,
                (true, true) => Counter::Com_replace_select,
            }
        }
        sql::Statement::Update(_) => Counter::Com_update,
        sql::Statement::Delete(_) => Counter::Com_delete,
        sql::Statement::Query(_) => Counter::Com_select,
    }
}

fn command_of_ddl(ddl: &Ddl) -> Counter {
    match ddl {
        Ddl::CreateDatabase { .. } => Counter::Com_create_db,
        Ddl::AlterDatabase { .. } => Counter::Com_alter_db,
        Ddl::DropDatabase { .. } => Counter::Com_drop_db,
        Ddl::CreateTable(_) => Counter::Com_create_table,
        Ddl::AlterTable { .. } => Counter::Com_alter_table,
        Ddl::DropTables { .. } => Counter::Com_drop_table,
        Ddl::CreateView(_) => Counter::Com_create_view,
        Ddl::DropViews { .. } => Counter::Com_drop_view,
        Ddl::Sequence(_) => Counter::Com_create_sequence,
        Ddl::DropSequences { .. } => Counter::Com_drop_sequence,
        Ddl::Truncate(_) => Counter::Com_truncate,
        Ddl::Recover(_) => Counter::Com_recover,
        Ddl::RenameTables(_) => Counter::Com_rename_table,
        Ddl::CreateIndex { .. } => Counter::Com_create_index,
        Ddl::DropIndex { .. } => Counter::Com_drop_index,
        Ddl::Program(program) => command_of_program(program),
    }
}

fn command_of_program(ddl: &ProgramDdl) -> Counter {
    match ddl {
        ProgramDdl::CreateRoutine(create) if create.returns.is_some() => Counter::Com_create_function,
        ProgramDdl::CreateRoutine(_) => Counter::Com_create_procedure,
        ProgramDdl::CreateTrigger(_) => Counter::Com_create_trigger,
        ProgramDdl::CreateEvent(_) => Counter::Com_create_event,
        ProgramDdl::AlterRoutine {
            kind: ProgramKind::Function,
            ..
        } => Counter::Com_alter_function,
        ProgramDdl::AlterRoutine { .. } => Counter::Com_alter_procedure,
        ProgramDdl::AlterEvent(_) => Counter::Com_alter_event,
        ProgramDdl::Drop { kind, .. } => match kind {
            ProgramKind::Procedure => Counter::Com_drop_procedure,
            ProgramKind::Function => Counter::Com_drop_function,
            ProgramKind::Trigger => Counter::Com_drop_trigger,
            ProgramKind::Event => Counter::Com_drop_event,
        },
    }
}

fn command_of_show(target: &ShowTarget) -> Counter {
    match target {
        ShowTarget::Databases => Counter::Com_show_databases,
        ShowTarget::Tables { .. } => Counter::Com_show_tables,
        ShowTarget::TableStatus { .. } => Counter::Com_show_table_status,
        ShowTarget::Columns { .. } => Counter::Com_show_fields,
        ShowTarget::Indexes { .. } => Counter::Com_show_keys,
        ShowTarget::CreateTable(_) | ShowTarget::CreateView(_) => Counter::Com_show_create_table,
        ShowTarget::Variables { .. } => Counter::Com_show_variables,
        ShowTarget::Status { .. } => Counter::Com_show_status,
        ShowTarget::Warnings { .. } => Counter::Com_show_warnings,
        ShowTarget::ProcessList { .. } => Counter::Com_show_processlist,
        ShowTarget::Grants { .. } => Counter::Com_show_grants,
        ShowTarget::CreateProgram { kind, .. } => match kind {
            ProgramKind::Procedure => Counter::Com_show_create_proc,
            ProgramKind::Function => Counter::Com_show_create_func,
            ProgramKind::Trigger => Counter::Com_show_create_trigger,
            ProgramKind::Event => Counter::Com_show_create_event,
        },
        ShowTarget::RoutineStatus(ProgramKind::Function) => Counter::Com_show_function_status,
        ShowTarget::RoutineStatus(_) => Counter::Com_show_procedure_status,
        ShowTarget::Triggers { .. } => Counter::Com_show_triggers,
        ShowTarget::Events { .. } => Counter::Com_show_events,
        _ => Counter::Com_show_other,
    }
}

fn command_of_account(account: &Account) -> Counter {
    match account {
        Account::Create { .. } => Counter::Com_create_user,
        Account::Alter { .. } => Counter::Com_alter_user,
        Account::Drop { .. } => Counter::Com_drop_user,
        Account::Rename(_) => Counter::Com_rename_user,
        Account::Grant { .. } => Counter::Com_grant,
        Account::Revoke { .. } => Counter::Com_revoke,
        Account::RevokeAll { .. } => Counter::Com_revoke_all,
        Account::CreateRoles { .. } => Counter::Com_create_role,
        Account::DropRoles { .. } => Counter::Com_drop_role,
        Account::GrantRoles { .. } => Counter::Com_grant_roles,
        Account::RevokeRoles { .. } => Counter::Com_revoke_roles,
        Account::SetDefaultRoles { .. } => Counter::Com_alter_user_default_role,
    }
}
