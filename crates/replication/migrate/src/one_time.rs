//! Copies the databases from one consistent snapshot, without replication, and compares each table with the
//! snapshot.
//!
//! Tables whose engine has no snapshots are locked from before the snapshot until they have been compared.
//!
//! A snapshot does not survive its connections. A resumed job therefore compares the tables that it has
//! already copied with a new snapshot, and copies again those that have changed.

use std::sync::Arc;

use ilmenite_error::Result;

use crate::copy::{self, Snapshot};
use crate::definitions::{self, ObjectCreator, drop_object};
use crate::job::{Comparison, ObjectName, Phase, is_about_object, refused};
use crate::object::{MigrationObject, ObjectState, TABLE, VIEW};
use crate::run::Run;
use crate::source_server::execute;
use crate::{accounts, programs, verify};

pub(crate) async fn copy(run: &Run) -> Result<()> {
    let context = &run.context;
    copy::cancel_imports(run).await?;
    let mut creator = ObjectCreator::open(run).await?;
    creator.create_databases().await?;
    let known = run.objects().await?;
    let mut listed = definitions::list(&mut creator.source, &context.request.databases).await?;
    listed.retain(|new| !known.iter().any(|old| old.is_same_object(new)));
    run.write(|_| {}, &listed, &[]).await?;
    let mut objects = run.objects().await?;
    // The user may have dropped objects after an interruption.
    let view = context.services.catalog.view();
    for object in &mut objects {
        let is_missing = view.table(&object.name.database, &object.name.name).is_none();
        if (object.is_migrated_table() || object.kind == VIEW) && is_missing {
            object.set(ObjectState::Pending, "");
        }
    }
    crate::sequences::create(run, &mut creator, &mut objects).await?;
    let (mut unversioned, mut versioned) = (Vec::new(), Vec::new());
    for table in &mut objects {
        if table.is_migrated_table() {
            match copy::has_snapshots(&mut creator.source, &table.name).await? {
                true => versioned.push(table),
                false => unversioned.push(table),
            }
        }
    }
    let locked = lock(run, &mut unversioned).await?;
    let snapshot = Snapshot::without_locks(&context.source, context.request.threads).await?;
    if let Some(locked) = locked {
        copy_tables(run, &mut creator, unversioned, &locked).await?;
        execute(&mut locked.lease().await?.conn, "UNLOCK TABLES").await?;
    }
    copy_tables(run, &mut creator, versioned, &snapshot).await?;
    programs::copy(run, MigrationObject::is_program).await?;
    creator.create_views(&mut objects).await?;
    // A grant on a table or routine needs that object.
    accounts::copy(run).await?;
    run.enter(Phase::Finished).await
}

/// Locks the tables against writers, and returns the connection that reads them. If the source refuses the lock,
/// the tables are not migrated.
async fn lock(run: &Run, tables: &mut [&mut MigrationObject]) -> Result<Option<Arc<Snapshot>>> {
    if tables.is_empty() {
        return Ok(None);
    }
    let names: Vec<ObjectName> = tables.iter().map(|table| table.name.clone()).collect();
    let mut conn = run.context.source.connect().await?;
    match copy::lock(&mut conn, &names).await {
        Ok(()) => Ok(Some(Snapshot::new(vec![conn]))),
        Err(error) if is_about_object(&error) => {
            for table in tables {
                table.fail(&format!(
                    "its engine has no snapshots, and the job {}",
                    error.message
                ));
                run.save(table).await?;
            }
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

async fn copy_tables(
    run: &Run,
    creator: &mut ObjectCreator<'_>,
    tables: Vec<&mut MigrationObject>,
    snapshot: &Arc<Snapshot>,
) -> Result<()> {
    for table in tables {
        match copy_table(run, creator, table, snapshot).await {
            Ok(comparison) => table.set_equal(&comparison),
            Err(error) if is_about_object(&error) => table.fail(&error.message),
            Err(error) => return Err(error),
        }
        run.save(table).await?;
    }
    Ok(())
}

async fn copy_table(
    run: &Run,
    creator: &mut ObjectCreator<'_>,
    table: &mut MigrationObject,
    snapshot: &Arc<Snapshot>,
) -> Result<Comparison> {
    let definition = definitions::of_table(&mut creator.source, &table.name).await?;
    let hash = definitions::table_hash(&definition);
    let is_copied = matches!(table.state, ObjectState::Verifying | ObjectState::Equal);
    let earlier = match is_copied && table.definition == hash {
        true => Some(compare(run, table, snapshot).await?),
        false => None,
    };
    let comparison = match earlier.filter(|comparison| comparison.difference.is_none()) {
        Some(comparison) => comparison,
        None => {
            table.set(ObjectState::Pending, "");
            run.save(table).await?;
            creator.create(table, &definition).await?;
            table.definition = hash;
            copy::copy_table(run, &mut *creator.session, table, Some(snapshot)).await?;
            table.set(ObjectState::Verifying, "");
            run.save(table).await?;
            compare(run, table, snapshot).await?
        }
    };
    if let Some(difference) = &comparison.difference {
        return Err(refused(format!("the data differs: {difference}")));
    }
    match verify::compare_table_definition(&run.context, &mut creator.source, &table.name).await? {
        Some(difference) => Err(refused(format!("the rows were copied, but {difference}"))),
        None => Ok(comparison),
    }
}

async fn compare(run: &Run, table: &MigrationObject, snapshot: &Snapshot) -> Result<Comparison> {
    run.report(format!("verifying {}", table.name)).await?;
    let mut lease = snapshot.lease().await?;
    let comparison = verify::compare_snapshot(&run.context, &table.name, &mut lease.conn).await;
    lease.release();
    comparison
}

/// Drops the tables whose copy has begun but was not verified.
pub(crate) async fn drop_unfinished(run: &Run) -> Result<()> {
    for table in run.objects().await? {
        let is_finished = matches!(table.state, ObjectState::Equal | ObjectState::Failed);
        if table.kind == TABLE && table.is_owned && !is_finished {
            drop_object(&mut *run.context.session().await?, &table).await?;
        }
    }
    Ok(())
}
