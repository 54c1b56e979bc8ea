//! Lists the source's objects, and creates its databases, tables and views on this server.

mod mariadb_keys;

use std::collections::BTreeMap;

use ilmenite_catalog::SchemaView;
use ilmenite_error::{Error, Result};
use ilmenite_parser::{LexMode, SourceTokenKind, source_tokens};
use mysql_async::{Conn, Row};

use crate::collations::{self, DefaultCollations};
use crate::context::LocalSession;
use crate::job::{ObjectName, is_about_object, refused};
use crate::object::{MigrationObject, ObjectState, SEQUENCE, TABLE, VIEW};
use crate::run::Run;
use crate::source_server::{Flavor, cell, execute, query};
use crate::sql_text::{hash, literal, name, split_unquoted};
use crate::table_text;

/// Returns the tables, views and programs of the databases, and the objects that Ilmenite does not support. The
/// latter are already marked as failed. The triggers of a table are in the order in which they fire.
pub(crate) async fn list(source: &mut Conn, databases: &[String]) -> Result<Vec<MigrationObject>> {
    let mut objects = Vec::new();
    for database in databases {
        let of = literal(database);
        let sql = format!(
            "SELECT TABLE_NAME, TABLE_TYPE, TABLE_ROWS, DATA_LENGTH, 0 FROM information_schema.TABLES \
             WHERE TABLE_SCHEMA = {of} \
             UNION ALL SELECT TRIGGER_NAME, 'TRIGGER', 0, 0, ACTION_ORDER FROM information_schema.TRIGGERS \
             WHERE TRIGGER_SCHEMA = {of} \
             UNION ALL SELECT ROUTINE_NAME, ROUTINE_TYPE, 0, 0, 0 FROM information_schema.ROUTINES \
             WHERE ROUTINE_SCHEMA = {of} \
             UNION ALL SELECT EVENT_NAME, 'EVENT', 0, 0, 0 FROM information_schema.EVENTS \
             WHERE EVENT_SCHEMA = {of}"
        );
        let mut rows = query(source, &sql).await?;
        rows.sort_by_key(|row| cell(row, 4).parse::<u64>().unwrap_or(0));
        for row in rows {
            let kind = cell(&row, 1).to_lowercase().replace("base table", TABLE);
            let mut object = MigrationObject::new(ObjectName::new(database, cell(&row, 0)), &kind);
            object.estimated_rows = cell(&row, 2).parse().unwrap_or(0);
            object.estimated_bytes = cell(&row, 3).parse().unwrap_or(0);
            if ![TABLE, VIEW, SEQUENCE].contains(&kind.as_str()) && !object.is_program() {
                object.fail(&format!("objects of type {kind} are not supported"));
            }
            objects.push(object);
        }
    }
    Ok(objects)
}

/// Marks all but one of the tables and views whose names differ only in case as failed. The one that `view` has is
/// preferred, so that a copy is never replaced with another table.
pub(crate) fn fail_case_duplicates(objects: &mut [MigrationObject], view: &SchemaView) {
    let mut tables = Vec::from_iter(
        objects
            .iter_mut()
            .filter(|object| [TABLE, VIEW, SEQUENCE].contains(&object.kind.as_str())),
    );
    tables.sort_by_key(|table| {
        let local = view.table(&table.name.database, &table.name.name);
        local.is_none_or(|local| local.name.original != table.name.name)
    });
    let mut migrated = BTreeMap::new();
    for table in tables {
        let first = migrated
            .entry(table.name.key())
            .or_insert_with(|| table.name.clone());
        if *first != table.name {
            table.fail(&format!(
                "its name differs from {first} only in case; rename or drop it on the source"
            ));
        }
    }
}

/// Returns the row of a SHOW CREATE statement, whose second column is the definition.
pub(crate) async fn show_create(source: &mut Conn, what: &str) -> Result<Row> {
    let row = query(source, &format!("SHOW CREATE {what}")).await?.pop();
    row.filter(|row| !cell(row, 1).is_empty())
        .ok_or_else(|| refused("SHOW CREATE on the source returned no definition"))
}

