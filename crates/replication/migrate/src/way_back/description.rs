//! Reads the properties of the old server that decide which changes it can apply.

use std::collections::{BTreeMap, BTreeSet};

use ilmenite_catalog::{ReplicaDialect, ReplicaFeatures, ReplicaStorage, ReverseStream, TableId};
use ilmenite_error::{Result, code};
use ilmenite_source::file_number;
use ilmenite_types::{Charset, Collation};
use mysql_async::Conn;

use crate::context::JobContext;
use crate::job::is_about_object;
use crate::replica_status;
use crate::source_server::{Flavor, SourceServer, cell, execute, query, value};
use crate::sql_text::literal;

/// Returns the description as far as this server knows it.
pub(super) fn outline(context: &JobContext) -> ReverseStream {
    ReverseStream {
        databases: context.request.databases.clone(),
        dialect: match context.source.flavor {
            Flavor::MySql | Flavor::TiDb => ReplicaDialect::MySql,
            Flavor::MariaDb => ReplicaDialect::MariaDb,
            Flavor::Ilmenite => ReplicaDialect::Ilmenite,
        },
        version: context.source.version,
        accounts: BTreeSet::new(),
        features: None,
        storage: BTreeMap::new(),
        needed_file: 0,
    }
}

/// Returns the old server's accounts, or only those that the job's account may see.
pub(super) async fn accounts(context: &JobContext, old: &mut Conn) -> Result<BTreeSet<(String, String)>> {
    match query(
        old,
        "SELECT CAST(User AS CHAR), CAST(Host AS CHAR) FROM mysql.user",
    )
    .await
    {
        Ok(rows) => {
            return Ok(rows
                .iter()
                .map(|row| (cell(row, 0), cell(row, 1).to_lowercase()))
                .collect());
        }
        Err(error) if !is_about_object(&error) => return Err(error),
        Err(_) => {}
    }
    // The triggers worked on the old server, so their definers exist there.
    let (own, view) = (
        value(old, "SELECT CURRENT_USER()").await?,
        context.services.catalog.view(),
    );
    let tables = context
        .request
        .databases
        .iter()
        .flat_map(|database| view.tables(database));
    let definers = tables
        .flat_map(|table| &table.triggers)
        .map(|trigger| &trigger.context.definer);
    let names = definers
        .map(|definer| (&*definer.user, &*definer.host))
        .chain(own.rsplit_once('@'));
    Ok(names
        .map(|(user, host)| (user.to_owned(), host.to_lowercase()))
        .collect())
}

pub(super) async fn features(old: &mut Conn) -> Result<ReplicaFeatures> {
    let shown = query(old, "SHOW COLLATION").await?;
    let known: BTreeSet<u16> = shown
        .iter()
        // MariaDB lists a `uca1400` collation once for all character sets.
        .flat_map(|row| {
            Charset::all()
                .filter_map(move |charset| Some(Collation::by_name_in(&cell(row, 0), charset)?.id()))
        })
        .collect();
    let missing = Collation::all().filter(|collation| !known.contains(&collation.id()));
    let missing_collations = missing.map(|collation| collation.name().to_owned()).collect();
    let names: Vec<&str> = ilmenite_expr::function_names().map(|(_, name)| name).collect();
    let mut missing_functions = BTreeSet::new();
    for name in names {
        // A server takes an unknown name for a stored function of the default database.
        match execute(old, &format!("PREPARE probe FROM 'SELECT {name}(NULL)'")).await {
            Err(error) if [code::no_database_selected, code::does_not_exist].contains(&error.code) => {
                missing_functions.insert(name.to_uppercase());
            }
            Err(error) if !is_about_object(&error) => return Err(error),
            _ => {}
        }
    }
    let has_case_sensitive_names = value(old, "SELECT @@lower_case_table_names").await? == "0";
    Ok(ReplicaFeatures {
        missing_collations,
        missing_functions,
        has_case_sensitive_names,
    })
}

pub(super) async fn storage(
    context: &JobContext,
    old: &mut Conn,
) -> Result<BTreeMap<TableId, ReplicaStorage>> {
    let mut tables = BTreeMap::new();
    if context.source.flavor == Flavor::Ilmenite {
        return Ok(tables);
    }
    for database in &context.request.databases {
        let sql = format!(
            "SELECT TABLE_NAME, ENGINE, ROW_FORMAT FROM information_schema.TABLES WHERE TABLE_SCHEMA = {}",
            literal(database)
        );
        let (rows, view) = (query(old, &sql).await?, context.services.catalog.view());
        for row in rows {
            let storage = match (&*cell(&row, 1).to_uppercase(), &*cell(&row, 2)) {
                ("INNODB", "Compact" | "Redundant") => ReplicaStorage::Compact,
                ("MEMORY", _) => ReplicaStorage::Memory,
                ("MYISAM" | "MRG_MYISAM" | "ARIA" | "ARCHIVE" | "CSV" | "BLACKHOLE", _) => {
                    ReplicaStorage::MyIsam
                }
                _ => continue,
            };
            tables.extend(
                view.table(database, &cell(&row, 0))
                    .map(|table| (table.id, storage)),
            );
        }
    }
    Ok(tables)
}

/// Returns the file number and the offset up to which the old server has applied this server's log.
pub(super) async fn applied_position(source: &SourceServer, old: &mut Conn) -> Result<Option<(u32, u64)>> {
    let status = replica_status::reverse_row(source, old).await?;
    let applied = status.as_ref().map(replica_status::applied_position);
    Ok(applied.and_then(|applied| Some((file_number(&applied.file)?, applied.offset))))
}
