//! Describes the server to clients through SHOW statements and the virtual tables of `information_schema`,
//! `performance_schema`, `sys` and `mysql`. Queries read virtual tables like ordinary tables.
//!
//! - `registry`: finds a virtual table by name. [`SystemTables`] makes the tables available to sessions.
//! - `define`: builds a table from a list of column names and types.
//! - `objects`, `tables`, `columns`, `constraints` and `views`: the tables that describe the schema.
//! - `server`, `cluster`, `variables`, `status`, `connections`, `transactions`, `data_locks`, `statements`,
//!   `hot_ranges` and `ddl`: the tables that describe the server and its activity.
//! - `digests` and `sys`: the workload statistics in the form that MySQL's tools read.
//! - `privileges` and `mysql`: the tables of accounts and grants, and the rest of the `mysql` schema.
//! - `job_visibility` and `job_privileges`: which jobs an account may see and control.
//! - `empty`: tables that exist only for client compatibility.
//! - `keys`, `keywords`, `key_text`, `partitions` and `types`: listing and formatting helpers.
//! - [`show`]: SHOW and DESCRIBE, most of which read a virtual table.

mod cluster;
mod columns;
mod connections;
mod constraints;
mod data_locks;
mod ddl;
mod define;
mod digests;
mod empty;
mod events;
mod freshness;
mod hot_ranges;
mod job_privileges;
mod job_visibility;
mod key_text;
mod keys;
mod keywords;
mod mysql;
mod objects;
mod partitions;
mod privileges;
mod registry;
mod replica_duplicates;
mod routines;
mod scripts;
mod server;
pub mod show;
mod skipped_objects;
mod statements;
mod status;
mod stopwords;
mod sys;
mod tables;
#[cfg(test)]
mod tests;
mod transactions;
mod triggers;
mod types;
mod variables;
mod views;

pub use columns::default_text;
pub use job_privileges::{check_job_control, check_statement_privileges};
pub use job_visibility::{visible_job_outcome, visible_job_query, visible_jobs};
pub use keys::{Key, KeyPart, keys};
pub use registry::{SystemTables, all_tables, resolve};
pub use routines::declared_type_text;
