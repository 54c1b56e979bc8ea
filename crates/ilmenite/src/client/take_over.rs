//! `ilmenite take-over`: migrates a consistent snapshot of databases from another server and verifies the
//! copy.
//!
//! Each table is read from the source with the binary protocol, which preserves every bit of a FLOAT, and is
//! streamed to `IMPORT INTO` as a SQL dump. The imported table is then read in the same way, and its row
//! count and checksum must match the source's.
//!
//! `privileges` checks first that the source account sees every object. `collations` carries over and compares
//! the collations of the columns.

mod collations;
mod privileges;

use std::io::Write;

use bytes::Bytes;
use clap::Args;
use futures::StreamExt;
use ilmenite_store::EntryDigest;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder, Row, Value};
use tokio::sync::mpsc;

use super::grid::cell;
use super::transfer::{name, quoted};
use super::{ClientArgs, text};
use collations::DefaultCollations;

const PIECE_BYTES: usize = 256 << 10;
/// Session settings for both connections. They are permissive so that all source data is accepted. If the
/// import alters a value, the checksum comparison detects it.
const SETTINGS: &str = "SET NAMES utf8mb4, time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', \
    foreign_key_checks = 0, net_write_timeout = 86400, wait_timeout = 604800";

/// Arguments of `ilmenite take-over`.
#[derive(Debug, Clone, Args)]
pub(crate) struct TakeOverArgs {
    /// Source server: mysql://USER:PASSWORD@HOST:PORT (TLS is not supported). Prefer the environment variable
    /// if the URL contains a password
    #[arg(long, env = "ILMENITE_FROM", value_name = "URL", hide_env_values = true)]
    from: String,

    /// Source databases to migrate; their tables must not exist on the target yet
    #[arg(value_name = "DATABASE", required = true)]
    databases: Vec<String>,

    /// Copy the objects that the source account can see, even if it lacks the privileges to see all of them
    #[arg(long)]
    skip_privilege_check: bool,

    #[command(flatten)]
    server: ClientArgs,
}

struct DatabaseMigration {
    there: Conn,
    here: Conn,
    collations: DefaultCollations,
    /// The number of objects that were not migrated or differ from the source.
    missing: usize,
}

pub(crate) async fn run(args: TakeOverArgs) -> Result<(), String> {
    let from = Opts::from_url(&args.from).map_err(|e| format!("--from: {e}"))?;
    let there = Conn::new(OptsBuilder::from_opts(from).prefer_socket(Some(false))).await;
    let mut there = there.map_err(|e| format!("--from: {}", text(e)))?;
    if !args.skip_privilege_check {
        let grants: Vec<Row> = there.query("SHOW GRANTS").await.map_err(text)?;
        let grants: Vec<String> = grants.iter().map(|row| exact_cell(row, 0)).collect();
        args.databases
            .iter()
            .try_for_each(|database| privileges::check(&grants, database))?;
    }
    let mut here = args.server.connect(None).await?;
    let mut work = DatabaseMigration {
        collations: DefaultCollations::read(&mut there, &mut here).await?,
        there,
        here,
        missing: 0,
    };
    let begin =
        "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ; START TRANSACTION WITH CONSISTENT SNAPSHOT";
    work.here.query_drop(SETTINGS).await.map_err(text)?;
    for sql in begin.split("; ").chain([SETTINGS]) {
        work.there.query_drop(sql).await.map_err(text)?;
    }
    let mut views = Vec::new();
    for database in &args.databases {
        let of_database = work
            .database(database)
            .await
            .map_err(|e| format!("{database}: {e}"))?;
        views.extend(of_database.into_iter().map(|view| (database.as_str(), view)));
    }
    work.views(views).await;
    match work.missing {
        0 => Ok(()),
        count => Err(format!(
            "{count} objects were not migrated or differ from the source"
        )),
    }
}

/// Returns a column's value as text. Unlike `cell`, it keeps control characters, which a name may contain.
fn exact_cell(row: &Row, column: usize) -> String {
    row.get_opt::<String, _>(column)
        .and_then(Result::ok)
        .unwrap_or_default()
}

