//! Implements SHOW IMPORT JOBS, SHOW IMPORT GROUPS and `mysql.tidb_import_jobs`.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use ilmenite_alter::{DdlError, ImportInto as Import, JobId, TableName};
use ilmenite_ddl::{Job, JobRow};
use ilmenite_error::{Error, Result};
use ilmenite_executor::Row;
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::{RowSet, datetime, datetime_column, int_column, maybe_datetime, text_column};
use ilmenite_types::Datum;

/// The number of finished DDL jobs that are searched for imports.
const HISTORY_JOBS: usize = 10_000;
const JOB_TYPE: &str = "import into";

/// Returns the import job with this id. Fails with error 8170 if the job does not exist or the user may not
/// see it.
pub async fn find_import_job(ctx: &SessionContext, id: JobId) -> Result<(JobRow, Job)> {
    let job = ctx.engine.ddl.job(id).await?;
    let details = ctx.engine.ddl.job_details(id).await?;
    let found = job
        .zip(details)
        .filter(|(_, details)| is_seen(ctx, details).is_some());
    found.ok_or_else(|| Error::import_job_not_found(id))
}

/// Returns the details of an import job, or `None` if the job is not an import or the user may not see it.
/// Seeing another user's import requires SUPER.
fn is_seen<'j>(ctx: &SessionContext, job: &'j Job) -> Option<&'j Import> {
    let import = job.statement.import()?;
    let seen = import.user == ctx.users.account || ctx.check(Privilege::Super, "", "").is_ok();
    seen.then_some(import)
}

/// An import job that is visible to the current user.
struct VisibleImport {
    row: JobRow,
    import: Import,
    status: &'static str,
}

impl VisibleImport {
    fn of(ctx: &SessionContext, row: JobRow, job: &Job) -> Option<VisibleImport> {
        Some(VisibleImport {
            import: is_seen(ctx, job)?.clone(),
            status: match (&job.error, row.end_time, row.state.as_str()) {
                (Some(DdlError::JobCancelled), Some(_), _) => "cancelled",
                (Some(_), Some(_), _) => "failed",
                (None, Some(_), _) => "finished",
                (_, None, "queueing") => "pending",
                (_, None, "paused") => "paused",
                _ => "running",
            },
            row,
        })
    }

    async fn all(ctx: &SessionContext) -> Result<Vec<VisibleImport>> {
        let mut all = Vec::new();
        for row in ctx.engine.ddl.jobs(HISTORY_JOBS).await? {
            if row.job_type == JOB_TYPE
                && let Some(job) = ctx.engine.ddl.job_details(row.job_id).await?
            {
                all.extend(VisibleImport::of(ctx, row, &job));
            }
        }
        Ok(all)
    }

    fn phase(&self) -> &'static str {
        self.row
            .progress
            .as_ref()
            .map_or("", |progress| match progress.phase {
                "read-index" | "merge-sort" => "global-sorting",
                "read-keys" | "merge-keys" | "collect-conflicts" => "resolving-conflicts",
                "write&ingest" => "importing",
                "verify" => "validating",
                _ => "",
            })
    }

    fn updated(&self) -> ilmenite_store::Timestamp {
        self.row
            .end_time
            .or(self.row.start_time)
            .unwrap_or(self.row.create_time)
    }

    /// Returns the number of rows with duplicate keys that a finished import saved instead of importing, and
    /// the table that holds them.
    fn captured(&self) -> Option<(u64, TableName)> {
        let rows = self.import.state.captured;
        let name = self.import.conflicts_name()?;
        (self.status == "finished" && rows > 0).then_some((rows, name))
    }

    fn message(&self) -> String {
        match self.captured() {
            Some((rows, name)) => format!(
                "{rows} conflicting rows are in `{}`.`{}`",
                name.schema, name.table
            ),
            None => self
                .row
                .error
                .clone()
                .or_else(|| self.row.missing_node.clone())
                .unwrap_or_default(),
        }
    }

    fn summary(&self) -> serde_json::Value {
        let mut summary = serde_json::json!({ "row-count": self.row.row_count });
        if let Some((rows, name)) = self.captured() {
            summary["conflict-row-count"] = rows.into();
            summary["conflict-table"] = name.table.original.into();
        }
        summary
    }

    fn rows(&self) -> Datum {
        Datum::Int(i64::try_from(self.row.row_count).unwrap_or(i64::MAX))
    }
}

