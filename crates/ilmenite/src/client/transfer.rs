//! `ilmenite backup`, `restore`, `import` and `export`: command-line wrappers around the SQL statements of
//! the same names, for use in scripts and cron jobs.

use std::io::{IsTerminal, Read, Write};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures::{Stream, StreamExt};
use ilmenite_types::identifier;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use super::grid::cell;
use super::{ClientArgs, text};

const EVERY: Duration = Duration::from_secs(1);
const PIECE_BYTES: u64 = 1 << 20;

/// Arguments of `ilmenite backup`.
#[derive(Debug, Clone, Args)]
pub(crate) struct BackupArgs {
    /// Destination: an s3://, gcs://, azure:// or file:// URI
    #[arg(value_name = "URI")]
    uri: String,

    /// Write only the changes since the latest backup at the destination
    #[arg(long)]
    incremental: bool,

    /// After the backup, keep only the newest N backups at the destination
    #[arg(long, value_name = "N")]
    keep: Option<std::num::NonZeroU32>,

    /// Back up the data as of this time or timestamp instead of the current data
    #[arg(long, value_name = "TIME")]
    snapshot: Option<String>,

    #[command(flatten)]
    how: BackupOptionArgs,

    #[command(flatten)]
    what: TableSelectionArgs,

    #[command(flatten)]
    server: ClientArgs,
}

/// Arguments of `ilmenite restore`.
#[derive(Debug, Clone, Args)]
pub(crate) struct RestoreArgs {
    /// Location of the backup
    #[arg(value_name = "URI")]
    uri: String,

    /// Restore a single database under this name, or a single table as this DATABASE.TABLE
    #[arg(long = "as", value_name = "NAME")]
    to: Option<String>,

    /// Restore the latest backup taken at or before this time or timestamp, instead of the newest backup
    #[arg(long, value_name = "TIME", conflicts_with = "until")]
    snapshot: Option<String>,

    /// Restore from an archived log (see BACKUP LOGS and --ship-to) as of this time or timestamp, or `end` for
    /// the end of the log
    #[arg(long, value_name = "TIME")]
    until: Option<String>,

    /// Restore foreign keys to tables outside the restore without validating them, even if those tables are missing
    #[arg(long)]
    no_foreign_key_checks: bool,

    #[command(flatten)]
    how: BackupOptionArgs,

    #[command(flatten)]
    what: TableSelectionArgs,

    #[command(flatten)]
    server: ClientArgs,
}

#[derive(Debug, Clone, Args)]
struct TableSelectionArgs {
    /// Include only this database; can be repeated
    #[arg(
        long,
        value_name = "NAME",
        conflicts_with = "table",
        help_heading = "Selection"
    )]
    database: Vec<String>,

    /// Include only this table; can be repeated
    #[arg(long, value_name = "DATABASE.TABLE", help_heading = "Selection")]
    table: Vec<String>,
}

#[derive(Debug, Clone, Args)]
struct BackupOptionArgs {
    /// Whether to include accounts, global variables and SQL plan bindings. By default, a backup of all databases
    /// includes them, and a restore of all databases brings them back on a server without tables and accounts
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    with_settings: Option<bool>,

    /// Maximum transfer rate per node, in MB per second
    #[arg(long, value_name = "N")]
    mb_per_second: Option<u32>,
}

/// Arguments of `ilmenite import`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ImportArgs {
    /// The table to import into, which must exist unless --create is given
    #[arg(value_name = "DATABASE.TABLE")]
    table: String,

    /// A local file to upload, or a URI that the server reads; the URI's file name may contain the wildcard *
    #[arg(value_name = "FILE|URI")]
    from: String,

    /// Infer the columns from the file, print the CREATE TABLE statement, and run it before the import
    #[arg(long)]
    create: bool,

    /// Show the detected format and the first rows, or with --create only the CREATE TABLE statement, and
    /// change nothing
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    with: FileFormatArgs,

    #[command(flatten)]
    server: ClientArgs,
}

/// Arguments of `ilmenite export`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ExportArgs {
    /// Destination: an s3://, gcs://, azure:// or file:// URI, which must be empty
    #[arg(value_name = "URI")]
    uri: String,

    /// Export the result of this query instead of tables
    #[arg(long, value_name = "SELECT", conflicts_with_all = ["database", "table"])]
    #[arg(help_heading = "Selection")]
    query: Option<String>,

    #[command(flatten)]
    what: TableSelectionArgs,

    #[command(flatten)]
    with: FileFormatArgs,

    #[command(flatten)]
    server: ClientArgs,
}