impl DatabaseMigration {
    fn say(&mut self, database: &str, object: &str, outcome: Result<String, String>) {
        self.missing += usize::from(outcome.is_err());
        let said = outcome.unwrap_or_else(|error| format!("NOT MIGRATED: {error}"));
        let object = object.replace(char::is_control, " ");
        println!("{database}.{object}: {said}");
    }

    /// Creates a table or view on the target from the source's SHOW CREATE output. `what` is `TABLE` or
    /// `VIEW`.
    async fn create(&mut self, what: &str, database: &str, object: &str) -> Result<(), String> {
        let enter = format!("USE {}", name(database));
        self.there.query_drop(&enter).await.map_err(text)?;
        self.here.query_drop(&enter).await.map_err(text)?;
        self.create_as_shown(&format!("{what} {}", name(object))).await
    }

    async fn create_as_shown(&mut self, what: &str) -> Result<(), String> {
        let shown: Option<Row> = self
            .there
            .query_first(format!("SHOW CREATE {what}"))
            .await
            .map_err(text)?;
        let create = shown.and_then(|row| row.get_opt::<String, _>(1)?.ok());
        let create = create.ok_or("SHOW CREATE on the source returned no definition")?;
        let create = match what.starts_with("VIEW") {
            true => create,
            false => self.collations.spell_out(&create),
        };
        self.here.query_drop(create).await.map_err(text)
    }

    /// Migrates a database and its tables. Returns the names of its views, which are created later.
    async fn database(&mut self, database: &str) -> Result<Vec<String>, String> {
        self.create_as_shown(&format!("DATABASE IF NOT EXISTS {}", name(database)))
            .await?;
        let of = quoted(database);
        let objects = format!(
            "SELECT TABLE_NAME AS name, TABLE_TYPE AS kind FROM information_schema.TABLES WHERE TABLE_SCHEMA = {of}
            UNION ALL SELECT TRIGGER_NAME, 'TRIGGER' FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = {of}
            UNION ALL SELECT ROUTINE_NAME, ROUTINE_TYPE FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = {of}
            UNION ALL SELECT EVENT_NAME, 'EVENT' FROM information_schema.EVENTS WHERE EVENT_SCHEMA = {of} ORDER BY 1"
        );
        let mut views = Vec::new();
        for row in self.there.query::<Row, _>(objects).await.map_err(text)? {
            let (object, kind) = (exact_cell(&row, 0), cell(&row, "kind"));
            let outcome = match kind.as_str() {
                "BASE TABLE" => self.table(database, &object).await,
                "VIEW" => {
                    views.push(object);
                    continue;
                }
                _ => Err(format!(
                    "objects of type {} are not supported",
                    kind.to_lowercase()
                )),
            };
            self.say(database, &object, outcome);
        }
        Ok(views)
    }

    /// Creates the views in dependency order, by retrying the failed views until a pass makes no progress.
    async fn views(&mut self, mut views: Vec<(&str, String)>) {
        while !views.is_empty() {
            let (count, mut failed) = (views.len(), Vec::new());
            for (database, view) in std::mem::take(&mut views) {
                match self.create("VIEW", database, &view).await {
                    Ok(()) => self.say(database, &view, Ok("view created".into())),
                    Err(error) => failed.push((database, view, error)),
                }
            }
            let is_stuck = failed.len() == count;
            for (database, view, error) in failed {
                match is_stuck {
                    true => self.say(database, &view, Err(error)),
                    false => views.push((database, view)),
                }
            }
        }
    }

