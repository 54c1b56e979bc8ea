//! Keeps a fall-back possible, by telling the rest of the server what the old server can apply.
//!
//! `begin` stores the old server's description in the schema, `watch` keeps it current, and `end` removes it.
//! DDL jobs and the binary log read it there.
//!
//! - `description` reads the description from the old server.
//! - `meaning` finds the definitions that would work differently there.
//! - `syntax` lets the old server parse a new view or stored program.

mod description;
mod meaning;
mod syntax;

use std::time::Duration;

use ilmenite_catalog::ReplicaStorage;
use ilmenite_ddl::exceeds_innodb_page;
use ilmenite_error::{Error, Result};
use ilmenite_session::SEMI_SYNC_ENABLED;
use ilmenite_source::update_reverse_stream;
use mysql_async::Conn;

use crate::context::JobContext;
use crate::job::{Finding, Severity, interrupted, refused};
use crate::run::Run;
use crate::source_server::{Flavor, cell, execute, query, value};
pub use syntax::check_on_old_server;

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the limits of the reverse stream that a cut-over would start.
pub(crate) async fn findings(context: &JobContext, old: &mut Conn) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    if context.services.globals.flag(SEMI_SYNC_ENABLED) && semi_sync_variable(old).await?.is_none() {
        findings.push(Finding {
            severity: Severity::Obstacle,
            object: String::new(),
            message: without_semi_sync(context),
        });
    }
    if context.source.flavor == Flavor::MariaDb {
        findings.push(Finding {
            severity: Severity::Warning,
            object: String::new(),
            message: "a FLOAT or DOUBLE that is written here as -0 reads as 0 on MariaDB after a fall-back"
                .to_owned(),
        });
        findings.extend(unreadable_columns(context, old).await?);
    }
    let (storage, view) = (
        description::storage(context, old).await?,
        context.services.catalog.view(),
    );
    for database in &context.request.databases {
        for table in view.tables(database).filter(|table| table.has_rows()) {
            let mut warn = |message: &str| {
                findings.push(Finding {
                    severity: Severity::Warning,
                    object: format!("{database}.{}", table.name),
                    message: message.to_owned(),
                })
            };
            for index in table.indexes.iter().filter(|index| index.local) {
                warn(&format!(
                    "the local index {} is not on the source, so a fall-back would run without it",
                    index.name
                ));
            }
            let storage = storage.get(&table.id).copied();
            if storage == Some(ReplicaStorage::Memory) {
                warn(
                    "the reverse stream stops if this MEMORY table becomes full or the source restarts; convert it to InnoDB",
                );
            }
            if context.source.flavor != Flavor::Ilmenite && exceeds_innodb_page(table, storage) {
                warn(
                    "this server accepts rows that are too wide for InnoDB, and such a row stops the reverse stream",
                );
            }
        }
    }
    Ok(findings)
}

/// Returns the columns whose rows MariaDB cannot read from the reverse stream. It asks the source, because the tables
/// need not have been copied yet.
async fn unreadable_columns(context: &JobContext, old: &mut Conn) -> Result<Vec<Finding>> {
    let sql = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME, DATA_TYPE FROM information_schema.COLUMNS \
         JOIN information_schema.TABLES USING (TABLE_SCHEMA, TABLE_NAME) \
         WHERE TABLE_SCHEMA IN ({}) AND TABLE_TYPE = 'BASE TABLE' \
         AND (DATA_TYPE = 'vector' OR DATA_TYPE NOT IN ('enum', 'set') AND COLUMN_TYPE LIKE '%COMPRESSED%') ORDER BY 1, 2, 3",
        crate::settings::database_list(context)
    );
    let finding = |row: &mysql_async::Row| {
        Finding {
        severity: Severity::Obstacle,
        object: [0, 1, 2].map(|at| cell(row, at)).join("."),
        message: match cell(row, 3).as_str() {
            "vector" => "MariaDB cannot read VECTOR columns in the reverse stream; cut over with --no-reverse",
            _ => "MariaDB cannot read COMPRESSED columns in the reverse stream; remove the attribute on the source, or \
                  cut over with --no-reverse",
        }.to_owned(),
    }
    };
    Ok(query(old, &sql).await?.iter().map(finding).collect())
}

