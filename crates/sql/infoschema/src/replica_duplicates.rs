//! Defines REPLICA_DUPLICATES, which lists the replicated rows that violated a local unique index.

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_types::Datum;

use crate::define::{VirtualRowSource, VirtualTableDefinition, timestamp};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[VirtualTableDefinition {
    schema: "information_schema",
    name: "REPLICA_DUPLICATES",
    columns: "
        DB_NAME varchar(64)
        TABLE_NAME varchar(64)
        INDEX_NAME varchar(64)
        ENTRY text
        SOURCE_POSITION text
        REPORT_TIME timestamp",
    source: VirtualRowSource::Store(duplicates),
}];

fn duplicates<'a>(ctx: &'a SessionContext, _: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    async move {
        let mut rows = Vec::new();
        for duplicate in ctx.engine.followed.duplicates().await? {
            // Require SELECT, because the entry reveals row values.
            let grants = &ctx.privileges.grants;
            if grants.has(Privilege::Select, &duplicate.database, &duplicate.table) {
                rows.push(vec![
                    Datum::text(duplicate.database),
                    Datum::text(duplicate.table),
                    Datum::text(duplicate.index),
                    Datum::text(duplicate.entry),
                    Datum::text(duplicate.position),
                    timestamp(ctx, duplicate.unix_millis),
                ]);
            }
        }
        Ok(rows)
    }
    .boxed()
}