    async fn table(&mut self, database: &str, table: &str) -> Result<String, String> {
        self.create("TABLE", database, table).await?;
        let show = format!("SHOW FULL COLUMNS FROM {}", name(table));
        let columns: Vec<Row> = self.there.query(&show).await.map_err(text)?;
        let created: Vec<Row> = self.here.query(&show).await.map_err(text)?;
        let same_collations = collations::compare(&columns, &created);
        let is_stored = |row: &&Row| {
            !["VIRTUAL", "STORED"]
                .iter()
                .any(|word| cell(row, "Extra").contains(word))
        };
        let columns: Vec<String> = columns
            .iter()
            .filter(is_stored)
            .map(|row| name(&exact_cell(row, 0)))
            .collect();
        let select = format!("SELECT {} FROM {}", columns.join(", "), name(table));
        let insert = format!("INSERT INTO {} ({}) VALUES ", name(table), columns.join(", "));
        let (sender, mut pieces) = mpsc::channel::<Bytes>(4);
        let pieces = futures::stream::poll_fn(move |context| pieces.poll_recv(context));
        self.here
            .set_infile_handler(async move { Ok(pieces.map(Ok).boxed()) });
        let import = format!("IMPORT INTO {} FROM LOCAL 'rows.sql'", name(table));
        let importing = async {
            let imported = self.here.query_drop(import).await;
            // If the import failed before it requested the file, the unused LOCAL INFILE handler still holds
            // the channel's receiver, and the task that sends the rows would block forever. Replacing the
            // handler closes the channel.
            self.here
                .set_infile_handler(async { Ok(futures::stream::empty().boxed()) });
            imported
        };
        let (there, imported) =
            tokio::join!(read(&mut self.there, &select, Some((insert, sender))), importing);
        let there = there?;
        imported.map_err(text)?;
        let here = read(&mut self.here, &select, None).await?;
        let said = |digest: EntryDigest| format!("{} rows, hash {:032x}", digest.entries, digest.sum);
        match here == there {
            true => same_collations.map(|()| format!("{}: equal", said(here))),
            false => Err(format!(
                "the data differs: source has {}; target has {}",
                said(there),
                said(here)
            )),
        }
    }
}

/// Reads all rows of `select` and returns their count and checksum.
///
/// If `dump` is given, the rows are also streamed as SQL. It holds the INSERT prefix and the channel to send
/// to. The dump is a single statement, so a truncated dump can never be mistaken for a complete one.
async fn read(
    conn: &mut Conn,
    select: &str,
    mut dump: Option<(String, mpsc::Sender<Bytes>)>,
) -> Result<EntryDigest, String> {
    let (mut digest, mut piece) = (EntryDigest::default(), Vec::new());
    let mut rows = conn.exec_iter(select, ()).await.map_err(text)?;
    while let Some(row) = rows.next().await.map_err(text)? {
        match &dump {
            Some((insert, _)) if digest.entries == 0 => piece.extend_from_slice(insert.as_bytes()),
            _ => piece.push(b','),
        }
        let start = piece.len();
        for (at, value) in row.unwrap().iter().enumerate() {
            piece.push(if at == 0 { b'(' } else { b',' });
            write_literal(value, &mut piece);
        }
        piece.push(b')');
        digest.add(&piece[start..], &[]);
        if piece.len() >= PIECE_BYTES {
            let full = Bytes::from(std::mem::take(&mut piece));
            if let Some((_, sender)) = &dump
                && sender.send(full).await.is_err()
            {
                // The import has stopped reading and reports its own error.
                dump = None;
            }
        }
    }
    if let Some((_, sender)) = dump.filter(|_| digest.entries > 0) {
        piece.push(b';');
        drop(sender.send(piece.into()).await);
    }
    Ok(digest)
}

fn write_literal(value: &Value, out: &mut Vec<u8>) {
    // Writing to a vector cannot fail.
    let _ = match value {
        Value::Bytes(bytes) if bytes.contains(&b'\'') || bytes.contains(&b'\\') => {
            write!(out, "x'{}'", hex::encode(bytes))
        }
        Value::Bytes(bytes) => out.write_all(&[b"'", &bytes[..], b"'"].concat()),
        Value::Float(number) => write!(out, "{:e}", f64::from(*number)),
        Value::Double(number) => write!(out, "{number:e}"),
        other => out.write_all(other.as_sql(false).as_bytes()),
    };
}
