//! Finds the problems of a migration without changing anything on either server.
//!
//! - `privileges`: whether the source account sees every object
//! - `log_settings`: whether the source's binary log can be followed
//! - `engines`: the tables that are hard to follow because they do not use InnoDB
//! - `objects`: the tables and other objects that would not carry over
//!
//! The check also includes the obstacles to a later cut-over, from `settings`, `accounts` and `switch::plan`.

mod engines;
mod log_settings;
mod objects;
mod privileges;

use ilmenite_base::ErrorClass;
use ilmenite_error::Result;

use crate::context::JobContext;
use crate::job::{Finding, Severity, is_about_object, refused};
use crate::source_server::execute;
use crate::sql_text::name;
use crate::{accounts, settings, switch};
pub(crate) use privileges::{has_global_privilege, own_grants};

/// The number of obstacles that an error message lists.
const SHOWN_OBSTACLES: usize = 5;

#[derive(Default)]
pub(crate) struct Findings(pub Vec<Finding>);

impl Findings {
    /// Reports an obstacle that concerns a whole server.
    pub(crate) fn obstacle(&mut self, message: impl Into<String>) {
        self.add(Severity::Obstacle, "", message);
    }

    /// Reports a warning that concerns a whole server.
    pub(crate) fn warning(&mut self, message: impl Into<String>) {
        self.add(Severity::Warning, "", message);
    }

    /// Fails with the first errors and obstacles, if there are any.
    pub(crate) fn refuse_obstacles(&self) -> Result<()> {
        let obstacles = self
            .0
            .iter()
            .filter(|finding| finding.severity != Severity::Warning);
        let shown: Vec<String> = obstacles.take(SHOWN_OBSTACLES).map(ToString::to_string).collect();
        match shown.is_empty() {
            true => Ok(()),
            false => Err(refused(shown.join("; "))),
        }
    }

    pub(crate) fn add(&mut self, severity: Severity, object: impl ToString, message: impl Into<String>) {
        self.0.push(Finding {
            severity,
            object: object.to_string(),
            message: message.into(),
        });
    }

    /// Reports the refusal of an operation that the migration needs, and returns the result otherwise. A
    /// temporary failure is passed on, so that the job retries the check.
    pub(crate) fn attempt<T>(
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

/// Returns `None` if the source has refused a query, as it does for a table that the account cannot read.
pub(crate) fn unless_refused<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.class() == ErrorClass::User => Ok(None),
        other => other.map(Some),
    }
}

/// Returns the problems of the copy, and those that a later cut-over would have.
pub(crate) async fn run(job: &JobContext) -> Result<Vec<Finding>> {
    let mut findings = of_copy(job).await?;
    if findings
        .0
        .iter()
        .any(|finding| finding.severity == Severity::Error)
    {
        return Ok(findings.0);
    }
    let mut source = job.source.connect().await?;
    accounts::check(job, &mut source, &[], &mut findings).await?;
    for change in settings::compare(job, &mut source, &mut findings).await? {
        findings.warning(match job.request.follow {
            true => format!("{change}; the cut-over adopts the source's value"),
            false => format!("{change}; set it here before you move the application"),
        });
    }
    drop(source);
    if job.request.follow {
        switch::plan::preview(job, &mut findings).await?;
    }
    Ok(findings.0)
}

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
