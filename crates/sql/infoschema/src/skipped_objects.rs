//! Defines REPLICA_SKIPPED_OBJECTS, which lists the objects of a replication source that were not created
//! here.

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_ddl::SkippedObject;
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_types::Datum;

use crate::define::{VirtualRowSource, VirtualTableDefinition};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[VirtualTableDefinition {
    schema: "information_schema",
    name: "REPLICA_SKIPPED_OBJECTS",
    columns: "
        OBJECT_TYPE varchar(64)
        OBJECT_SCHEMA varchar(64)
        TABLE_NAME varchar(64)
        OBJECT_NAME varchar(320)
        DEFINITION longtext
        REASON longtext
        SOURCE_POSITION longtext",
    source: VirtualRowSource::Store(objects),
}];

fn objects<'a>(ctx: &'a SessionContext, _: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    async move {
        // The definitions of routines and the names of accounts are not for every user.
        if ctx.check(Privilege::Super, "", "").is_err() {
            return Ok(Vec::new());
        }
        let row = |object: SkippedObject| {
            let SkippedObject {
                kind,
                database,
                table,
                name,
                definition,
                reason,
                position,
            } = object;
            [kind, database, table, name, definition, reason, position]
                .into_iter()
                .map(Datum::text)
                .collect()
        };
        Ok(ctx
            .engine
            .ddl
            .skipped_objects()
            .await?
            .into_iter()
            .map(row)
            .collect())
    }
    .boxed()
}