/// Starts to protect the reverse stream, and prepares the old server to acknowledge commits if they wait for it.
/// The first call is slow, so it should precede the outage.
pub(crate) async fn begin(run: &Run, old: &mut Conn) -> Result<()> {
    let context = &run.context;
    if context.services.globals.flag(SEMI_SYNC_ENABLED) {
        let variable = semi_sync_variable(old)
            .await?
            .ok_or_else(|| refused(without_semi_sync(context)))?;
        if value(old, &format!("SELECT @@GLOBAL.{variable} + 0")).await? != "1" {
            let scope = if context.source.is_mysql_since((8, 0, 0)) {
                "PERSIST"
            } else {
                "GLOBAL"
            };
            execute(old, &format!("SET {scope} {variable} = ON")).await?;
        }
    }
    store_outline(run).await?;
    complete(run, old).await
}

pub(crate) async fn end(context: &JobContext) -> Result<()> {
    update_reverse_stream(&context.services.catalog, None, |stream| *stream = None).await
}

/// Follows the old server's accounts and position. Returns only if the description cannot be stored.
pub(crate) async fn watch(run: &Run) -> Error {
    // An earlier release has cut over without storing a description.
    if let Err(error) = store_outline(run).await {
        return error;
    }
    let mut connection = None;
    loop {
        let refreshing = async {
            let mut old = match connection.take() {
                Some(old) => old,
                None => run.context.source.connect().await?,
            };
            refresh(run, &mut old).await?;
            connection = Some(old);
            Ok(())
        };
        let refreshed = tokio::time::timeout(REFRESH_TIMEOUT, refreshing).await;
        if let Err(error) = refreshed.unwrap_or_else(|_| Err(interrupted("timed out"))) {
            // The stored description stays in force, and the job's status reports an unreachable server.
            tracing::debug!(migration = run.id, %error, "cannot refresh the old server's description");
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

/// Stores the part of the description that needs no connection, unless there is a description.
async fn store_outline(run: &Run) -> Result<()> {
    let catalog = &run.context.services.catalog;
    catalog.refresh().await?;
    let outline = Box::new(description::outline(&run.context));
    update_reverse_stream(catalog, Some(&run.term), move |stream| {
        stream.get_or_insert(outline);
    })
    .await
}

/// Adds the old server's accounts, engines and features to the description.
async fn complete(run: &Run, old: &mut Conn) -> Result<()> {
    let (context, catalog) = (&run.context, &run.context.services.catalog);
    let known = catalog
        .view()
        .reverse_stream()
        .and_then(|stream| stream.features.clone());
    let features = match known {
        Some(features) => features,
        None => description::features(old).await?,
    };
    let accounts = description::accounts(context, old).await?;
    let storage = description::storage(context, old).await?;
    update_reverse_stream(catalog, Some(&run.term), move |stream| {
        if let Some(stream) = stream {
            (stream.features, stream.accounts, stream.storage) = (Some(features), accounts, storage);
        }
    })
    .await
}

async fn refresh(run: &Run, old: &mut Conn) -> Result<()> {
    let (context, catalog) = (&run.context, &run.context.services.catalog);
    if catalog
        .view()
        .reverse_stream()
        .is_some_and(|stream| stream.features.is_none())
    {
        complete(run, old).await?;
    }
    let accounts = description::accounts(context, old).await?;
    let applied = description::applied_position(&context.source, old).await?;
    update_reverse_stream(catalog, Some(&run.term), move |stream| {
        if let Some(stream) = stream {
            stream.accounts = accounts;
            stream.needed_file = applied.map_or(stream.needed_file, |(file, _)| file);
        }
    })
    .await
}

/// Returns the variable that makes the old server send acknowledgements, if it has the plugin.
async fn semi_sync_variable(old: &mut Conn) -> Result<Option<&'static str>> {
    for name in ["rpl_semi_sync_replica_enabled", "rpl_semi_sync_slave_enabled"] {
        if !value(old, &format!("SHOW GLOBAL VARIABLES LIKE '{name}'"))
            .await?
            .is_empty()
        {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

fn without_semi_sync(context: &JobContext) -> String {
    let term = if context.source.is_mysql_since((8, 0, 26)) {
        "replica"
    } else {
        "slave"
    };
    let install = match context.source.flavor {
        Flavor::Ilmenite => String::new(),
        _ => format!("run INSTALL PLUGIN rpl_semi_sync_{term} SONAME 'semisync_{term}.so' there, or "),
    };
    format!("the source cannot acknowledge commits; {install}turn {SEMI_SYNC_ENABLED} off here")
}