/// Returns the source's definition of a table.
pub(crate) async fn of_table(source: &mut Conn, table: &ObjectName) -> Result<String> {
    // The default database determines how foreign keys are shown.
    execute(source, &format!("USE {}", name(&table.database))).await?;
    let mut text = table_text::read(source, table).await?;
    // MySQL 8 never shows such keys. MySQL 5.7 can, but its check does not report them.
    if source.server_version() >= (8, 0, 0) {
        text = mariadb_keys::rewrite(&text);
    }
    Ok(split_unquoted(&text, '\n')
        .into_iter()
        .map(with_expression_default)
        .collect::<Vec<_>>()
        .join("\n"))
}

/// Puts the constant default of a TEXT or BLOB column in parentheses. Only MariaDB accepts it without them.
fn with_expression_default(line: &str) -> String {
    let (tokens, mut line) = (
        source_tokens(line.as_bytes(), LexMode::default()),
        line.to_owned(),
    );
    if let [column, kind, ..] = &tokens[..]
        && column.kind == SourceTokenKind::QuotedIdentifier
        && (kind.text.ends_with("text") || kind.text.ends_with("blob"))
        && let Some([_, value]) = tokens.windows(2).find(|pair| pair[0].is("DEFAULT"))
        && (value.kind == SourceTokenKind::String
            || (value.kind == SourceTokenKind::Other && value.text.starts_with(char::is_alphanumeric)))
    {
        line.insert(value.range.end, ')');
        line.insert(value.range.start, '(');
    }
    line
}

/// Gives the session the character set and collation with which the source created a view, and returns the
/// view's definition.
pub(crate) async fn prepare_view(
    source: &mut Conn,
    session: &mut dyn LocalSession,
    view: &ObjectName,
) -> Result<String> {
    execute(source, &format!("USE {}", name(&view.database))).await?;
    let row = show_create(source, &format!("VIEW {}", name(&view.name))).await?;
    let settings = ["character_set_client", "collation_connection"]
        .map(|variable| format!("{variable} = {}", literal(&cell(&row, variable))));
    session.query(&format!("SET {}", settings.join(", "))).await?;
    Ok(cell(&row, 1))
}

/// Returns the hash of a table's definition without its AUTO_INCREMENT counter, which every insert changes.
pub(crate) fn table_hash(definition: &str) -> u64 {
    let words = definition
        .split(' ')
        .filter(|word| !word.starts_with("AUTO_INCREMENT="));
    hash(&words.collect::<Vec<_>>().join(" "))
}

/// Creates objects on this server from the source's definitions.
pub(crate) struct ObjectCreator<'a> {
    run: &'a Run,
    pub source: Conn,
    pub session: Box<dyn LocalSession>,
    collations: DefaultCollations,
}

