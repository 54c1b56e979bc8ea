//! The state of one history, and its steps other than undos and migration files.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use super::changes::Generator;
use super::execution::{Failure, ROW_ERRORS, failure_of};
use super::rows::{Change, Contents, Rows};
use super::schema::{Key, Schema, validate};
use super::undo_step::FinishedJob;
use super::writes::Write;
use crate::client::{Client, Outcome, Row};

const STEPS: usize = 16;
const INITIAL_ROWS: usize = 5;

pub(super) struct UndoHistory<'a> {
    /// The `ilmenite` binary, and the node that its commands connect to.
    pub program: &'a Path,
    pub address: SocketAddr,
    pub directory: &'a Path,
    pub database: String,
    pub client: Client,
    /// The connection for concurrent writes. In a cluster, it uses another node.
    pub writer: Client,
    pub generator: Generator,
    pub schema: Schema,
    /// The states that agree with all rows read so far. See `execution`.
    pub candidates: Vec<Contents>,
    /// The latest output of SHOW CREATE TABLE for each table.
    pub shown: Vec<String>,
    /// The warnings of the latest schema change.
    pub warnings: Vec<String>,
    pub jobs: Vec<FinishedJob>,
    pub log: Vec<String>,
    pub counts: &'a RefCell<BTreeMap<String, usize>>,
}

