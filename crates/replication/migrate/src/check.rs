//! Finds the problems of a migration without changing anything on either server.
//!
//! - `privileges`: whether the source account sees every object
//! - `log_settings`: whether the source's binary log can be followed
//! - `engines`: the tables that are hard to follow because they do not use InnoDB
//! - `dialect`: the columns of MariaDB that mean something else here
//! - `objects`: the tables and other objects that would not carry over

pub(crate) mod dialect;
mod engines;
mod log_settings;
mod objects;
mod privileges;

use ilmenite_error::Result;

use crate::context::JobContext;
use crate::findings::Findings;
use crate::job::Severity;
use crate::source_server::execute;
use crate::sql_text::name;
pub(crate) use objects::check_replaceable;
pub(crate) use privileges::{has_global_privilege, own_grants};

/// Returns the problems of copying and following the databases.
pub(crate) async fn of_copy(job: &JobContext) -> Result<Findings> {
    let (mut source, mut findings) = (job.source.connect().await?, Findings::default());
    let grants = own_grants(&mut source).await?;
    for database in &job.request.databases {
        match privileges::check(&grants, database) {
            Err(message) if !job.request.skip_privilege_check => findings.add(Severity::Error, "", message),
            _ => {
                let entered = execute(&mut source, &format!("USE {}", name(database))).await;
                findings.attempt(entered, Severity::Error, database, "cannot read the database")?;
            }
        }
    }
    let can_see_objects = findings.0.is_empty();
    if job.request.follow {
        log_settings::check(job, &mut source, &grants, &mut findings).await?;
        engines::check(job, &mut source, &mut findings).await?;
    }
    if can_see_objects {
        objects::check(job, &mut source, &mut findings).await?;
    }
    Ok(findings)
}