impl<'a> ObjectCreator<'a> {
    pub(crate) async fn open(run: &'a Run) -> Result<ObjectCreator<'a>> {
        let (mut source, mut session) = (run.context.source.connect().await?, run.context.session().await?);
        Ok(ObjectCreator {
            collations: DefaultCollations::adopt(&mut source, &mut *session).await?,
            run,
            source,
            session,
        })
    }

    pub(crate) async fn create_databases(&mut self) -> Result<()> {
        for database in &self.run.context.request.databases {
            let created = async {
                let what = format!("DATABASE IF NOT EXISTS {}", name(database));
                let definition = cell(&show_create(&mut self.source, &what).await?, 1);
                self.session
                    .query(&self.collations.spell_out(&definition))
                    .await?;
                // The database may have existed already, and the source's later tables inherit its collation.
                if self.run.context.request.follow {
                    let collation = collations::of_database(&mut self.source, database).await?;
                    collations::set_for_database(&mut *self.session, database, &collation).await?;
                }
                Ok(())
            };
            created.await.map_err(|mut error: Error| {
                error.message = format!("{database}: {}", error.message);
                error
            })?;
        }
        Ok(())
    }

    /// Creates a table or view. An existing one is replaced only if this job created it.
    pub(crate) async fn create(&mut self, object: &mut MigrationObject, definition: &str) -> Result<()> {
        let ObjectName {
            database,
            name: table,
        } = object.name.clone();
        let catalog = &self.run.context.services.catalog;
        catalog.refresh().await?;
        let exists = catalog.view().table(&database, &table).is_some();
        if !exists {
            object.is_owned = true;
            self.run.save(object).await?;
        } else if object.is_owned {
            drop_object(&mut *self.session, object).await?;
        }
        self.session.query(&format!("USE {}", name(&database))).await?;
        let definition = match object.kind == VIEW {
            true => definition.to_owned(),
            false => self.collations.spell_out(definition),
        };
        let is_mariadb_table = object.kind == TABLE && self.run.context.source.flavor == Flavor::MariaDb;
        if is_mariadb_table && let Some(collation) = collations::of_mariadb_literals(&definition) {
            self.session
                .context()
                .vars
                .set_by_name("default_collation_for_utf8mb4", collation.name());
        }
        let created = self.session.query(&definition).await;
        // If the statement was refused, the job has created nothing, so it must never drop this name.
        object.is_owned &= !created.as_ref().is_err_and(is_about_object);
        self.collations.apply(&mut *self.session).await?;
        created.map(drop)
    }

    async fn create_view(&mut self, view: &mut MigrationObject) -> Result<()> {
        let definition = prepare_view(&mut self.source, &mut *self.session, &view.name).await?;
        self.create(view, &definition).await
    }

    /// Creates the views in dependency order, by retrying the failed views until a pass makes no progress.
    pub(crate) async fn create_views(&mut self, objects: &mut [MigrationObject]) -> Result<()> {
        let is_pending =
            |object: &MigrationObject| object.kind == VIEW && object.state == ObjectState::Pending;
        let mut views: Vec<usize> = (0..objects.len())
            .filter(|at| is_pending(&objects[*at]))
            .collect();
        while !views.is_empty() {
            let (count, mut failed) = (views.len(), Vec::new());
            for at in std::mem::take(&mut views) {
                match self.create_view(&mut objects[at]).await {
                    Ok(()) => {
                        objects[at].set(ObjectState::Copied, "view created");
                        self.run.save(&objects[at]).await?;
                    }
                    Err(error) if is_about_object(&error) => failed.push((at, error)),
                    Err(error) => return Err(error),
                }
            }
            let is_stuck = failed.len() == count;
            for (at, error) in failed {
                if is_stuck {
                    objects[at].fail(&error.message);
                    self.run.save(&objects[at]).await?;
                } else {
                    views.push(at);
                }
            }
        }
        Ok(())
    }
}

/// Drops a table, view or program if the job created it.
pub(crate) async fn drop_object(session: &mut dyn LocalSession, object: &MigrationObject) -> Result<()> {
    if object.is_owned && ([TABLE, VIEW, SEQUENCE].contains(&object.kind.as_str()) || object.is_program()) {
        let sql = format!("DROP {} IF EXISTS {}", object.kind, object.name.quoted());
        session.query(&sql).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_constant_defaults_of_large_types_become_expressions() {
        assert_eq!(
            with_expression_default("`a` text DEFAULT 'x',"),
            "`a` text DEFAULT ('x'),"
        );
        for line in [
            "`a` char(1) DEFAULT 'x'",
            "`a` blob DEFAULT NULL",
            "`a` text DEFAULT ('x')",
        ] {
            assert_eq!(with_expression_default(line), line);
        }
    }

    #[test]
    fn table_hash_ignores_only_the_counter() {
        let hashed = |options: &str| {
            table_hash(&format!(
                "CREATE TABLE t (a int) ENGINE=InnoDB{options} CHARSET=a"
            ))
        };
        assert_eq!(hashed(""), hashed(" AUTO_INCREMENT=7"));
        assert_ne!(hashed(""), hashed(" COMMENT='x'"));
    }
}
