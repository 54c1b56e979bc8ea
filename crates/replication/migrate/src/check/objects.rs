//! Lists the source's objects that this server cannot create, or that would behave differently here.

mod references;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use ilmenite_error::{Result, code};
use ilmenite_parser::{LexMode, source_tokens};
use ilmenite_task::hold_point;
use ilmenite_types::Collation;
use mysql_async::Conn;
use tokio_util::sync::CancellationToken;

use crate::collations::{self, DefaultCollations};
use crate::context::{JobContext, LocalSession};
use crate::definitions;
use crate::findings::Findings;
use crate::job::{ObjectName, Severity, interrupted, refused};
use crate::object::{ObjectState, SEQUENCE, TABLE, VIEW};
use crate::programs::ProgramCopier;
use crate::source_server::{Flavor, cell, execute, query};
use crate::sql_text::{literal, name, split_unquoted};

const SYSTEM_DATABASES: [&str; 4] = ["information_schema", "mysql", "performance_schema", "sys"];
/// The error for a missing privilege on a database.
const ACCESS_DENIED: u16 = 1044;
/// The warning with which SHOW CREATE VIEW marks a view that cannot be read.
const INVALID_VIEW: &str = "1356";
/// The errors that depend on the database in which a definition is tried, and not on the definition: missing
/// privileges, a missing database, names that are taken, and parent tables of foreign keys.
const ERRORS_OF_TRIAL_DATABASE: [u16; 11] =
    [1044, 1046, 1049, 1050, 1142, 1822, 1824, 1826, 3734, 3780, 3822];

pub(super) async fn check(job: &JobContext, source: &mut Conn, findings: &mut Findings) -> Result<()> {
    let mut session = job.session().await?;
    let collations = DefaultCollations::adopt(source, &mut *session).await?;
    enter_trial_database(&mut *session).await?;
    let (mut folded_names, mut copier) = (BTreeMap::new(), ProgramCopier::open(job).await?);
    let listed = definitions::list(source, &job.request.databases).await?;
    for object in &listed {
        let (table, kind) = (&object.name, object.kind.as_str());
        if object.is_program() || kind == VIEW {
            let checking = async {
                let definition = match object.is_program() {
                    true => copier.definition(object).await?,
                    false => Some((read_view(source, &mut *session, table).await?, LexMode::default())),
                };
                match definition {
                    Some(definition) => {
                        references::check(job, &mut *session, &listed, table, definition, findings).await
                    }
                    None => Ok(()),
                }
            };
            let checked = checking.await;
            findings.attempt(
                checked,
                Severity::Obstacle,
                table,
                &format!("Ilmenite cannot create the {kind}"),
            )?;
            collations.apply(&mut *session).await?;
        }
        if object.is_program() {
            continue;
        }
        if kind == SEQUENCE {
            let read = crate::sequences::definition(job, source, table).await;
            if findings
                .attempt(read, Severity::Obstacle, table, "cannot copy the sequence")?
                .is_some()
                && job.request.follow
            {
                let message = "the old server learns a sequence's position only from ilmenite migrate fall-back, so run SETVAL \
                       there if you fall back while Ilmenite is down";
                findings.add(Severity::Warning, table, message);
            }
            continue;
        }
        if kind != TABLE && kind != VIEW {
            let message = format!("Ilmenite does not support objects of type {kind}");
            findings.add(Severity::Obstacle, table, message);
            continue;
        }
        if let Some(other) = folded_names.insert(table.quoted().to_lowercase(), table.to_string()) {
            let message = format!("its name differs from {other} only in case, which Ilmenite ignores");
            findings.add(Severity::Obstacle, table, message);
        }
        if kind == TABLE {
            check_table(job, source, &mut *session, &collations, table, findings).await?;
        }
    }
    for database in &job.request.databases {
        if !job.request.follow {
            check_engines(source, database, findings).await?;
        }
    }
    check_collations(job, source, findings).await?;
    check_foreign_keys(source, &job.request.databases, findings).await
}

/// Enters any database of this server, because EXPLAIN CREATE TABLE needs one and the check creates none.
async fn enter_trial_database(session: &mut dyn LocalSession) -> Result<()> {
    let shown = session.query("SHOW DATABASES").await?;
    let names = (0..shown.rows.len()).map(|row| shown.text(row, "Database"));
    let names: Vec<String> = names
        .filter(|name| !SYSTEM_DATABASES.contains(&&*name.to_lowercase()))
        .collect();
    if let Some(database) = names.first() {
        session.query(&format!("USE {}", name(database))).await?;
    }
    Ok(())
}

