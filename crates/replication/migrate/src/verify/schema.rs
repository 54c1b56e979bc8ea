//! Compares the set of objects on both servers, and their definitions.
//!
//! `table` and `stored_code` reduce what each server shows to named `properties`, which do not depend on how a
//! version prints them. `equivalence` decides whether two different texts are the same expression or query.

mod equivalence;
mod properties;
mod stored_code;
mod table;
mod tokens;

use std::collections::{BTreeMap, BTreeSet};

use ilmenite_error::Result;
use mysql_async::Conn;

use super::sides::{Side, Sides, text};
use crate::collations::{self, current_name};
use crate::context::JobContext;
use crate::job::{ObjectName, is_about_object};
use crate::object::{MigrationObject, ObjectState, SEQUENCE, TABLE, VIEW};
use crate::sql_text::{literal, name};
use properties::Properties;

/// The kind of a database, which has a record only while it differs.
pub(crate) const DATABASE: &str = "database";
/// The number of further readings in which an object must differ, because a schema change may be on its way.
const CONFIRMATIONS: usize = 2;

pub(crate) struct Difference {
    pub object: MigrationObject,
    pub message: String,
}

/// An object's database, kind and lowercase name.
type ObjectKey = (String, String, String);

fn key_of(object: &MigrationObject) -> ObjectKey {
    (
        object.name.database.clone(),
        object.kind.clone(),
        object.name.name.to_lowercase(),
    )
}

/// Returns the objects that differ, apart from those that `records` lists as not migrated.
pub(crate) async fn compare_definitions(
    job: &JobContext,
    primary: Side,
    records: &[MigrationObject],
) -> Result<Vec<Difference>> {
    let mut source = job.source.connect().await?;
    let mut sides = Sides::new(job, &mut source, primary).await?;
    let keys = |is_failed: bool| -> BTreeSet<ObjectKey> {
        let records = records
            .iter()
            .filter(|record| (record.state == ObjectState::Failed) == is_failed);
        records.map(key_of).collect()
    };
    // A migrated table has the same key as one whose name differs only in case.
    let failed = &keys(true) - &keys(false);
    let mut differences = compare_objects(&mut sides, |key| !failed.contains(key)).await?;
    for _ in 0..CONFIRMATIONS {
        if differences.is_empty() {
            break;
        }
        // The definitions of a follower that has stopped are final.
        if let Err(error) = sides.catch_up().await
            && !is_about_object(&error)
        {
            return Err(error);
        }
        differences = compare_objects(&mut sides, |key| differences.contains_key(key)).await?;
    }
    Ok(differences.into_values().collect())
}

/// Describes how the definitions of a table that is not changing differ, if they do.
pub(crate) async fn compare_table_definition(
    job: &JobContext,
    source: &mut Conn,
    table: &ObjectName,
) -> Result<Option<String>> {
    let mut sides = Sides::new(job, source, Side::Source).await?;
    compare_object(&mut sides, &MigrationObject::new(table.clone(), TABLE)).await
}

async fn compare_objects(
    sides: &mut Sides<'_>,
    is_wanted: impl Fn(&ObjectKey) -> bool,
) -> Result<BTreeMap<ObjectKey, Difference>> {
    sides.job.services.catalog.refresh().await?;
    let mut source = list(sides, Side::Source).await?;
    crate::definitions::fail_case_duplicates(&mut source, &sides.job.services.catalog.view());
    source.retain(|object| object.state != ObjectState::Failed);
    let mut local: BTreeMap<_, _> = list(sides, Side::Local)
        .await?
        .into_iter()
        .map(|object| (key_of(&object), object))
        .collect();
    let mut differences = BTreeMap::new();
    for object in source {
        let key = key_of(&object);
        let message = match local.remove(&key) {
            _ if !is_wanted(&key) => None,
            None => Some(format!("the {} is missing here", object.kind)),
            Some(_) => match Box::pin(compare_object(sides, &object)).await {
                Err(error) if is_about_object(&error) => {
                    Some(format!("the definitions cannot be compared: {}", error.message))
                }
                compared => compared?,
            },
        };
        differences.extend(message.map(|message| (key, Difference { object, message })));
    }
    for (key, object) in local.into_iter().filter(|(key, _)| is_wanted(key)) {
        let message = format!("the {} is not on the source", object.kind);
        differences.insert(key, Difference { object, message });
    }
    Ok(differences)
}

/// Lists the migrated databases and their objects. The check reports the kinds that cannot be migrated.
async fn list(sides: &mut Sides<'_>, side: Side) -> Result<Vec<MigrationObject>> {
    let mut objects = Vec::new();
    for database in &sides.job.request.databases {
        objects.push(MigrationObject::new(ObjectName::new("", database), DATABASE));
        for (catalog, kind) in [
            ("TABLE", "REPLACE(TABLE_TYPE, 'BASE ', '')"),
            ("ROUTINE", "ROUTINE_TYPE"),
            ("TRIGGER", "'trigger'"),
            ("EVENT", "'event'"),
        ] {
            let sql = format!(
                "SELECT {catalog}_NAME, {kind} FROM information_schema.{catalog}S WHERE {catalog}_SCHEMA = {}",
                literal(database)
            );
            for row in sides.rows(side, &sql).await? {
                objects.push(MigrationObject::new(
                    ObjectName::new(database, text(&row[0])),
                    &text(&row[1]).to_lowercase(),
                ));
            }
        }
    }
    objects.retain(|object| [TABLE, VIEW, DATABASE].contains(&object.kind.as_str()) || object.is_program());
    Ok(objects)
}

async fn compare_object(sides: &mut Sides<'_>, object: &MigrationObject) -> Result<Option<String>> {
    if object.kind != DATABASE {
        sides
            .both(|_| format!("USE {}", name(&object.name.database)))
            .await?;
    }
    if object.kind == SEQUENCE {
        let shown = sides
            .both(|_| format!("SHOW CREATE SEQUENCE {}", object.name.quoted()))
            .await?;
        let [source, local] = [shown.0, shown.1].map(|rows| {
            rows.first()
                .map(|row| crate::sequences::options(&super::sides::text(&row[1])).join(" "))
                .unwrap_or_default()
        });
        return Ok(
            (source != local).then(|| format!("the sequence has {source} on the source, but {local} here"))
        );
    }
    let source = describe(sides, Side::Source, object).await?;
    let local = describe(sides, Side::Local, object).await?;
    properties::compare(sides, &object.name, source, local).await
}

async fn describe(sides: &mut Sides<'_>, side: Side, object: &MigrationObject) -> Result<Properties> {
    match object.kind.as_str() {
        TABLE => table::describe(sides, side, &object.name).await,
        VIEW => stored_code::describe_view(sides, side, &object.name).await,
        DATABASE => {
            let mut properties = Properties::default();
            for row in sides
                .rows(side, &collations::select_for_database(&object.name.name))
                .await?
            {
                properties.add("the default collation", current_name(&text(&row[0])));
            }
            Ok(properties)
        }
        _ => stored_code::describe_program(sides, side, object).await,
    }
}
