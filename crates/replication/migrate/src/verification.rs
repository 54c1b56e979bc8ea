//! Compares all definitions and followed tables with the source, and stores the progress after each step.

use ilmenite_error::Result;
use ilmenite_replica::skipped_objects;

use crate::context::JobContext;
use crate::job::{Finding, MigrationJob, ObjectName, Severity, is_about_object};
use crate::object::{ACCOUNT, INDEX, MigrationObject, ObjectState, TABLE, VIEW};
use crate::run::Run;
use crate::verify::{self, DATABASE, Difference, Side};
use crate::{definitions, programs, records};

/// Runs the verification with the given number, and ends the phase.
pub(crate) async fn run(run: &Run, number: u64) -> Result<()> {
    compare_all(run, number).await?;
    run.update(|job| {
        job.enter(job.resting_phase());
        // The old server has caught up, so an earlier error is outdated. The monitor reports any remaining problem.
        if !job.switch.is_reopened {
            job.switch.reverse_error = None;
        }
    })
    .await
}

/// Returns whether every table has been found equal since its copy and its last schema change, and no other object
/// differs. The two servers may convert values differently in a schema change.
pub(crate) fn has_passed(context: &JobContext, objects: &[MigrationObject]) -> bool {
    let view = context.services.catalog.view();
    let is_settled = |object: &MigrationObject| match object.is_migrated_table() {
        true => {
            object.state == ObjectState::Equal && object.verified_version == version(context, &object.name)
        }
        false => object.state != ObjectState::Different,
    };
    let tables = context
        .request
        .databases
        .iter()
        .flat_map(|database| view.tables(database));
    let recorded = objects
        .iter()
        .filter(|object| object.has_rows() && version(context, &object.name).is_some());
    objects.iter().all(is_settled) && tables.filter(|table| table.has_rows()).count() <= recorded.count()
}

fn version(context: &JobContext, table: &ObjectName) -> Option<u64> {
    let view = context.services.catalog.view();
    view.table(&table.database, &table.name)
        .map(|info| info.update_ts)
}

/// Returns an obstacle for each object that only one server has, or whose definitions differ. Objects that were
/// not migrated are omitted. The function reads no rows and stores nothing.
pub(crate) async fn definition_differences(context: &JobContext, job: &MigrationJob) -> Result<Vec<Finding>> {
    let records = records::objects(&context.services.store, job.id).await?;
    let differences = verify::compare_definitions(context, primary(job), &records).await?;
    let obstacle = |Difference { object, message }| Finding {
        severity: Severity::Obstacle,
        object: object.name.to_string(),
        message: with_remedy(&message, &object, primary(job)),
    };
    Ok(differences.into_iter().map(obstacle).collect())
}

fn primary(job: &MigrationJob) -> Side {
    if job.switch.is_reversed {
        Side::Local
    } else {
        Side::Source
    }
}

fn with_remedy(difference: &str, object: &MigrationObject, primary: Side) -> String {
    match primary {
        Side::Local => format!(
            "{difference}; correct the old server with sql_log_bin = 0, and super_read_only off meanwhile"
        ),
        Side::Source if object.kind == DATABASE => {
            format!("{difference}; repeat its ALTER DATABASE on the source")
        }
        Side::Source => format!("{difference}; run ilmenite migrate recopy {}", object.name),
    }
}

fn set_different(object: &mut MigrationObject, difference: &str, primary: Side) {
    let result = format!("DIFFERENT: {}", with_remedy(difference, object, primary));
    object.set(ObjectState::Different, result);
}

/// Runs or continues the verification with the given number, and stores each object's result.
pub(crate) async fn compare_all(run: &Run, number: u64) -> Result<()> {
    let primary = primary(&run.job().await?);
    run.report("waiting for the replica to catch up").await?;
    verify::catch_up(&run.context, primary).await?;
    run.report("comparing the definitions").await?;
    forget_dropped(run).await?;
    if primary == Side::Source {
        programs::verify(run).await?;
    }
    let differences = verify::compare_definitions(&run.context, primary, &run.objects().await?).await?;
    for mut table in begin(run, number, &differences, primary).await? {
        if table.state == ObjectState::Verifying {
            let definition = differences
                .iter()
                .find(|difference| difference.object.is_same_object(&table));
            let definition = definition.map(|difference| difference.message.as_str());
            compare_rows(run, &mut table, definition, primary).await?;
        }
    }
    Ok(())
}