#[derive(Debug, Clone, Args)]
struct FileFormatArgs {
    /// File format [default: from the file extension, otherwise csv]
    #[arg(long, value_parser = ["csv", "sql", "parquet"], help_heading = "File format")]
    format: Option<String>,

    /// Options for the statement's WITH clause, such as "header, fields_terminated_by = ';'"
    #[arg(long, value_name = "OPTIONS", help_heading = "File format")]
    with: Option<String>,
}

impl FileFormatArgs {
    fn options(&self) -> String {
        clause("FORMAT", self.format.as_deref().map(quoted)) + &clause("WITH", self.with.as_ref())
    }
}

/// Returns the SQL clause `words value` with a leading space, or an empty string if there is no value.
fn clause(words: &str, value: Option<impl std::fmt::Display>) -> String {
    value.map_or_else(String::new, |value| format!(" {words} {value}"))
}

/// Quotes `database.table`, or an unqualified name, as a SQL identifier.
pub(super) fn path(path: &str) -> String {
    match path.split_once('.') {
        Some((database, table)) => format!("{}.{}", identifier(database), identifier(table)),
        None => identifier(path),
    }
}

impl TableSelectionArgs {
    fn names(&self) -> String {
        let list = |names: &[String], name: fn(&str) -> String| {
            names.iter().map(|one| name(one)).collect::<Vec<_>>().join(", ")
        };
        match (&self.database[..], &self.table[..]) {
            ([], []) => "DATABASE *".into(),
            ([], tables) => format!("TABLE {}", list(tables, path)),
            (databases, _) => format!("DATABASE {}", list(databases, identifier)),
        }
    }
}

impl BackupOptionArgs {
    fn options(&self) -> String {
        let rate = self.mb_per_second.map(|n| format!("{n} MB/SECOND"));
        clause("RATE_LIMIT =", rate) + &clause("WITH_SYS_TABLE =", self.with_settings)
    }
}

pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

pub(crate) async fn backup(args: BackupArgs) -> Result<(), String> {
    let incremental = if args.incremental { " INCREMENTAL" } else { "" };
    let options = args.how.options()
        + incremental
        + &clause("KEEP =", args.keep)
        + &clause("SNAPSHOT =", args.snapshot.as_deref().map(quoted));
    let sql = format!("BACKUP {} TO {}{options}", args.what.names(), quoted(&args.uri));
    let conn = args.server.connect(None).await?;
    print_backup(
        &run(
            &args.server,
            conn,
            &sql,
            TransferProgressSource::Task("SHOW BACKUPS"),
        )
        .await?,
    );
    Ok(())
}

fn print_backup(row: &Row) {
    let (place, bytes) = (cell(row, "Destination"), cell(row, "Size"));
    println!("{place}: {bytes} bytes, as of {}", cell(row, "BackupTS"));
}

pub(crate) async fn restore(args: RestoreArgs) -> Result<(), String> {
    let to = args.to.as_deref().map(if args.what.table.is_empty() {
        identifier
    } else {
        path
    });
    let until = args.until.map(|until| match until.eq_ignore_ascii_case("end") {
        true => "END".to_owned(),
        false => format!("TIMESTAMP {}", quoted(&until)),
    });
    let options = args.how.options()
        + &clause("UNTIL", until)
        + &clause("SNAPSHOT =", args.snapshot.as_deref().map(quoted));
    let sql = format!(
        "RESTORE {}{} FROM {}{options}",
        args.what.names(),
        clause("TO", to),
        quoted(&args.uri)
    );
    let mut conn = args.server.connect(None).await?;
    if args.no_foreign_key_checks {
        conn.query_drop("SET foreign_key_checks = 0")
            .await
            .map_err(text)?;
    }
    print_backup(
        &run(
            &args.server,
            conn,
            &sql,
            TransferProgressSource::Task("SHOW RESTORES"),
        )
        .await?,
    );
    Ok(())
}

