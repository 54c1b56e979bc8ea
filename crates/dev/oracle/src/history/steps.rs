//! Runs the steps of one history, which is a random sequence of operations on a table. After each step, the
//! server under test and the reference server must have the same table.

use std::path::Path;
use std::time::Duration;

use super::server_pair::{ComparedServers, HistoryResult, HistoryStopReason, succeeded};
use super::statements::{Generator, PARENT};
use super::table_definition::ParsedTableDefinition;
use crate::client::{Client, Outcome};

const STEPS: usize = 30;
/// How long an ALTER runs before the transaction that overlaps it continues.
const OVERLAP: Duration = Duration::from_millis(5);

pub(super) struct History<'a> {
    pub pair: ComparedServers,
    /// A second connection to the server under test.
    pub other: Client,
    /// Opens a further connection to the server under test. In a cluster, the argument selects the node.
    pub connect: &'a dyn Fn(usize) -> Client,
    pub generator: Generator,
    /// An empty directory for this history's backups.
    pub backups: &'a Path,
}

impl History<'_> {
    pub(super) async fn run(&mut self) -> HistoryResult {
        for sql in PARENT.into_iter().chain(["CREATE TABLE log (n int)"]) {
            self.pair.on_both(sql).await?;
        }
        // Retry until the table is created, because a random default value may not fit its column type.
        while !self.pair.on_both(&self.generator.create_table()).await? {}
        let mut shape = self.pair.compare().await?;
        self.writes(&shape, 6).await?;
        for step in 0..STEPS {
            match self.generator.chance.below(36) {
                0..=11 => drop(self.pair.on_both(&self.generator.alter(&shape)).await?),
                12..=14 => self.alter_during_transaction(&shape).await?,
                15 | 16 => self.alter_under_lock_only_transactions(&shape).await?,
                17 => self.dump_and_reload(&shape).await?,
                18 if !shape.has_foreign_key => self.backup_and_restore(step).await?,
                19 | 20 => self.change_and_undo(&shape).await?,
                21 if !shape.has_foreign_key => self.drop_and_recover().await?,
                22..=24 if shape.is_partitioned => self.exchange().await?,
                25..=27 => self.queued_alters(&shape).await?,
                28..=30 => self.down_migration_and_undo(&shape).await?,
                _ => self.writes(&shape, 3).await?,
            }
            shape = self.pair.compare().await?;
            self.check_next_id(&shape).await?;
        }
        Ok(())
    }

    async fn writes(&mut self, shape: &ParsedTableDefinition, count: usize) -> HistoryResult {
        for _ in 0..count {
            self.pair.on_both(&self.generator.write(shape)).await?;
        }
        Ok(())
    }

    /// Runs a transaction that begins before an ALTER and commits while the ALTER waits. The reference server
    /// runs the transaction first and the ALTER afterwards.
    async fn alter_during_transaction(&mut self, shape: &ParsedTableDefinition) -> HistoryResult {
        let alter = self.generator.alter(shape);
        for sql in ["BEGIN", "SELECT id FROM t FOR UPDATE"] {
            self.pair.on_both(sql).await?;
        }
        self.writes(shape, 1).await?;
        self.pair
            .log
            .push(format!("-- another connection starts: {alter}"));
        let rest = [
            self.generator.write(shape),
            "INSERT INTO log VALUES (1)".into(),
            "COMMIT".into(),
        ];
        let transaction = async {
            tokio::time::sleep(OVERLAP).await;
            let mut outcomes = Vec::new();
            for sql in &rest {
                outcomes.push(self.pair.ours.run(sql).await);
            }
            outcomes
        };
        let (altered, outcomes) = tokio::join!(self.other.run(&alter), transaction);
        for (sql, outcome) in rest.iter().zip(outcomes) {
            self.pair.follow(sql, outcome).await?;
        }
        self.pair.follow(&alter, altered).await.map(drop)
    }

    /// Runs an ALTER while other transactions repeatedly lock rows and commit. The transactions do not change
    /// the table, so the reference server skips them.
    async fn alter_under_lock_only_transactions(&mut self, shape: &ParsedTableDefinition) -> HistoryResult {
        let alter = self.generator.alter(shape);
        let locks = self.generator.lock_only(shape);
        self.pair
            .log
            .push(format!("-- meanwhile, in transactions: {}", locks.join("; ")));
        let is_over = std::cell::Cell::new(false);
        let altering = async {
            let outcome = self.pair.ours.run(&alter).await;
            is_over.set(true);
            outcome
        };
        let locking = async {
            while !is_over.get() {
                self.other.run("BEGIN").await;
                for sql in locks
                    .iter()
                    .map(String::as_str)
                    .chain(["INSERT INTO log VALUES (1)", "COMMIT"])
                {
                    // These statements may fail, for example because a column has been dropped.
                    self.other.run(sql).await;
                }
                tokio::time::sleep(OVERLAP).await;
            }
        };
        let (altered, ()) = tokio::join!(altering, locking);
        self.pair.follow(&alter, altered).await.map(drop)
    }

    /// Recreates the table from its SHOW CREATE TABLE output and its rows, using the session settings of a
    /// dump.
    async fn dump_and_reload(&mut self, shape: &ParsedTableDefinition) -> HistoryResult {
        let create = self.pair.our_create_table().await?;
        let names: Vec<&str> = shape
            .stored_columns()
            .map(|column| column.name.as_str())
            .collect();
        let quoted: Vec<String> = names.iter().map(|name| format!("QUOTE({name})")).collect();
        let dump = format!("SELECT CONCAT_WS(', ', {}) FROM t", quoted.join(", "));
        let rows = self.pair.on_ours(&dump).await?;
        let insert = |row: String| format!("INSERT INTO t ({}) VALUES ({row})", names.join(", "));
        let mut reload = vec![
            "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO'".into(),
            "DROP TABLE t".into(),
            create,
        ];
        reload.extend(rows.into_iter().flatten().flatten().map(insert));
        reload.push("SET sql_mode = DEFAULT".into());
        for sql in reload {
            self.pair.on_ours(&sql).await?;
            // Reload the table on the reference server too, because a dump turns a foreign key's implicit
            // index into an explicit index.
            if shape.has_implicit_index() {
                self.pair.reference.run(&sql).await;
            }
        }
        Ok(())
    }

    async fn backup_and_restore(&mut self, step: usize) -> HistoryResult {
        let place = format!("'file://{}/{step}'", self.backups.display());
        for sql in [
            &format!("BACKUP TABLE t TO {place}"),
            "DROP TABLE t",
            &format!("RESTORE TABLE t FROM {place}"),
        ] {
            self.pair.on_ours(sql).await?;
        }
        Ok(())
    }

    async fn drop_and_recover(&mut self) -> HistoryResult {
        self.pair.on_ours("DROP TABLE t").await?;
        self.pair.on_ours("RECOVER TABLE t").await.map(drop)
    }

    /// Runs a schema change, a DELETE, and then an undo of the schema change. The reference server runs only
    /// the DELETE.
    async fn change_and_undo(&mut self, shape: &ParsedTableDefinition) -> HistoryResult {
        let change = self.generator.undoable(shape);
        match self.change_to_undo(&change).await? {
            Some(job) => self.delete_and_undo(&job).await,
            None => Ok(()),
        }
    }

    /// Converts a column, converts it back with a second ALTER, and undoes the first job. That must restore
    /// the values that the conversions lost, so the reference server runs neither.
    async fn down_migration_and_undo(&mut self, shape: &ParsedTableDefinition) -> HistoryResult {
        let [up, down] = self.generator.up_and_down_migration(shape);
        let Some(job) = self.change_to_undo(&up).await? else {
            return Ok(());
        };
        // The converted values need not fit the old type.
        let outcome = self.pair.ours.run(&down).await;
        self.pair
            .record(&format!("/* Ilmenite only */ {down}"), &outcome)?;
        self.pair.count(
            "reached: undos after a down migration",
            usize::from(succeeded(&outcome)),
        );
        self.delete_and_undo(&job).await
    }

    /// Runs a change only on the server under test, and returns its job. If it fails, it must also fail on the
    /// reference server.
    async fn change_to_undo(&mut self, change: &str) -> HistoryResult<Option<String>> {
        let outcome = self.pair.ours.run(change).await;
        if !succeeded(&outcome) {
            return self.pair.follow(change, outcome).await.map(|_| None);
        }
        self.pair.log.push(format!("{change}; -- Ilmenite only"));
        let jobs = self
            .pair
            .on_ours("ADMIN SHOW DDL JOBS 60 WHERE DB_NAME = DATABASE()")
            .await?;
        Ok(Some(
            jobs.into_iter().flatten().flatten().next().unwrap_or_default(),
        ))
    }

    async fn delete_and_undo(&mut self, job: &str) -> HistoryResult {
        self.pair.on_both(&self.generator.delete()).await?;
        let undo = format!("ADMIN UNDO DDL JOBS {job}");
        let answer: String = self
            .pair
            .on_ours(&undo)
            .await?
            .into_iter()
            .flatten()
            .flatten()
            .collect();
        match answer.ends_with("successful") {
            true => Ok(()),
            false => Err(HistoryStopReason::Difference(format!("{undo}: {answer}"))),
        }
    }

    /// Exchanges a partition with a new table of the same definition, and usually exchanges it back.
    async fn exchange(&mut self) -> HistoryResult {
        const EXCHANGE: &str = "ALTER TABLE t EXCHANGE PARTITION p0 WITH TABLE x";
        if self.pair.on_both("CREATE TABLE x LIKE t").await? {
            self.pair.on_both("ALTER TABLE x REMOVE PARTITIONING").await?;
            // Rebuild the table, because MySQL rejects the exchange until instantly added columns are stored
            // in the rows.
            self.pair.reference.run("ALTER TABLE t FORCE").await;
            self.pair.on_both(EXCHANGE).await?;
            self.pair.on_ours("ADMIN CHECK TABLE x").await?;
            self.pair.compare().await?;
            if self.generator.chance.percent(80) {
                self.pair.on_both(EXCHANGE).await?;
            }
            self.pair.on_both("DROP TABLE x").await?;
        }
        Ok(())
    }

    /// Checks that the next AUTO_INCREMENT value is greater than every ID in the table. Generated IDs are not
    /// compared between the servers.
    async fn check_next_id(&mut self, shape: &ParsedTableDefinition) -> HistoryResult {
        if !shape
            .columns
            .iter()
            .any(|column| column.definition.contains("AUTO_INCREMENT"))
        {
            return Ok(());
        }
        let ours = &mut self.pair.ours;
        ours.run("BEGIN").await;
        ours.run("SELECT IFNULL(MAX(id), 0) INTO @greatest FROM t").await;
        // The insert may fail if another column's default value is rejected.
        let inserted = succeeded(&ours.run("REPLACE INTO t (id) VALUES (NULL)").await);
        let reused = ours
            .run("SELECT 1 FROM DUAL WHERE LAST_INSERT_ID() <= @greatest")
            .await;
        ours.run("ROLLBACK").await;
        match reused {
            Outcome::Rows(rows) if !inserted || rows.is_empty() => Ok(()),
            _ => Err(HistoryStopReason::Difference(
                "AUTO_INCREMENT generated an ID that is not greater than all IDs in the table".into(),
            )),
        }
    }
}