/// Returns a view's definition. Fails if the view is invalid, or if this server does not support its collation.
async fn read_view(source: &mut Conn, session: &mut dyn LocalSession, view: &ObjectName) -> Result<String> {
    let definition = definitions::prepare_view(source, session, view).await?;
    if query(source, "SHOW WARNINGS")
        .await?
        .iter()
        .any(|warning| cell(warning, 1) == INVALID_VIEW)
    {
        return Err(refused(
            "it refers to a missing table, column or function; correct or drop it on the source",
        ));
    }
    Ok(definition)
}

async fn check_table(
    job: &JobContext,
    source: &mut Conn,
    session: &mut dyn LocalSession,
    collations: &DefaultCollations,
    table: &ObjectName,
    findings: &mut Findings,
) -> Result<()> {
    let read = async {
        execute(source, &format!("SELECT * FROM {} LIMIT 0", table.quoted())).await?;
        definitions::of_table(source, table).await
    };
    let Some(definition) =
        findings.attempt(read.await, Severity::Obstacle, table, "cannot read the table")?
    else {
        return Ok(());
    };
    hold_point("check-table", &CancellationToken::new())
        .await
        .map_err(|error| interrupted(error.message))?;
    let has_key = split_unquoted(&definition, '\n')
        .iter()
        .any(|line| line.trim_start().starts_with("PRIMARY KEY"));
    if job.request.follow && !has_key {
        let message = "the table has no primary key, so its copy starts with a brief table lock, and \
                       replicating an update or a delete may scan the table";
        findings.add(Severity::Warning, table, message);
    }
    if matches!(job.source.flavor, Flavor::MySql | Flavor::MariaDb) {
        check_clauses(table, &definition, findings);
    }
    values::check_expressions(job, source, table, &definition, findings).await?;
    // Before a cut-over, the job has already created the table.
    if job
        .services
        .catalog
        .view()
        .table(&table.database, &table.name)
        .is_some()
    {
        return Ok(());
    }
    values::check_strings(job, source, table, findings).await?;
    values::check_floats(job, source, table, findings).await?;
    let tried = try_definition(session, collations, table, &definition).await;
    findings
        .attempt(
            tried,
            Severity::Obstacle,
            table,
            "Ilmenite cannot create the table",
        )
        .map(drop)
}

/// Fails if this server could not create the table. The session must be in a database.
async fn try_definition(
    session: &mut dyn LocalSession,
    collations: &DefaultCollations,
    table: &ObjectName,
    definition: &str,
) -> Result<()> {
    let trial = definition.replacen(&name(&table.name), "`ilmenite_migration_check`", 1);
    match session
        .query(&format!("EXPLAIN {}", collations.spell_out(&trial)))
        .await
    {
        // The sequence of a default has not been created yet.
        Err(error) if ERRORS_OF_TRIAL_DATABASE.contains(&error.code) || error.code == code::no_such_table => {
            Ok(())
        }
        tried => tried.map(drop),
    }
}

/// Fails if one of the tables has a copy here that the source's current definition could not replace.
pub(crate) async fn check_replaceable(
    job: &JobContext,
    tables: &BTreeSet<ilmenite_replica::TableKey>,
) -> Result<()> {
    let (mut source, mut session) = (job.source.connect().await?, job.session().await?);
    let collations = DefaultCollations::adopt(&mut source, &mut *session).await?;
    enter_trial_database(&mut *session).await?;
    let view = job.services.catalog.view();
    for object in definitions::list(&mut source, &job.request.databases).await? {
        let table = &object.name;
        let has_copy = view
            .table(&table.database, &table.name)
            .is_some_and(|copy| copy.has_rows());
        if !has_copy || object.is_program() || !tables.contains(&table.key()) {
            continue;
        }
        let tried = match object.kind.as_str() {
            TABLE => {
                try_definition(
                    &mut *session,
                    &collations,
                    table,
                    &definitions::of_table(&mut source, table).await?,
                )
                .await
            }
            _ if object.state == ObjectState::Failed => Err(refused(object.result.clone())),
            _ => Ok(()),
        };
        tried.map_err(|error| {
            refused(format!(
                "{table} keeps its copy, because Ilmenite cannot create the source's table ({})",
                error.message
            ))
        })?;
    }
    Ok(())
}

/// Reports the clauses that this server accepts, but with which some queries return other rows.
fn check_clauses(table: &ObjectName, definition: &str, findings: &mut Findings) {
    let tokens = source_tokens(definition.as_bytes(), LexMode::default());
    let has = |first, second| {
        tokens
            .windows(2)
            .any(|pair| pair[0].is(first) && pair[1].is(second))
    };
    if has("BY", "KEY") || has("LINEAR", "KEY") {
        let message = "KEY partitioning can place some strings in other partitions here, so statements that name a \
                       partition may affect other rows";
        findings.add(Severity::Warning, table, message);
    }
    if has("FULLTEXT", "KEY") && !has("=", "InnoDB") {
        let message = "its FULLTEXT index gets InnoDB's stopwords, word lengths and ranking here, so searches find \
                       other rows; convert the table to InnoDB on the source to test that";
        findings.add(Severity::Warning, table, message);
    }
}