pub(crate) async fn export(args: ExportArgs) -> Result<(), String> {
    let query = args
        .query
        .as_deref()
        .map(|query| format!("QUERY {}", quoted(query)));
    let what = query.unwrap_or_else(|| args.what.names());
    let sql = format!("EXPORT {what} TO {}{}", quoted(&args.uri), args.with.options());
    let conn = args.server.connect(None).await?;
    let row = run(
        &args.server,
        conn,
        &sql,
        TransferProgressSource::Task("SHOW EXPORTS"),
    )
    .await?;
    let [place, rows, files, bytes] = ["Destination", "Rows", "Files", "Size"].map(|name| cell(&row, name));
    println!("{place}: {rows} rows in {files} files, {bytes} bytes");
    Ok(())
}

impl ImportArgs {
    fn is_local(&self) -> bool {
        !self.from.contains("://")
    }

    /// Returns the IMPORT INTO statement, and prepares `conn` to upload the file for it.
    fn statement(&self, conn: &mut Conn) -> Result<String, String> {
        if self.is_local() {
            let file = std::fs::File::open(&self.from).map_err(|e| format!("{}: {e}", self.from))?;
            conn.set_infile_handler(async move { Ok(pieces(file).boxed()) });
        }
        let (table, local) = (path(&self.table), if self.is_local() { "LOCAL " } else { "" });
        Ok(format!(
            "IMPORT INTO {table} FROM {local}{}{}",
            quoted(&self.from),
            self.with.options()
        ))
    }

    /// Runs EXPLAIN for the statement followed by `more`. Returns the subject and the text of each row.
    async fn explain(&self, conn: &mut Conn, more: &str) -> Result<Vec<(String, String)>, String> {
        let explain = format!("EXPLAIN {}{more}", self.statement(conn)?);
        let rows: Vec<Row> = conn.query(explain).await.map_err(text)?;
        let value = |row: &Row, column: &str| row.get::<String, _>(column).unwrap_or_default();
        if !self.is_local() {
            let amount = |row: &Row, column: &str, unit: &str| match cell(row, column).as_str() {
                "" => String::new(),
                amount => format!("; {amount} {unit}"),
            };
            let info = |row: &Row| {
                value(row, "info") + &amount(row, "estRows", "rows") + &amount(row, "estBytes", "bytes")
            };
            return Ok(rows.iter().map(|row| (value(row, "change"), info(row))).collect());
        }
        // For an uploaded file, the server returns the rows as notes.
        let notes: Vec<Row> = conn.query("SHOW WARNINGS").await.map_err(text)?;
        let row = |note: &Row| {
            value(note, "Message")
                .split_once(": ")
                .map(|(a, b)| (a.to_owned(), b.to_owned()))
        };
        Ok(notes.iter().filter_map(row).collect())
    }

    /// Prints the definition that the server infers from the file, and creates the table unless this is a dry
    /// run.
    async fn create_table(&self, conn: &mut Conn) -> Result<(), String> {
        if self.is_local() && std::fs::metadata(&self.from).is_ok_and(|found| !found.is_file()) {
            return Err(format!(
                "{}: --create reads its input twice, so it needs a regular file",
                self.from
            ));
        }
        let option = if self.with.with.is_some() {
            ", infer_table"
        } else {
            " WITH infer_table"
        };
        let rows = self.explain(conn, option).await?;
        let create = rows.into_iter().find(|(subject, _)| subject == "create table");
        let (_, create) = create.ok_or("the server returned no table definition")?;
        println!("{create};");
        match self.dry_run {
            true => Ok(()),
            false => conn.query_drop(create).await.map_err(text),
        }
    }

    /// Prints what the import would do. Fails if its first rows show that it would fail.
    async fn preview(&self, conn: &mut Conn) -> Result<(), String> {
        let rows = self.explain(conn, "").await?;
        let (errors, facts): (Vec<_>, Vec<_>) = rows
            .iter()
            .partition(|(subject, _)| subject.starts_with("error "));
        for (subject, info) in facts {
            println!("{subject}: {}", info.replace(char::is_control, " "));
        }
        errors
            .first()
            .map_or(Ok(()), |(error, message)| Err(format!("{error}: {message}")))
    }
}

