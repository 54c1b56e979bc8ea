//! Collects the problems that the checks find.

use ilmenite_base::ErrorClass;
use ilmenite_error::Result;

use crate::job::{Finding, Severity, is_about_object, refused};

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
