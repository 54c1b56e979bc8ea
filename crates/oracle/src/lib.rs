//! Machines that find wrong answers: random tables and statements, and two ways to have each answer.
//!
//! - [`make`] makes tables, queries and changes from a seed, as trees of text ([`tree`]).
//! - [`round`] draws what is checked next; [`check`] has the ways: beside MySQL or MariaDB, and beside itself by other indexes, other
//!   orders of joins, as a prepared statement, cut in three by a condition, through a DELETE, before and after an ALTER or a commit.
//! - [`compare`] says whether two outcomes are the same; [`arbiter`] asks further servers about a difference, and
//!   [`known`] lists those that are right though no server says so.
//! - [`history`] runs long sequences of schema changes on one table, and compares the table with MySQL's after each.
//! - [`letters`](mod@letters) holds each character beside MySQL's or MariaDB's, collation by collation.
//! - [`pairs`](mod@pairs) holds each function of each pair of types beside theirs.
//! - [`reduce`] cuts the statements down to the smallest that still differ.
//! - [`server`] starts the programs, [`client`] talks to them; [`zones`] are what the others are told of time.
//!
//! The ideas are those of SQLancer's oracles (ternary logic partitioning, non-optimising reference, differential plans and
//! differential execution) and of random query generators; the reducer cuts trees, as hierarchical delta debugging does.

mod arbiter;
mod chance;
mod check;
mod client;
mod compare;
mod history;
mod known;
mod letters;
mod make;
mod pairs;
mod reduce;
mod round;
mod run;
mod server;
mod tree;
mod zones;

pub use history::{HistorySettings, HistoryStore, histories};
pub use letters::letters;
pub use pairs::pairs;
pub use round::Theme;
pub use run::{Family, Settings, run};
