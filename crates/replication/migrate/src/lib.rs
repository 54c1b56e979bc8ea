//! Migrates databases from another server, as a durable job that runs on the DDL owner.
//!
//! 1. `commands` implements the ADMIN statements on any node. They only change the job's row (`job`,
//!    `records`), and `status` displays it.
//! 2. On the owner, `service` starts a `runner` for each job that has work to do. A runner may be dropped at
//!    any await point, so each phase begins by reading the stored state through its `run` handle.
//! 3. `preflight` and `check` look for problems.
//!    `definitions` creates the databases, tables and views with the source's
//!    `collations`. `programs` copies the routines, triggers and events, and `accounts` the accounts. Each of
//!    them has a row of its own (`object`).
//! 4. `copy` fills a table with an import job that reads key ranges from the source.
//!    - `one_time` copies all tables from one snapshot, and compares them with it.
//!    - `follow` copies without a common snapshot while the replica spools the log, replays the log, and then
//!      builds the `indexes` that it deferred. `recopy` repeats those steps for single tables.
//! 5. While the job follows the source, `verification` compares the tables (`verify`), and `switch` moves the
//!    writes from one server to the other.
//!
//! `context` gives the phases SQL sessions on this server, and `source_server` connections to the source.
//! `relay` can carry those connections through the client.

#![recursion_limit = "256"]

mod accounts;
mod check;
mod collations;
mod commands;
mod context;
mod copy;
mod definitions;
mod findings;
mod follow;
mod indexes;
mod job;
mod json_types;
mod object;
mod one_time;
mod preflight;
mod prepared_xa;
mod programs;
mod recopy;
mod records;
mod relay;
mod replica_status;
mod run;
mod runner;
mod sequences;
mod service;
mod settings;
mod source_server;
mod sql_text;
mod status;
mod switch;
mod table_text;
mod verification;
mod verify;
mod verify_cursor;
mod way_back;

pub use commands::execute;
pub use context::{LocalRows, LocalSession, SessionFactory};
pub use records::{end_after_restore, seal_stored_urls};
pub use service::start;
pub use switch::startup::{check_start_without_log, close_if_reopened};
pub use way_back::check_on_old_server;
