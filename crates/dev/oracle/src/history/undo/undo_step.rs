//! Undoes a random job, and checks the undo's status and warnings.

use super::reversal::reverse;
use super::rows::{Change, Contents};
use super::schema::Column;
use super::steps::UndoHistory;

#[derive(Clone)]
pub(super) struct FinishedJob {
    pub job_id: u64,
    pub change: Change,
    /// The output of SHOW CREATE TABLE before the job.
    pub shown_before: Vec<String>,
    /// The reason why the job can no longer be undone, regardless of the definitions.
    pub closed: Option<&'static str>,
}

impl UndoHistory<'_> {
    /// Returns the id of the newest job in this history's database.
    pub(super) async fn newest_job(&mut self) -> Result<u64, String> {
        // Other histories run on the same server, and listing many jobs is slow.
        for limit in [1, 4, 16, 64, 1024] {
            let rows = self
                .query(&format!(
                    "ADMIN SHOW DDL JOBS {limit} WHERE DB_NAME = '{}'",
                    self.database
                ))
                .await?;
            if let Some(id) = rows.iter().filter_map(|row| row[0].as_ref()?.parse().ok()).max() {
                return Ok(id);
            }
        }
        Err("the job is not listed".into())
    }

    pub(super) async fn remember(
        &mut self,
        change: &Change,
        shown_before: Vec<String>,
    ) -> Result<(), String> {
        let job_id = self.newest_job().await?;
        self.log.push(format!("-- job {job_id}"));
        self.jobs.push(FinishedJob {
            job_id,
            change: change.clone(),
            shown_before,
            closed: None,
        });
        Ok(())
    }

    pub(super) async fn undo(&mut self) -> Result<(), String> {
        let allows_closed = self.generator.rng.percent(10);
        let open = (0..self.jobs.len()).filter(|at| allows_closed || self.jobs[*at].closed.is_none());
        match self.generator.choose(open) {
            Some(at) => self.undo_job(at).await,
            None => Ok(()),
        }
    }

    /// Converts a column, converts it back with a second ALTER, and undoes the first job.
    pub(super) async fn down_migration_and_undo(&mut self) -> Result<(), String> {
        let Some(migrations) = self.generator.up_and_down_migration(&self.schema) else {
            return Ok(());
        };
        let first_job = self.jobs.len();
        for (sql, change) in migrations {
            let (at, writes) = (change.table.unwrap_or_default(), self.generator.rng.below(3));
            if self.change(&sql, change, false).await?.is_some() {
                return Ok(());
            }
            self.random_writes(at, writes).await?;
        }
        self.count("undo: after a down migration", 1);
        self.undo_job(first_job).await
    }

    async fn undo_job(&mut self, at: usize) -> Result<(), String> {
        let job = self.jobs[at].clone();
        let (id, is_latest) = (job.job_id, at + 1 == self.jobs.len());
        let plan =
            job.closed
                .map_or(Ok(()), Err)
                .and(reverse(&job.change, &self.schema, self.generator.id()));
        let shown = self
            .query(&format!(
                "SELECT OFFERS, COMMENTS FROM information_schema.ddl_jobs WHERE JOB_ID = {id}"
            ))
            .await?
            .concat();
        let has = |column: usize, text| {
            shown
                .get(column)
                .is_some_and(|cell| cell.as_ref().is_some_and(|cell| cell.contains(text)))
        };
        let sql = format!("ADMIN UNDO DDL JOBS {id}");
        // An undo after a down migration changes only values. The model does not know whether there were any to
        // restore, which decides whether that undo has lost its object when the column is dropped or converted.
        let lacks_column = job.change.table.is_some_and(|at| {
            let is_dropped = |column: &Column| self.schema[at].column(column.id).is_none();
            job.change.after[at].columns.iter().any(is_dropped)
        });
        let changed_only_values = job.change.undoes.is_some() && job.change.before == job.change.after;
        let is_converted = job.change.table.is_some_and(|at| {
            let differs = |old: &Column| {
                self.schema[at]
                    .column(old.id)
                    .is_some_and(|now| now.data_type != old.data_type)
            };
            job.change.after[at].columns.iter().any(differs)
        });
        let plan = match changed_only_values {
            true if lacks_column && has(1, "its column no longer exists") => Err("nothing left to undo"),
            true if is_converted && has(1, "has been changed since") => Err("changed since"),
            _ => plan,
        };
        if [has(0, "undo"), has(1, "can be undone")] != [plan.is_ok(); 2] {
            self.attempt(&sql).await?;
            return Err(format!(
                "the model's refusal is {:?}, but the job shows {shown:?}",
                plan.err()
            ));
        }
        let alternatives = match plan {
            Ok(alternatives) if alternatives[0].computes_foreign_key() => return Ok(()),
            Ok(alternatives) => alternatives,
            Err(reason) => {
                self.count(&format!("undo refused: {reason}"), 1);
                return self.expect_refusal(&sql, reason).await.map(drop);
            }
        };
        let (has_writer, rows) = (self.generator.rng.percent(35), self.candidates[0].clone());
        if self.execute(&sql, &alternatives, has_writer).await?.is_some() {
            let failed = self.newest_job().await?;
            let conflicts = self
                .query(&format!(
                    "SELECT 1 FROM information_schema.ddl_conflicts WHERE JOB_ID = {failed}"
                ))
                .await?;
            return conflicts
                .first()
                .map(drop)
                .ok_or("ddl_conflicts has no row of the failed undo".into());
        }
        self.jobs[at].closed = Some("already undone");
        // This comparison also covers key order and clustering, which the model omits.
        if is_latest && self.schema == alternatives[0].after && self.shown != job.shown_before {
            return Err(format!(
                "the undo did not restore the definition\nbefore: {:?}\nnow:    {:?}",
                job.shown_before, self.shown
            ));
        }
        for kind in job.change.kinds.iter().filter(|_| job.change.undoes.is_none()) {
            self.count(&format!("undone: {kind}"), 1);
        }
        self.count("undo: succeeded", 1);
        self.count(
            "undo: out of order",
            usize::from(job.change.after != alternatives[0].before),
        );
        self.count("undo: of an undo", usize::from(job.change.undoes.is_some()));
        self.count("undo: under a writer", usize::from(has_writer));
        self.count_restored_values(&alternatives[0], &rows);
        self.check_loss_is_reported(&alternatives[0], &rows)
    }

    fn check_loss_is_reported(&self, undo: &Change, rows: &Contents) -> Result<(), String> {
        let Some(at) = undo.table.filter(|at| !rows.tables[*at].is_empty()) else {
            return Ok(());
        };
        for column in undo.before[at]
            .columns
            .iter()
            .filter(|column| column.generated.is_none() && undo.after[at].column(column.id).is_none())
        {
            if !self.warnings.iter().any(|warning| {
                warning
                    .replace('\'', "")
                    .contains(&format!("values of column {}", column.name))
            }) {
                return Err(format!(
                    "the undo discards column {} without a warning: {:?}",
                    column.name, self.warnings
                ));
            }
            self.count("undo: discarded columns reported", 1);
        }
        Ok(())
    }

    fn count_restored_values(&self, undo: &Change, rows: &Contents) {
        let Some((at, undone)) = undo.table.zip(undo.undoes) else {
            return;
        };
        for column in undo.after[at]
            .columns
            .iter()
            .filter(|column| column.generated.is_none())
        {
            for row in rows.tables[at].values() {
                let converted = |from| column.data_type.convert(row.get(column.id)?, from);
                let kind = match (
                    undo.before[at].column(column.id),
                    row.old_values.get(&(undone, column.id)),
                ) {
                    (None, Some(_)) => "values: restored after a drop",
                    (None, None) => "values: defaults in newer rows",
                    (Some(now), _) if now.data_type == column.data_type => continue,
                    (Some(now), Some(old)) if *old != converted(now.data_type) => {
                        "values: exact after rounding"
                    }
                    (Some(_), _) => "values: converted back",
                };
                self.count(kind, 1);
            }
        }
    }
}