/// Finds the tables that a one-time copy must lock.
async fn check_engines(source: &mut Conn, database: &str, findings: &mut Findings) -> Result<()> {
    let sql = format!(
        "SELECT TABLE_NAME, ENGINE FROM information_schema.TABLES \
         WHERE TABLE_SCHEMA = {} AND TABLE_TYPE = 'BASE TABLE' AND ENGINE <> 'InnoDB'",
        literal(database)
    );
    for row in query(source, &sql).await? {
        let (table, engine) = (ObjectName::new(database, cell(&row, 0)), cell(&row, 1));
        // The privilege is checked before the table is opened, so the statement locks nothing.
        let probe = format!("LOCK TABLES {}.ilmenite_migration_check READ", name(database));
        match execute(source, &probe).await {
            Err(error) if error.code == ACCESS_DENIED => {
                let message = format!(
                    "the engine {engine} has no snapshots, so a consistent copy needs a lock; grant LOCK TABLES"
                );
                findings.add(Severity::Obstacle, table, message);
            }
            _ => {
                execute(source, "UNLOCK TABLES").await?;
                let message = format!(
                    "the engine {engine} has no snapshots, so the table is locked against writes until all such tables \
                     have been copied; here it becomes an ordinary transactional table"
                );
                findings.add(Severity::Warning, table, message);
            }
        }
    }
    Ok(())
}

/// Finds the collations that are unsupported, or that sort some strings differently. A definition does not name the
/// default collation of a character set, so a table with an unsupported one could be created.
async fn check_collations(job: &JobContext, source: &mut Conn, findings: &mut Findings) -> Result<()> {
    let mut used = BTreeSet::new();
    for database in &job.request.databases {
        let default = collations::of_database(source, database).await?;
        if Collation::by_name(&default).is_none() {
            let message = format!(
                "Ilmenite does not support the default collation {default}; change it on the source with ALTER DATABASE"
            );
            findings.add(Severity::Obstacle, database, message);
        }
        let sql = format!(
            "SELECT TABLE_NAME, COLLATION_NAME FROM information_schema.COLUMNS \
             WHERE TABLE_SCHEMA = {} AND COLLATION_NAME IS NOT NULL",
            literal(database)
        );
        let rows = query(source, &sql).await?;
        used.extend(
            rows.iter()
                .map(|row| (ObjectName::new(database, cell(row, 0)), cell(row, 1))),
        );
    }
    let (sorts_as_mysql, mut has_padding) = (
        matches!(job.source.flavor, Flavor::MySql | Flavor::MariaDb),
        false,
    );
    for (table, collation) in used {
        let Some(supported) = Collation::by_name(&collation) else {
            let message = format!(
                "Ilmenite does not support the collation {collation}; convert the column on the source"
            );
            findings.add(Severity::Obstacle, table, message);
            continue;
        };
        has_padding |= supported.is_pad_space();
    }
    if sorts_as_mysql && has_padding {
        let message = "under PAD SPACE collations, a string that continues with control characters, such as a tab, sorts \
             after its prefix here and before it on the source; if that order matters, use a NO PAD collation";
        findings.add(Severity::Warning, "", message);
    }
    Ok(())
}

/// Finds the foreign keys that connect a migrated database with one that stays behind.
async fn check_foreign_keys(source: &mut Conn, databases: &[String], findings: &mut Findings) -> Result<()> {
    let list = databases
        .iter()
        .map(|database| literal(database))
        .collect::<Vec<_>>()
        .join(", ");
    let sql = format!(
        "SELECT CONSTRAINT_SCHEMA, TABLE_NAME, UNIQUE_CONSTRAINT_SCHEMA, REFERENCED_TABLE_NAME, \
         CONSTRAINT_SCHEMA IN ({list}) FROM information_schema.REFERENTIAL_CONSTRAINTS \
         WHERE (CONSTRAINT_SCHEMA IN ({list})) <> (UNIQUE_CONSTRAINT_SCHEMA IN ({list}))"
    );
    for row in query(source, &sql).await? {
        let child = ObjectName::new(cell(&row, 0), cell(&row, 1));
        let parent = ObjectName::new(cell(&row, 2), cell(&row, 3));
        if cell(&row, 4) == "1" {
            let message =
                format!("a foreign key references {parent}, which is not migrated; add its database");
            findings.add(Severity::Obstacle, child, message);
        } else {
            let message = format!("a foreign key of {child}, which is not migrated, references the table");
            findings.add(Severity::Warning, parent, message);
        }
    }
    Ok(())
}
