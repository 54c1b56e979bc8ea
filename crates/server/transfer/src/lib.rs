//! Executes the statements that copy tables to and from files: BACKUP, RESTORE, EXPORT, IMPORT INTO and LOAD DATA.
//!
//! Except for most LOAD DATA statements, each is a durable job, whose data is copied by a distributed task.
//!
//! - `backup`, `restore`, `export`, `import` and [`load`] implement the statements, and `logs` those on the archived
//!   binary log. `task_job` is the kind of job of a backup or an export.
//! - `selection` resolves objects and times, `settings` handles accounts and variables, and `result` reports.
//! - `storage` and `server_files` restrict the object stores and directories that a statement may access.

// A statement's future type is nested more deeply than the compiler's default recursion limit allows.
#![recursion_limit = "256"]
#![warn(unreachable_pub)]

mod backup;
mod export;
mod import;
pub mod load;
mod logs;
mod restore;
mod result;
mod selection;
mod server_files;
mod settings;
mod storage;
mod task_job;

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_job::UntypedJobKind;
use ilmenite_parser::{Backup, Transfer};
use ilmenite_session::{NodeServices, SessionContext};

pub use export::run as run_export;
pub use import::{cancel as cancel_import, import_into};
pub use logs::run as run_backup_logs;
pub use storage::{StorageAccess, open_storage, renew_source_credentials};
use task_job::TaskJob;

/// Returns the kinds of job that the node runs for these statements whenever it is the DDL owner.
pub fn job_kinds(services: &Arc<NodeServices>) -> Vec<Arc<dyn UntypedJobKind>> {
    let task_job = |what| TaskJob {
        what,
        tasks: services.node.tasks.clone(),
    };
    vec![
        Arc::new(task_job(Transfer::Backup)),
        Arc::new(task_job(Transfer::Export)),
        Arc::new(restore::RestoreJob(Arc::downgrade(services))),
    ]
}

pub async fn run_backup_or_restore(
    ctx: &mut SessionContext,
    statement: &Backup,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    match statement.restores {
        true => Box::pin(restore::run(ctx, statement, sink)).await,
        false => Box::pin(backup::run(ctx, statement, sink)).await,
    }
}
