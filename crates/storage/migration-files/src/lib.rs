//! Reads migration files as the tools that wrote them do, and compares them with a database's history. The crate
//! reads files, but does not talk to a server.
//!
//! One run of `ilmenite apply` passes through these steps:
//!
//! 1. `listing` ([`MigrationFiles::read`]) finds the files, and `order` sorts them by `version` or by
//!    `drizzle_journal`. `file_name` leaves out those that do not migrate up.
//! 2. `script` ([`MigrationScript`]) reads each file. `format` converts it to the text that the `mysql` client would
//!    accept, with the file's line numbers, and `placeholders` substitutes values.
//! 3. `plan` ([`Plan`]) compares the files with the rows of the [`History`] and with `flyway_history`. It gives each
//!    file a [`FileState`], and lists the files to run and the rows to record.
//! 4. `job_status` ([`JobStatus`]) describes the progress and the outcome of a file's job.
//!
//! Histories store each file's name and the [`checksum()`] of its converted text, so both are a stored format.
//! `first_format` computes them as the first release of `ilmenite apply` did.

mod checksum;
mod drizzle_journal;
mod file_name;
mod first_format;
mod flyway_config;
mod flyway_history;
mod format;
mod history;
mod job_status;
mod listing;
mod order;
mod placeholders;
mod plan;
mod script;
#[cfg(test)]
mod tests;
mod version;

pub use checksum::checksum;
pub use flyway_history::FlywayRow;
pub use history::{History, HistoryRow, RowState};
pub use job_status::JobStatus;
pub use listing::MigrationFiles;
pub use placeholders::Placeholder;
pub use plan::{FileState, HistoryChange, Plan, PlanEntry};
pub use script::MigrationScript;
