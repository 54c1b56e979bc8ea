//! Compares all followed tables with the source, and stores the progress after each step.

use ilmenite_error::Result;
use ilmenite_replica::skipped_objects;

use crate::job::{ObjectName, Phase, is_about_object};
use crate::object::{ACCOUNT, INDEX, MigrationObject, ObjectState, TABLE};
use crate::run::Run;
use crate::{definitions, programs, verify};

/// Runs the verification with the given number.
pub(crate) async fn run(run: &Run, number: u64) -> Result<()> {
    forget_dropped(run).await?;
    programs::verify(run).await?;
    for mut table in begin(run, number).await? {
        if table.state != ObjectState::Verifying {
            continue;
        }
        run.report(format!("verifying {}", table.name)).await?;
        while table.state == ObjectState::Verifying {
            let mut cursor = table.cursor.take().unwrap_or_default();
            match verify::advance(&run.context, &table.name, &mut cursor).await {
                Ok(None) => (table.rows, table.cursor) = (cursor.rows, Some(cursor)),
                Ok(Some(comparison)) => match &comparison.difference {
                    None => table.set_equal(&comparison),
                    Some(difference) => {
                        table.rows = comparison.rows;
                        table.set(ObjectState::Different, format!("DIFFERENT: {difference}"));
                    }
                },
                Err(error) if is_about_object(&error) => {
                    table.set(ObjectState::Different, format!("NOT VERIFIED: {}", error.message));
                }
                Err(error) => return Err(error),
            }
            run.save(&table).await?;
        }
    }
    run.enter(Phase::Following).await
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
    // A table stays listed, because the replica's filter would also exclude a new table of that name.
    dropped.retain(|object| {
        object.state == ObjectState::Failed && !object.has_rows() && object.kind != ACCOUNT && !exists(object)
    });
    run.write(|_| {}, &[], &dropped).await
}

/// Brings the list of tables up to date with the source, and returns it. Tables that this verification has
/// already begun keep their progress.
async fn begin(run: &Run, number: u64) -> Result<Vec<MigrationObject>> {
    let context = &run.context;
    let mut listed =
        definitions::list(&mut context.source.connect().await?, &context.request.databases).await?;
    listed.retain(|object| object.kind == TABLE);
    let mut gone = run.objects().await?;
    gone.retain(|object| object.kind == TABLE);
    for table in &mut listed {
        let estimated_rows = table.estimated_rows;
        if let Some(at) = gone.iter().position(|known| known.name == table.name) {
            *table = gone.swap_remove(at);
        }
        if table.is_migrated_table() && table.verification != number {
            table.set(ObjectState::Verifying, "");
            (table.verification, table.cursor) = (number, None);
            (table.rows, table.estimated_rows) = (0, estimated_rows);
        }
    }
    // A table that was not migrated stays listed, because the replica's filter still names it.
    gone.retain(MigrationObject::is_migrated_table);
    run.write(|_| {}, &listed, &gone).await?;
    Ok(listed)
}