/// Compares a table's rows. `definition` describes how its definitions differ.
async fn compare_rows(
    run: &Run,
    table: &mut MigrationObject,
    definition: Option<&str>,
    primary: Side,
) -> Result<()> {
    let context = &run.context;
    run.report(format!("verifying {}", table.name)).await?;
    while table.state == ObjectState::Verifying {
        let mut cursor = table.cursor.take().unwrap_or_default();
        match (
            verify::advance(context, primary, &table.name, &mut cursor).await,
            definition,
        ) {
            (Ok(None), _) => (table.rows, table.cursor) = (cursor.rows, Some(cursor)),
            (Ok(Some(comparison)), None) if comparison.difference.is_none() => table.set_equal(&comparison),
            (Ok(Some(comparison)), _) => {
                let parts: Vec<&str> = definition
                    .into_iter()
                    .chain(comparison.difference.as_deref())
                    .collect();
                table.rows = comparison.rows;
                set_different(table, &parts.join("; "), primary);
            }
            (Err(error), _) if !is_about_object(&error) => return Err(error),
            (Err(_), Some(definition)) => set_different(table, definition, primary),
            (Err(error), None) => {
                // A stream that has stopped ends the verification, because it says nothing about this table.
                verify::catch_up(context, primary).await?;
                table.set(ObjectState::Different, format!("NOT VERIFIED: {}", error.message));
            }
        }
        run.save(table).await?;
    }
    Ok(())
}

/// Stops listing the objects that were not migrated and that the source has dropped since.
pub(crate) async fn forget_dropped(run: &Run) -> Result<()> {
    let context = &run.context;
    let listed = definitions::list(&mut context.source.connect().await?, &context.request.databases).await?;
    let skipped = skipped_objects(&context.services).await?;
    let exists = |object: &MigrationObject| match object.kind.as_str() {
        INDEX => skipped.iter().any(|index| {
            object.name == ObjectName::new(&index.database, format!("{}.{}", index.table, index.name))
        }),
        _ => listed.iter().any(|other| other.is_same_object(object)),
    };
    let mut dropped = run.objects().await?;
    dropped.retain(|object| object.state == ObjectState::Failed && object.kind != ACCOUNT && !exists(object));
    // A table stays listed, because the replica's filter would also exclude a new table of that name.
    let (mut tables, others): (Vec<_>, Vec<_>) = dropped.into_iter().partition(MigrationObject::has_rows);
    for table in &mut tables {
        table.fail(&format!(
            "the source has dropped it; run ilmenite migrate recopy {} to forget it",
            table.name
        ));
    }
    run.write(|_| {}, &tables, &others).await
}

/// Brings the list of objects up to date with both servers, records the differences of all but the source's tables,
/// and returns the list. Tables that this verification has already begun keep their progress.
async fn begin(
    run: &Run,
    number: u64,
    differences: &[Difference],
    primary: Side,
) -> Result<Vec<MigrationObject>> {
    let context = &run.context;
    let is_compared = |object: &MigrationObject| {
        [TABLE, VIEW, DATABASE].contains(&object.kind.as_str()) || object.is_program()
    };
    let mut listed =
        definitions::list(&mut context.source.connect().await?, &context.request.databases).await?;
    listed.retain(is_compared);
    definitions::fail_case_duplicates(&mut listed, &context.services.catalog.view());
    let mut gone = run.objects().await?;
    gone.retain(is_compared);
    for object in &mut listed {
        let estimated_rows = object.estimated_rows;
        match gone.iter().position(|known| known.is_same_object(object)) {
            Some(at) => *object = gone.swap_remove(at),
            None => object.is_owned = object.state != ObjectState::Failed,
        }
        if object.is_migrated_table() && object.verification != number {
            object.set(ObjectState::Verifying, "");
            (object.verification, object.cursor) = (number, None);
            object.verified_version = version(context, &object.name);
            (object.rows, object.estimated_rows) = (0, estimated_rows);
        } else if object.kind != TABLE
            && matches!(object.state, ObjectState::Pending | ObjectState::Different)
        {
            object.set(ObjectState::Copied, format!("{} created", object.kind));
        }
    }
    for Difference { object, message } in differences {
        match listed.iter_mut().find(|known| known.is_same_object(object)) {
            Some(known) if known.state == ObjectState::Verifying => {}
            Some(known) => set_different(known, message, primary),
            None => {
                let mut extra = MigrationObject {
                    is_owned: true,
                    ..object.clone()
                };
                set_different(&mut extra, message, primary);
                gone.retain(|known| !known.is_same_object(object));
                listed.push(extra);
            }
        }
    }
    // A table that was not migrated stays listed, because the replica's filter still names it.
    gone.retain(|object| object.state != ObjectState::Failed);
    run.write(|_| {}, &listed, &gone).await?;
    Ok(listed)
}
