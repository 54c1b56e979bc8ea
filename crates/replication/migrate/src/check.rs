//! Finds the problems of a migration without changing anything on either server.
//!
//! - `privileges`: whether the source account sees every object
//! - `log_settings`: whether the source's binary log can be followed
//! - `objects`: the tables and other objects that would not carry over

mod log_settings;
mod objects;
mod privileges;

use ilmenite_error::Result;

use crate::context::JobContext;
use crate::job::{Finding, Severity, is_about_object};
use crate::source_server::{cell, execute, query};
use crate::sql_text::name;

#[derive(Default)]
struct Findings(Vec<Finding>);

impl Findings {
    fn add(&mut self, severity: Severity, object: impl ToString, message: impl Into<String>) {
        self.0.push(Finding {
            severity,
            object: object.to_string(),
            message: message.into(),
        });
    }

    /// Reports the refusal of an operation that the migration needs, and returns the result otherwise. A
    /// temporary failure is passed on, so that the job retries the check.
    fn attempt<T>(
        &mut self,
        result: Result<T>,
        severity: Severity,
        object: impl ToString,
        problem: &str,
    ) -> Result<Option<T>> {
        match result {
            Err(error) if is_about_object(&error) => {
                self.add(severity, object, format!("{problem} ({})", error.message));
                Ok(None)
            }
            other => other.map(Some),
        }
    }
}

pub(crate) async fn run(job: &JobContext) -> Result<Vec<Finding>> {
    let (mut source, mut findings) = (job.source.connect().await?, Findings::default());
    let grants: Vec<String> = query(&mut source, "SHOW GRANTS")
        .await?
        .iter()
        .map(|row| cell(row, 0))
        .collect();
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
    }
    if can_see_objects {
        objects::check(job, &mut source, &mut findings).await?;
    }
    Ok(findings.0)
}