pub(crate) async fn import(args: ImportArgs) -> Result<(), String> {
    let mut conn = args.server.connect(None).await?;
    match (args.create, args.dry_run) {
        (true, true) => return args.create_table(&mut conn).await,
        (false, true) => return args.preview(&mut conn).await,
        (true, false) => args.create_table(&mut conn).await?,
        (false, false) => {}
    }
    let (table, sql) = (path(&args.table), args.statement(&mut conn)?);
    let rows = match answer(&args.server, conn, &sql, TransferProgressSource::Import(&table)).await? {
        // The import is detached and continues in the background.
        (Some(row), _) if cell(&row, "Status") != "finished" => {
            println!(
                "{table}: job {} is {}",
                cell(&row, "Job_ID"),
                cell(&row, "Status")
            );
            return Ok(());
        }
        (Some(row), _) => cell(&row, "Imported_Rows"),
        (None, affected) => affected.to_string(),
    };
    println!("{table}: {rows} rows");
    Ok(())
}

/// Streams `file` in chunks. A read error exits the process and thereby drops the connection, because the
/// MySQL protocol has no other way to report that an upload is incomplete.
fn pieces(mut file: std::fs::File) -> impl Stream<Item = std::io::Result<Bytes>> {
    futures::stream::iter(std::iter::from_fn(move || {
        let mut piece = Vec::new();
        if let Err(error) = (&mut file).take(PIECE_BYTES).read_to_end(&mut piece) {
            eprintln!("ilmenite: cannot read the input file: {error}");
            std::process::exit(1);
        }
        (!piece.is_empty()).then(|| Ok(piece.into()))
    }))
}

/// The SHOW statement that reports the progress of a running transfer.
#[derive(Clone, Copy)]
enum TransferProgressSource<'a> {
    Task(&'a str),
    /// The SHOW IMPORT JOBS row for this target table.
    Import(&'a str),
}

/// Runs `sql` and returns its first result row. Fails if the statement returns no row.
async fn run(
    server: &ClientArgs,
    conn: Conn,
    sql: &str,
    watched: TransferProgressSource<'_>,
) -> Result<Row, String> {
    let (row, _) = answer(server, conn, sql, watched).await?;
    row.ok_or_else(|| "the server returned no result row for the statement".into())
}

/// Runs `sql`, shows its progress on a terminal and prints its warnings. Returns the first result row and the
/// number of affected rows.
async fn answer(
    server: &ClientArgs,
    mut conn: Conn,
    sql: &str,
    watched: TransferProgressSource<'_>,
) -> Result<(Option<Row>, u64), String> {
    // The statement must wait even if the global variable is on, because the exit code reports the job's outcome.
    conn.query_drop("SET ilmenite_ddl_async = OFF")
        .await
        .map_err(text)?;
    let id = conn.id();
    let watching = async {
        tokio::time::sleep(EVERY).await;
        if let Ok(conn) = server.connect(None).await {
            watch(conn, watched, id).await;
        }
        std::future::pending::<()>().await
    };
    let row = tokio::select! {
        done = conn.query_first::<Row, _>(sql) => done.map_err(text)?,
        () = watching => None,
    };
    let affected = conn.affected_rows();
    for warning in conn.query::<Row, _>("SHOW WARNINGS").await.map_err(text)? {
        eprintln!(
            "warning {}: {}",
            cell(&warning, "Code"),
            cell(&warning, "Message")
        );
    }
    Ok((row, affected))
}

/// Polls the progress of the statement that connection `id` is running, and prints why it waits, if it does.
/// On a terminal, it also redraws the percentage on one line of stderr.
async fn watch(mut conn: Conn, watched: TransferProgressSource<'_>, id: u32) {
    let (show, own, state, percent, message) = match watched {
        TransferProgressSource::Task(show) => (
            show,
            ("Connection", id.to_string()),
            "State",
            "Progress",
            "Message",
        ),
        TransferProgressSource::Import(table) => (
            "SHOW IMPORT JOBS",
            ("Target_Table", table.to_owned()),
            "Status",
            "Progress_Pct",
            "Result_Message",
        ),
    };
    let is_own = |row: &&Row| cell(row, own.0) == own.1 && cell(row, state).eq_ignore_ascii_case("running");
    let mut reported = String::new();
    while let Ok(rows) = conn.query::<Row, _>(show).await {
        if let Some(row) = rows.iter().find(is_own) {
            let (mut stderr, message) = (std::io::stderr(), cell(row, message));
            // A failure to display progress must not affect the transfer.
            if message != reported && !message.is_empty() {
                drop(writeln!(stderr, "{message}"));
            }
            reported = message;
            if stderr.is_terminal()
                && let Ok(percent) = cell(row, percent).parse::<u32>()
            {
                drop(write!(stderr, "\r{percent} %  \r"));
            }
        }
        tokio::time::sleep(EVERY).await;
    }
}