impl UndoHistory<'_> {
    pub(super) async fn run(&mut self) -> Result<(), String> {
        self.create_tables().await?;
        self.migrate().await?;
        for _ in 0..STEPS {
            let at = usize::from(self.generator.rng.percent(80));
            match self.generator.rng.below(100) {
                0..38 => self.undo().await?,
                38..52 => self.migrate().await?,
                52..62 => {
                    let (sql, change) = self.generator.change(&self.schema);
                    self.change(&sql, change, true).await?;
                }
                62..66 => self.import(at).await?,
                66..68 => self.truncate_or_recover(at).await?,
                68..74 if self.schema[at].is_partitioned() => self.exchange(at).await?,
                74..81 => self.down_migration_and_undo().await?,
                _ => self.random_writes(at, 3).await?,
            }
        }
        self.check_table(0).await?;
        self.check_table(1).await
    }

    pub(super) async fn random_writes(&mut self, at: usize, count: usize) -> Result<(), String> {
        for _ in 0..count {
            let write = self
                .generator
                .write(&self.schema[at], &self.candidates[0].tables[at]);
            self.write(&write.sql(), &[write]).await?;
        }
        self.compare_rows().await
    }

    pub(super) fn count(&self, what: &str, count: usize) {
        *self.counts.borrow_mut().entry(what.into()).or_default() += count;
    }

    /// Runs a statement that must succeed, and that a report need not include.
    pub(super) async fn query(&mut self, sql: &str) -> Result<Vec<Row>, String> {
        self.client
            .run(sql)
            .await
            .into_rows()
            .map_err(|e| format!("{sql}: {e}"))
    }

    /// Adds a statement to the report, and returns its error.
    pub(super) fn record(&mut self, sql: &str, outcome: Outcome) -> Result<Option<Failure>, String> {
        let failure = failure_of(outcome).map_err(|e| format!("{sql}: {e}"))?;
        let error = failure
            .as_ref()
            .map(|Failure { code, message }| format!(" -- {code} {message}"));
        self.log
            .push(format!("{};{}", sql.replace('\n', ""), error.unwrap_or_default()));
        Ok(failure)
    }

    pub(super) async fn attempt(&mut self, sql: &str) -> Result<Option<Failure>, String> {
        let outcome = self.client.run(sql).await;
        self.record(sql, outcome)
    }

    async fn require(&mut self, sql: &str) -> Result<(), String> {
        self.attempt(sql)
            .await?
            .map_or(Ok(()), |failure| Err(format!("unexpected {failure:?}")))
    }

    /// Writes a new file and returns its path.
    pub(super) fn file(&self, extension: &str, text: &str) -> Result<String, String> {
        let path = self
            .directory
            .join(format!("{}_{}.{extension}", self.database, self.log.len()));
        std::fs::write(&path, text).map_err(|e| format!("cannot write {}: {e}", path.display()))?;
        Ok(path.display().to_string())
    }

    async fn create_tables(&mut self) -> Result<(), String> {
        let schema = self.schema.clone();
        self.candidates = vec![Contents {
            tables: vec![Rows::new(); schema.len()],
        }];
        for table in &schema {
            self.require(&table.create_sql(&schema)).await?;
            for _ in 0..INITIAL_ROWS {
                let write = self.generator.insert(table);
                self.write(&write.sql(), &[write]).await?;
            }
        }
        self.read_definitions(&schema).await?;
        self.compare_definitions(&schema)
    }

    /// Runs a statement that makes all of `writes` or none.
    async fn write(&mut self, sql: &str, writes: &[Write]) -> Result<(), String> {
        let expected = self
            .candidates
            .iter()
            .map(|rows| rows.written(&self.schema, writes))
            .collect();
        match (self.attempt(sql).await?, expected) {
            (None, Ok(candidates)) => {
                self.candidates = candidates;
                self.count("writes: committed", 1);
            }
            (Some(failure), Err(_)) if ROW_ERRORS.contains(&failure.code) || sql.starts_with("IMPORT") => {
                self.count("writes: rejected", 1)
            }
            (failure, expected) => {
                return Err(format!(
                    "the write's error is {failure:?}, but the model's is {:?}",
                    expected.err()
                ));
            }
        }
        Ok(())
    }

    pub(super) async fn change(
        &mut self,
        sql: &str,
        change: Change,
        has_writer: bool,
    ) -> Result<Option<Failure>, String> {
        self.count("changes", 1);
        match validate(&change.after) {
            Ok(()) => self.execute(sql, &[change], has_writer).await,
            Err(reason) => self.expect_refusal(sql, reason).await.map(Some),
        }
    }

    async fn import(&mut self, at: usize) -> Result<(), String> {
        let writes = [(); 2].map(|()| self.generator.insert(&self.schema[at]));
        let lines = writes.each_ref().map(|write| {
            let fields: Vec<&str> = write
                .values
                .iter()
                .map(|(_, value)| value.as_deref().unwrap_or(r"\N"))
                .collect();
            fields.join(",") + "\n"
        });
        let file = self.file("csv", &lines.concat())?;
        let names: Vec<&str> = writes[0].values.iter().map(|(name, _)| &name[..]).collect();
        let mut sql = format!(
            "IMPORT INTO {} ({}) FROM 'file://{file}' WITH skip_rows = 0, fields_terminated_by = ','",
            writes[0].table,
            names.join(", ")
        );
        // Without duplicates, this option only makes the import replace the table instead of adding to it.
        if at == 1
            && self.generator.rng.percent(50)
            && self.candidates[0].written(&self.schema, &writes).is_ok()
        {
            sql += ", on_duplicate_key = 'replace'";
        }
        self.log.push(format!("-- The file has {lines:?}."));
        self.write(&sql, &writes).await?;
        self.count("imports", 1);
        self.check_unchanged().await
    }

    async fn truncate_or_recover(&mut self, at: usize) -> Result<(), String> {
        if self
            .schema
            .iter()
            .flat_map(|table| &table.keys)
            .any(Key::is_foreign)
        {
            return Ok(());
        }
        let name = self.schema[at].name.clone();
        if self.generator.rng.percent(70) {
            self.require(&format!("DROP TABLE {name}")).await?;
            self.require(&format!("RECOVER TABLE {name}")).await?;
            self.count("tables dropped and recovered", 1);
        } else {
            self.require(&format!("TRUNCATE TABLE {name}")).await?;
            self.candidates
                .iter_mut()
                .for_each(|rows| rows.tables[at].clear());
            for FinishedJob { change, closed, .. } in &mut self.jobs {
                if change.table == Some(at) || change.before[at] != change.after[at] {
                    *closed = Some("table truncated");
                }
            }
        }
        self.check_unchanged().await
    }

    /// Exchanges a partition with a new table, whose storage layout lacks the history, and undoes that.
    async fn exchange(&mut self, at: usize) -> Result<(), String> {
        let table = self.schema[at].clone();
        let mut write = self.generator.insert(&table);
        let partition = table.partitioning.partition_of(write.row_key);
        let mut exchanged = self.candidates[0].clone();
        exchanged.tables[at].retain(|key, _| table.partitioning.partition_of(*key) != partition);
        let exchanged = exchanged.written(&self.schema, std::slice::from_ref(&write));
        let (Some(partition), Ok(exchanged), false) =
            (partition, exchanged, table.keys.iter().any(|key| key.is_global))
        else {
            return Ok(());
        };
        let definition = self.shown[at].split("/*!50100").next().unwrap_or_default();
        let create = definition
            .replacen(&format!("`{}`", table.name), "incoming", 1)
            .replace("`check", "`incoming");
        self.require(&create).await?;
        write.table = "incoming".into();
        self.require(&write.sql()).await?;
        self.require(&format!(
            "ALTER TABLE {} EXCHANGE PARTITION p{partition} WITH TABLE incoming",
            table.name
        ))
        .await?;
        // Only the jobs that the exchange names in its warning may lose their undo.
        let warnings: Vec<String> = self
            .query("SHOW WARNINGS")
            .await?
            .into_iter()
            .filter_map(|mut row| row.pop()?)
            .collect();
        let ended: Vec<u64> = warnings
            .join(" ")
            .split([' ', ','])
            .filter_map(|word| word.parse().ok())
            .collect();
        for job in self.jobs.iter_mut().filter(|job| ended.contains(&job.job_id)) {
            job.closed = Some("ended by an exchange, with a warning");
        }
        let before = std::mem::replace(&mut self.candidates, vec![exchanged]);
        self.compare_rows().await?;
        let id = self.newest_job().await?;
        self.require(&format!("ADMIN UNDO DDL JOBS {id}")).await?;
        self.require("DROP TABLE incoming").await?;
        self.candidates = before;
        self.count("undone: EXCHANGE PARTITION", 1);
        self.check_table(at).await?;
        self.check_unchanged().await
    }
}