/// Builds the result of SHOW IMPORT JOBS, which is also the result of IMPORT INTO. Progress and ETA refer to
/// the whole job and not to the current step.
pub fn import_jobs(ctx: &SessionContext, id: Option<JobId>) -> BoxFuture<'_, Result<RowSet>> {
    Box::pin(async move {
        let mut rows = RowSet::new(vec![
            int_column("Job_ID"),
            text_column("Group_Key", 256),
            text_column("Data_Source", 1024),
            text_column("Target_Table", 130),
            int_column("Table_ID"),
            text_column("Phase", 64),
            text_column("Status", 64),
            text_column("Source_File_Size", 64),
            int_column("Imported_Rows"),
            text_column("Result_Message", 1024),
            datetime_column("Create_Time"),
            datetime_column("Start_Time"),
            datetime_column("End_Time"),
            text_column("Created_By", 300),
            text_column("Cur_Step", 64),
            text_column("Progress_Pct", 8),
            text_column("ETA", 16),
        ]);
        let seen = match id {
            Some(id) => find_import_job(ctx, id)
                .await
                .map(|(row, job)| Vec::from_iter(VisibleImport::of(ctx, row, &job)))?,
            None => VisibleImport::all(ctx).await?,
        };
        let zone = &ctx.vars.time_zone;
        for seen in &seen {
            let (row, import) = (&seen.row, &seen.import);
            let progress = row.progress.as_ref().filter(|_| row.end_time.is_none());
            let left = progress
                .and_then(|progress| progress.eta_seconds)
                .map(|seconds| seconds as u64);
            rows.rows.push(vec![
                Datum::Int(row.job_id),
                Datum::text(&*import.group_key),
                Datum::text(&*import.source),
                Datum::text(format!("`{}`.`{}`", row.db_name, row.table_name)),
                Datum::Int(row.table_id),
                Datum::text(seen.phase()),
                Datum::text(seen.status),
                Datum::text(size(import.bytes())),
                seen.rows(),
                Datum::text(seen.message()),
                datetime(row.create_time, zone)?,
                maybe_datetime(row.start_time, zone)?,
                maybe_datetime(row.end_time, zone)?,
                Datum::text(&*import.user),
                progress.map_or(Datum::Null, |progress| Datum::text(progress.phase)),
                progress.map_or(Datum::Null, |progress| {
                    Datum::text(format!("{:.0}", progress.percent.floor()))
                }),
                left.map_or(Datum::Null, |s| {
                    Datum::text(format!("{:02}:{:02}:{:02}", s / 3600, s / 60 % 60, s % 60))
                }),
            ]);
        }
        Ok(rows)
    })
}

/// Executes SHOW IMPORT GROUPS, restricted to one group if `key` is given.
pub(crate) async fn groups(ctx: &SessionContext, key: Option<&str>) -> Result<RowSet> {
    const COUNTED: [(&str, &[&str]); 5] = [
        ("Pending", &["pending"]),
        ("Running", &["running", "paused"]),
        ("Completed", &["finished"]),
        ("Failed", &["failed"]),
        ("Cancelled", &["cancelled"]),
    ];
    let mut columns = vec![text_column("Group_Key", 256), int_column("Total_Jobs")];
    columns.extend(COUNTED.map(|(name, _)| int_column(name)));
    columns.extend(["First_Job_Create_Time", "Last_Job_Update_Time"].map(datetime_column));
    let mut groups = BTreeMap::<String, Vec<VisibleImport>>::new();
    for seen in VisibleImport::all(ctx).await? {
        let own = &seen.import.group_key;
        if !own.is_empty() && key.is_none_or(|key| key == own) {
            groups.entry(own.clone()).or_default().push(seen);
        }
    }
    let (mut rows, zone) = (RowSet::new(columns), &ctx.vars.time_zone);
    for (key, jobs) in groups {
        let count = |of: &[&str]| jobs.iter().filter(|job| of.contains(&job.status)).count();
        let mut row = vec![Datum::text(key), Datum::Int(jobs.len() as i64)];
        row.extend(COUNTED.map(|(_, of)| Datum::Int(count(of) as i64)));
        row.push(maybe_datetime(
            jobs.iter().map(|job| job.row.create_time).min(),
            zone,
        )?);
        row.push(maybe_datetime(
            jobs.iter().map(VisibleImport::updated).max(),
            zone,
        )?);
        rows.rows.push(row);
    }
    Ok(rows)
}

/// Returns the rows of `mysql.tidb_import_jobs`.
pub(crate) async fn job_rows(ctx: &SessionContext) -> Result<Vec<Row>> {
    let zone = &ctx.vars.time_zone;
    let row = |seen: &VisibleImport| {
        let (row, import) = (&seen.row, &seen.import);
        let json = |value| ilmenite_types::Json::from_value(&value).map(Datum::Json);
        Ok(vec![
            Datum::Int(row.job_id),
            datetime(row.create_time, zone)?,
            maybe_datetime(row.start_time, zone)?,
            datetime(seen.updated(), zone)?,
            maybe_datetime(row.end_time, zone)?,
            Datum::text(&row.db_name),
            Datum::text(&row.table_name),
            Datum::Int(row.table_id),
            Datum::text(&*import.user),
            Datum::text(&*import.group_key),
            json(serde_json::json!({
                "file-location": import.source,
                "format": import.read_settings["format"],
            }))?,
            Datum::Int(i64::try_from(import.bytes()).unwrap_or(i64::MAX)),
            Datum::text(seen.status),
            Datum::text(seen.phase()),
            json(seen.summary())?,
            row.error.clone().map_or(Datum::Null, Datum::text),
        ])
    };
    VisibleImport::all(ctx).await?.iter().map(row).collect()
}

/// Formats a byte count in binary units, such as `1.5MiB`.
fn size(bytes: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let at = (bytes.max(1).ilog2() / 10) as usize;
    let at = at.min(units.len() - 1);
    let scaled = bytes as f64 / (1u64 << (10 * at)) as f64;
    let digits = usize::from(at > 0 && scaled < 100.0);
    format!("{scaled:.digits$}{}", units[at])
}

#[cfg(test)]
mod tests {
    #[test]
    fn sizes_are_formatted_in_binary_units() {
        let sizes = [0, 1023, 1536, 300 << 20, 5 << 40].map(super::size);
        assert_eq!(sizes, ["0B", "1023B", "1.5KiB", "300MiB", "5.0TiB"]);
    }
}
