//! Looks up virtual tables by name and supplies their rows to the executor.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::{VirtualTable, virtual_schema};
use ilmenite_session::{SessionContext, VirtualTables};

use crate::define::Table;
use crate::{
    cluster, columns, constraints, ddl, empty, mysql, objects, privileges, server, statements, transactions,
    variables, views,
};

struct Registry {
    all: Vec<Arc<Table>>,
    /// The tables, keyed by lowercase schema and table name.
    by_name: HashMap<(&'static str, String), Arc<Table>>,
}

static REGISTRY: LazyLock<Registry> = LazyLock::new(|| {
    let definitions = [
        objects::TABLES,
        crate::tables::TABLES,
        columns::TABLES,
        constraints::TABLES,
        server::TABLES,
        privileges::TABLES,
        variables::TABLES,
        mysql::TABLES,
        ddl::TABLES,
        cluster::TABLES,
        crate::hot_ranges::TABLES,
        crate::skipped_objects::TABLES,
        crate::replica_duplicates::TABLES,
        statements::SUMMARY,
        statements::SLOW,
        statements::INDEX_USAGE,
        views::TABLES,
        crate::routines::TABLES,
        crate::triggers::TABLES,
        crate::events::TABLES,
        transactions::TABLES,
        crate::data_locks::TABLES,
        crate::connections::TABLES,
        crate::status::TABLES,
        crate::stopwords::TABLES,
        crate::digests::TABLES,
        crate::sys::statements::TABLES,
        crate::sys::indexes::TABLES,
        crate::sys::lock_waits::TABLES,
        empty::TABLES,
    ];
    let all: Vec<Arc<Table>> = definitions
        .into_iter()
        .flatten()
        .flat_map(|definition| {
            Table::readable(definition)
                .into_iter()
                .chain([Table::new(definition)])
        })
        .map(Arc::new)
        .collect();
    let by_name = all
        .iter()
        .map(|table| ((table.schema(), table.name().to_lowercase()), table.clone()))
        .collect();
    Registry { all, by_name }
});

/// Returns all virtual tables.
pub fn all_tables() -> &'static [Arc<Table>] {
    &REGISTRY.all
}

/// Looks up a virtual table by schema and name, ignoring case.
pub fn resolve(schema: &str, table: &str) -> Option<Arc<Table>> {
    let schema = virtual_schema(schema)?;
    REGISTRY.by_name.get(&(schema, table.to_lowercase())).cloned()
}

/// The implementation of `VirtualTables` that gives sessions access to this crate's virtual tables. It is
/// passed to a node at startup.
pub struct SystemTables;

#[boxed_async]
impl VirtualTables for SystemTables {
    fn all(&self) -> Vec<Arc<dyn VirtualTable>> {
        all_tables()
            .iter()
            .map(|table| table.clone() as Arc<dyn VirtualTable>)
            .collect()
    }

    fn resolve(&self, schema: &str, table: &str) -> Option<Arc<dyn VirtualTable>> {
        resolve(schema, table).map(|table| table as Arc<dyn VirtualTable>)
    }

    async fn rows(
        &self,
        ctx: &SessionContext,
        table: &dyn VirtualTable,
        filter: &VirtualFilter,
    ) -> Result<Vec<Row>> {
        let (schema, name) = (table.schema(), table.name());
        let found = resolve(schema, name).ok_or_else(|| Error::no_such_table(schema, name))?;
        found.rows(ctx, filter).await
    }
}
