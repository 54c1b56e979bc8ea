//! Differential testing for Ilmenite. Generates random tables and statements, and obtains each result in two
//! ways that must agree. The reference server in a comparison is called the *peer*.
//!
//! - [`generator`] generates tables, queries and DML from a seed, as trees of SQL text ([`tree`]).
//! - [`round`] chooses the next test case, and [`check`] runs it. A case compares Ilmenite with MySQL or
//!   MariaDB, or with itself: with different indexes or join orders, as a prepared statement, partitioned
//!   three ways by a predicate, through a DELETE, before and after an ALTER or a commit, or with
//!   coprocessor push-down on and off.
//! - [`compare`] decides whether two outcomes are equivalent. A difference is reported unless
//!   [`evaluation_order`], [`plain_plan`] or one of the [`excuses`](mod@excuses) explains it.
//! - [`parameters`] sends typed parameters through the binary protocol.
//! - [`history`] runs long sequences of schema changes on one table, and compares the table with MySQL's
//!   after each step. Its `undo` module compares undos and previews of files with a model.
//! - [`chain`](mod@chain) replicates random DML and DDL through Ilmenite while it kills the servers.
//! - [`migration`] migrates random source servers to Ilmenite and back, and compares what clients read.
//! - [`programs`](mod@programs) runs DML on tables with random triggers, functions and procedures, and
//!   compares every effect with MySQL.
//! - [`syntax`](mod@syntax) compares the acceptance and meaning of valid and mutated statements with MySQL.
//! - [`fulltext`](mod@fulltext) compares the matches, relevance and errors of full-text searches with MySQL.
//! - [`locking`] compares the lock waits and results of concurrent transactions with MySQL.
//! - [`collation_order`] compares the order and equality of characters with MySQL or MariaDB, for each
//!   collation.
//! - [`type_pairs`] compares every function on every pair of types with MySQL or MariaDB.
//! - [`reduce`] minimizes a failing case, and [`search`] decides whether it fails the run.
//! - [`server`] starts the servers, [`client`] sends statements to them, and [`time_zones`] loads time zone
//!   data into the reference servers. Other crates start MySQL and MariaDB through [`Mysqld`].
//!
//! The techniques come from SQLancer's oracles (ternary logic partitioning, non-optimizing reference engine
//! construction, differential query plans and differential query execution) and from random query generators.
//! The reducer uses hierarchical delta debugging.

mod chain;
mod check;
mod client;
mod collation_order;
mod compare;
mod evaluation_order;
mod excuses;
mod fulltext;
mod generator;
mod history;
mod locking;
mod migration;
mod parameters;
mod plain_plan;
mod programs;
mod reduce;
mod rewrite;
mod rng;
mod round;
mod run;
mod search;
mod seeded_run;
mod server;
mod syntax;
mod time_zones;
mod tree;
mod type_pairs;

pub use chain::{ChainSettings, chain};
pub use collation_order::letters;
pub use excuses::examples::excuses;
pub use fulltext::fulltext;
pub use history::undo::{UndoHistorySettings, undo_histories};
pub use history::{HistorySettings, histories};
pub use locking::{
    LockingSettings, lock_workloads, random_interleavings, record_interleavings, scripted_interleavings,
};
pub use migration::{MigrationSettings, migrations};
pub use programs::{ProgramSettings, programs};
pub use round::Theme;
pub use run::{ComparisonTarget, Settings, run};
pub use seeded_run::SeededRunSettings;
pub use server::{Mysqld, StoreKind};
pub use syntax::syntax;
pub use type_pairs::pairs;
