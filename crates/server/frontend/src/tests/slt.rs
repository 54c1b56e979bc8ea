//! Runs the sqllogictest scripts in `tests/slt`, each on a new node.
//!
//! A record holds one statement, so CREATE PROCEDURE needs no DELIMITER. The rows of a CALL are those of all
//! its result sets.

use std::path::{Path, PathBuf};

use ilmenite_error::Error;
use ilmenite_testkit::by_tier;
use sqllogictest::{AsyncDB, DBOutput, DefaultColumnType, Runner};

use crate::Session;
use crate::testing::{Node, ResultSets, run};

struct Connection {
    session: Session,
}

#[async_trait::async_trait]
impl AsyncDB for Connection {
    type Error = Error;
    type ColumnType = DefaultColumnType;

    async fn run(&mut self, sql: &str) -> Result<DBOutput<DefaultColumnType>, Error> {
        let results = ResultSets::of(&mut self.session, sql).await?;
        let Some(last) = results.sets.last() else {
            return Ok(DBOutput::StatementComplete(results.affected));
        };
        let mut rows = results.text();
        let empty = rows.iter_mut().flatten().filter(|value| value.is_empty());
        empty.for_each(|value| *value = "(empty)".into());
        Ok(DBOutput::Rows {
            types: vec![DefaultColumnType::Text; last.columns.len()],
            rows,
        })
    }

    async fn shutdown(&mut self) {}

    fn engine_name(&self) -> &str {
        "ilmenite"
    }
}

/// Runs all scripts with the vectorization threshold at 10,000 rows. The scripts include regression cases for
/// foreign keys, CHECK constraints, column changes, partitions and multi-valued indexes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slt_scripts_pass() {
    run_files("10000", |_| true).await;
}

/// Runs the scripts with vectorized execution wherever it is supported, regardless of the number of rows.
/// The fast tier does not repeat the scripts about schema changes, which spend their time in DDL jobs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slt_scripts_pass_with_vectorized_execution() {
    run_files("0", |file| by_tier(!is_about_schema_changes(file), true)).await;
}

fn is_about_schema_changes(file: &Path) -> bool {
    let script = std::fs::read_to_string(file).unwrap();
    script.to_lowercase().matches("alter table").count() >= 10
}

async fn run_files(columns_from_rows: &str, is_selected: fn(&Path) -> bool) {
    let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/slt");
    let mut files: Vec<PathBuf> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|file| is_selected(file))
        .collect();
    files.sort();
    assert!(!files.is_empty());
    let mut differences = Vec::new();
    for file in files {
        let node = Node::open().await;
        let set = format!("SET GLOBAL ilmenite_vectorized_min_rows = {columns_from_rows}");
        run(&mut node.session(), &set).await.unwrap();
        let mut runner = Runner::new(|| async {
            Ok(Connection {
                session: node.client(),
            })
        });
        for record in sqllogictest::parse_file(&file).unwrap() {
            if let Err(e) = runner.run_async(record).await {
                differences.push(e.to_string());
            }
        }
        drop(runner);
        node.stop().await;
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}
